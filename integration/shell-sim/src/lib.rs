//! Runs real managers and agents on `turmoil`'s simulated network and clock. This covers TLS,
//! authorization, servers, streams, forwarding, sessions and shutdown.
//!
//! A run creates a cluster of three managers and two agents, and starts clients. Depending on its
//! seed, it partitions and delays links, and crashes and stops managers. After healing, the cluster
//! must converge and the history of all calls must be linearizable.
//!
//! A run uses one thread, even for the leader's pipeline, so the machine's load has no effect. Some
//! things are not simulated: disks (temporary directories), the randomness of IDs, keys and
//! elections, the order in which a task polls ready futures, and timestamps in certificates and
//! records. A seed therefore determines the faults, message delays and client operations, but two
//! runs of one seed are not identical.
//!
//! The bugs in [`BUGS`] can be planted to prove that runs detect them.
//!
//! Nothing here is shipped.

mod bugs;
mod clients;
mod cloned_manager;
mod environment;
mod network;
mod nodes;
mod run;

pub use bugs::{BUGS, Bug};
pub use cloned_manager::run_cloned_manager;
pub use run::{NOT_CONVERGED, RunSummary, run};
