//! The phrases of dockerd's errors that scripts match. [`crate::ApiError::with_phrase`] adds one to
//! our own message, which names the cause and the remedy.

/// The managers may have lost their quorum.
pub const NO_QUORUM: &str = "Make sure more than half of the managers are online.";

/// The cluster has no leader.
pub const NO_LEADER: &str = "The swarm does not have a leader";

/// A join request has no token.
pub const TOKEN_MISSING: &str = "join token is necessary";

/// A join token is malformed.
pub const TOKEN_INVALID: &str = "invalid join token";

/// A join token is for another root CA.
pub const OTHER_ROOT: &str = "remote CA does not match fingerprint";

/// The manager's port is taken.
pub const PORT_IN_USE: &str = "address already in use";

/// The advertise address is unusable.
pub const ADVERTISE_ADDRESS: &str = "advertise address must be a non-zero IP address";

/// The data path address is unusable.
pub const DATA_PATH_ADDRESS: &str = "data path address must be a non-zero IP address";

/// An unlock key is malformed or wrong.
pub const INVALID_KEY: &str = "invalid key";

/// A locked manager cannot leave without `--force`.
pub const LEAVE_LOCKED: &str = "Swarm is encrypted and locked.";

/// A cluster network has `EnableIPv4: false`.
pub const IPV4_REQUIRED: &str = "IPv4 cannot be disabled in a Swarm scoped network";

/// A task has failed its health check.
pub const UNHEALTHY: &str = "dockerexec: unhealthy container";
