//! What the cluster stores so that join tokens expire. The rules are in `control::ca::join_tokens`.

use std::net::IpAddr;
use std::time::Duration;

use crate::{Labels, NodeRole, SecretBytes, Timestamp};

/// The cluster label that holds the lifetime of the worker's token, in seconds.
pub const WORKER_LIFETIME_LABEL: &str = "swarmd.worker-token-lifetime";

/// The lifetime of the manager's token, and the default for the worker's.
pub const LIFETIME: Duration = Duration::from_secs(48 * 3_600);

/// The shortest lifetime that an admin may set.
pub const LIFETIME_MIN: Duration = Duration::from_secs(3_600);

/// The ages of both join tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenAges {
    /// The age of the worker's token.
    pub worker: TokenAge,
    /// The age of the manager's token.
    pub manager: TokenAge,
}

/// The age of one role's token, and the token that it has replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenAge {
    /// When the lifetime of the current token began. It is unset until tokens expire.
    pub since: Timestamp,
    /// The previous token, which is still accepted. It is empty if there is none.
    pub previous: SecretBytes,
    /// When the lifetime of the previous token began.
    pub previous_since: Timestamp,
}

/// An attempt to join with a token that is no longer valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedJoin {
    /// The address of the machine.
    pub from: IpAddr,
    /// The time of the attempt.
    pub at: Timestamp,
}

/// Parses the value of [`WORKER_LIFETIME_LABEL`].
pub fn parse_lifetime(seconds: &str) -> Option<Duration> {
    let lifetime = Duration::from_secs(seconds.parse().ok()?);
    (lifetime >= LIFETIME_MIN).then_some(lifetime)
}

/// Returns the lifetime of a role's token in a cluster with these labels.
pub fn lifetime(labels: &Labels, role: NodeRole) -> Duration {
    let configured = match role {
        NodeRole::Worker => labels.get(WORKER_LIFETIME_LABEL),
        NodeRole::Manager => None,
    };
    configured.and_then(|seconds| parse_lifetime(seconds)).unwrap_or(LIFETIME)
}
