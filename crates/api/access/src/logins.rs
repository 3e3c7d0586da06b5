//! Logins to the published console: a link works once, and becomes a session.

use std::time::Duration;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use pki::users::{login_of_link, login_of_session};
use types::Entropy;
use types::access::{Credential, CredentialKind, User};
use types::image::Sha256;
use wire::swarm::v1 as pb;

use super::users::random_secret;
use super::{Result, forbid};

const LINK_LIFETIME: Duration = Duration::from_secs(15 * 60);
const SESSION_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3_600);

/// Issues a login link, and writes it to `url`.
pub(super) fn issue_link(
    state: &State,
    url: &mut String,
    entropy: &mut dyn Entropy,
) -> Result<Credential> {
    let Some(console) = ingress_rules::console::url(state) else {
        let text = "the console is not published\nhint: run `swarmctl console publish HOST` first";
        return Err(ControlError::Precondition(text.to_owned()));
    };

    let secret = Sha256(random_secret(entropy)).hex();
    *url = format!("{console}/login?token={secret}");
    Ok(Credential {
        login: login_of_link(&secret),
        kind: CredentialKind::Link,
        expires_at: state.time().plus(LINK_LIFETIME),
    })
}

/// Replaces a link with a session.
pub fn log_in(
    draft: &mut Draft,
    request: &pb::LogInRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::LogInResponse> {
    let link = login_of_link(&request.secret);
    let now = draft.state().time();
    let Some(user) = draft.state().user_of(link, now) else {
        return forbid("the link has been used, or has expired".to_owned());
    };

    let mut user = User::clone(user);
    let secret = Sha256(random_secret(entropy)).hex();
    user.credentials.retain(|known| known.login != link);
    user.credentials.push(Credential {
        login: login_of_session(&secret),
        kind: CredentialKind::Session,
        expires_at: now.plus(SESSION_LIFETIME),
    });
    crud::run(draft, Action::Update(user.into()))?;

    Ok(pb::LogInResponse { secret, lifetime_secs: SESSION_LIFETIME.as_secs() })
}
