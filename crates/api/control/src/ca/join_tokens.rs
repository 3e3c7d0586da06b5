//! Expires, revokes and checks join tokens.
//!
//! A token is *current* for the first half of its lifetime, and clients are shown only that one. It
//! is accepted as the *previous* token for the second half, so that it never expires just after it
//! was shown:
//!
//! ```text
//! current ── half of its lifetime ──> previous ── the other half ──> expired
//! ```
//!
//! The leader calls [`expire`] periodically, and [`admit`] calls it before each check. [`revoke`]
//! ends both tokens of a role at once. See `design/security.md`.

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use cluster_state::{Draft, State};
use pki::issuance::TokenRefused;
use pki::{JoinToken, JoinTokens, TokenMismatch};
use types::level::EXPIRING_TOKENS;
use types::token_expiry::{RefusedJoin, TokenAge, lifetime};
use types::{Cluster, Entropy, NodeRole, SecretBytes, Timestamp};

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

const ROLES: [NodeRole; 2] = [NodeRole::Worker, NodeRole::Manager];

/// For how long a refused machine is reported, unless it joins.
const REPORT_TIME: Duration = Duration::from_secs(24 * 3_600);

/// The maximum number of reported machines. It bounds the writes that strangers can cause.
const REFUSED_MAX: usize = 16;

/// The answer to a machine that presents a token.
#[derive(Debug)]
pub enum Admission {
    /// It may join with this role.
    Granted(NodeRole),
    /// It may not join. The draft must still be committed, because it records the attempt.
    Refused(ControlError),
}

/// Generates a join token for a root certificate.
pub fn fresh_token(root_pem: &[u8], entropy: &mut dyn Entropy) -> String {
    let mut secret = [0; 16];
    for half in secret.as_chunks_mut().0 {
        *half = entropy.next_u64().to_be_bytes();
    }
    JoinToken::new(root_pem, secret).to_string()
}

/// Returns the current token of a role, and its age.
fn token_of(cluster: &mut Cluster, role: NodeRole) -> (&mut String, &mut TokenAge) {
    let tokens = &mut cluster.root_ca.join_tokens;
    match role {
        NodeRole::Worker => (&mut tokens.worker, &mut cluster.token_ages.worker),
        NodeRole::Manager => (&mut tokens.manager, &mut cluster.token_ages.manager),
    }
}

/// Begins the lifetime of both current tokens, which must be new, and forgets the previous ones.
pub fn begin_lifetimes(cluster: &mut Cluster, now: Timestamp) {
    for role in ROLES {
        begin_lifetime(cluster, role, now);
    }
}

fn begin_lifetime(cluster: &mut Cluster, role: NodeRole, now: Timestamp) {
    if cluster.feature_level >= EXPIRING_TOKENS {
        let (_, age) = token_of(cluster, role);
        *age = TokenAge { since: now, ..TokenAge::default() };
    }
}

/// Gives a role a new token, and accepts no earlier one.
pub fn revoke(cluster: &mut Cluster, role: NodeRole, now: Timestamp, entropy: &mut dyn Entropy) {
    let fresh = fresh_token(&cluster.root_ca.ca_cert, entropy);
    let (token, _) = token_of(cluster, role);
    *token = fresh;
    begin_lifetime(cluster, role, now);
}

/// Revokes the tokens of both roles.
pub fn revoke_all(draft: &mut Draft, entropy: &mut dyn Entropy) -> Result<()> {
    let Some(mut cluster) = draft.state().cluster().map(|cluster| Cluster::clone(cluster)) else {
        return Ok(());
    };

    for role in ROLES {
        revoke(&mut cluster, role, draft.state().time(), entropy);
    }
    crud::update(draft, cluster, State::clusters).map(drop)
}

/// Replaces the tokens that have reached half of their lifetime, and forgets the expired ones.
pub fn expire(draft: &mut Draft, entropy: &mut dyn Entropy) -> Result<()> {
    let Some(old) = draft.state().cluster().cloned() else {
        return Ok(());
    };
    if old.feature_level < EXPIRING_TOKENS {
        return Ok(());
    }

    let now = draft.state().time();
    let mut cluster = Cluster::clone(&old);
    for role in ROLES {
        let lifetime = lifetime(&old.spec.annotations.labels, role);
        let (token, age) = token_of(&mut cluster, role);

        // The token of an upgraded cluster has an unknown age, and gets a whole lifetime.
        if !age.since.is_set() {
            age.since = now;
        }

        if now.since(age.since) >= lifetime / 2 {
            let replaced = std::mem::replace(token, fresh_token(&old.root_ca.ca_cert, entropy));
            let previous = SecretBytes::new(replaced.into_bytes());
            *age = TokenAge { since: now, previous, previous_since: age.since };
        }
        if now.since(age.previous_since) >= lifetime {
            *age = TokenAge { since: age.since, ..TokenAge::default() };
        }
    }

    if cluster.token_ages != old.token_ages {
        crud::update(draft, cluster, State::clusters)?;
    }
    Ok(())
}

/// Returns the role that a token grants, or why it grants none.
fn check(cluster: &Cluster, token: &str) -> Result<std::result::Result<NodeRole, TokenRefused>> {
    let parse = |token: &str| {
        token.parse::<JoinToken>().map_err(|_| {
            let text = "the join tokens of the cluster cannot be read; rotate them";
            ControlError::Precondition(text.into())
        })
    };
    let previous_or = |age: &TokenAge, current: &JoinToken| {
        parse(&String::from_utf8_lossy(age.previous.expose())).unwrap_or_else(|_| current.clone())
    };

    let known = &cluster.root_ca.join_tokens;
    let current = JoinTokens { worker: parse(&known.worker)?, manager: parse(&known.manager)? };
    let previous = JoinTokens {
        worker: previous_or(&cluster.token_ages.worker, &current.worker),
        manager: previous_or(&cluster.token_ages.manager, &current.manager),
    };
    Ok(pki::token_role(token, &current).or_else(|_| pki::token_role(token, &previous)))
}

fn refusal(why: &TokenRefused) -> ControlError {
    ControlError::Argument(format!("a valid join token is necessary: {why}"))
}

/// Returns the role that a stored token gives to a new node, without regard to the time.
pub fn role_of(cluster: &Cluster, token: &str) -> Result<NodeRole> {
    check(cluster, token)?.map_err(|why| refusal(&why))
}

/// Decides whether the machine at `from` may join, and records an attempt with an expired token.
pub fn admit(
    draft: &mut Draft,
    token: &str,
    from: Option<IpAddr>,
    entropy: &mut dyn Entropy,
) -> Result<Admission> {
    expire(draft, entropy)?;
    let Some(cluster) = draft.state().cluster().cloned() else {
        return Err(ControlError::Unavailable("the cluster is being set up; try again".into()));
    };

    let from = from.map(|ip| ip.to_canonical());
    let why = match check(&cluster, token)? {
        Ok(role) => {
            forget_refusal(draft, &cluster, from)?;
            return Ok(Admission::Granted(role));
        }
        Err(why) => why,
    };

    if why == TokenRefused::Mismatch(TokenMismatch::Rotated)
        && cluster.feature_level >= EXPIRING_TOKENS
        && let Some(from) = from
    {
        record_refusal(draft, &cluster, from)?;
    }
    Ok(Admission::Refused(refusal(&why)))
}

fn forget_refusal(draft: &mut Draft, cluster: &Cluster, from: Option<IpAddr>) -> Result<()> {
    let mut refused_joins = cluster.refused_joins.clone();
    refused_joins.retain(|refused| Some(refused.from) != from);
    if refused_joins.len() == cluster.refused_joins.len() {
        return Ok(());
    }
    crud::update(draft, Cluster { refused_joins, ..cluster.clone() }, State::clusters).map(drop)
}

fn record_refusal(draft: &mut Draft, cluster: &Cluster, from: IpAddr) -> Result<()> {
    let now = draft.state().time();
    let mut refused_joins = refused_joins(draft.state(), now);
    let is_known = refused_joins.iter().any(|refused| refused.from == from);
    if is_known || refused_joins.len() >= REFUSED_MAX {
        return Ok(());
    }

    refused_joins.push(RefusedJoin { from, at: now });
    crud::update(draft, Cluster { refused_joins, ..cluster.clone() }, State::clusters).map(drop)
}

/// Returns the recent attempts with an expired token, of the machines that have not joined since.
pub fn refused_joins(state: &State, now: Timestamp) -> Vec<RefusedJoin> {
    let stored = state.cluster().into_iter().flat_map(|cluster| &cluster.refused_joins);
    stored.copied().filter(|refused| now.since(refused.at) < REPORT_TIME).collect()
}
