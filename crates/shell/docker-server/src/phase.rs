//! The state of the daemon, which decides what a request can use.

use node::{Handle, Unlocker};

/// The error of a locked manager. The first sentence has dockerd's wording, which scripts match.
pub(crate) const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be \
                                 used. Give this manager the key with `docker swarm unlock`.";

/// Whether the daemon is in a cluster.
#[derive(Clone)]
pub enum Phase {
    /// The daemon is not in a cluster.
    Inactive,
    /// Its node is starting or stopping.
    Pending,
    /// Its node waits for the unlock key.
    Locked(Unlocker),
    /// Its node runs.
    Active(Handle),
    /// Its node has failed with this error.
    Failed(String),
}
