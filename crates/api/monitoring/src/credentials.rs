//! Reports the tokens and client certificates of users that expire soon, or have just expired, and
//! machines that try to join with an expired token.

use std::time::Duration;

use cluster_state::State;
use types::Timestamp;
use types::access::{Credential, User};
use wire::swarm::v1::Problem;

use super::problem::problem;

/// For how long before and after its expiry a credential is reported.
const NOTICE: Duration = Duration::from_secs(14 * 24 * 3_600);

pub(super) fn problems(state: &State, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();
    for user in state.users().iter() {
        let mut credentials: Vec<_> = user
            .credentials
            .iter()
            .filter(|credential| !credential.kind.is_for_console())
            .filter(|credential| {
                (now.minus(NOTICE)..now.plus(NOTICE)).contains(&credential.expires_at)
            })
            .collect();

        // The list keeps only the first problem of each kind for a user.
        credentials.sort_by_key(|credential| credential.expires_at);
        problems.extend(credentials.into_iter().map(|credential| describe(user, credential, now)));
    }
    problems
}

/// Reports refused machines, because nobody reads the output of an unattended join.
pub(super) fn refused_joins(state: &State, now: Timestamp) -> Option<Problem> {
    let refused = control::ca::join_tokens::refused_joins(state, now);
    if refused.is_empty() {
        return None;
    }

    let addresses: Vec<_> = refused.iter().map(|attempt| attempt.from.to_string()).collect();
    let text = format!(
        "{} tried to join with a token that has expired or was rotated\n\
         hint: get the current token with `swarmctl join-token worker`; for a token in a machine \
         image, first run `swarmctl cluster update --worker-token-lifetime 8760h`",
        addresses.join(", ")
    );
    Some(problem("join-token-expired", false, ("cluster", ""), &text))
}

fn describe(user: &User, credential: &Credential, now: Timestamp) -> Problem {
    let (kind, verb) = if now < credential.expires_at {
        ("token-expiring", "expires")
    } else {
        ("token-expired", "has expired")
    };

    let name = &user.annotations.name;
    let id = credential.login.id();
    let date = credential.expires_at.to_string();
    let text = format!(
        "{} {id} of user {name} {verb} on {date:.10}\n\
         hint: replace it where it is used, and run `swarmctl user revoke {name} {id}`",
        credential.kind.name()
    );
    problem(kind, false, ("user", name), &text)
}
