//! The leader's decisions about replicated volumes, as pure functions of the cluster state.
//!
//! A *replication group* is one DRBD device with a *copy* on each of two nodes: the *primary*,
//! which mounts it, and the *standby*. The volumes in it are its *members*. Every change of its
//! spec begins a new *term*, and a node's report counts only for the term that it names.
//!
//! - [`ReplicationKeeper`]: the pipeline stage that creates groups, changes their phases, and keeps
//!   claims and tasks with the primary.
//! - [`orders`], [`report`]: what is exchanged with nodes.
//! - [`promote`], [`verify`], [`remove_volume`]: what operators ask for.
//! - [`status`], [`failover_obstacle`], [`choose_pair`]: what they are told.
//! - [`conversion_of`], [`single_copy`]: how far the data of a service is from two copies.
//!
//! `design/replicated-volumes.md` describes the protocol, and why it is safe.

mod commit;
mod conversion;
mod copies;
mod creation;
mod demand;
mod growth;
mod image_volumes;
mod keeper;
mod members;
mod nodes;
mod phases;
mod placement;
mod previous;
mod projects;
pub mod quota;
mod recovery;
mod removed;
mod requests;
mod status;
#[cfg(test)]
mod tests;
mod timer;

pub use conversion::{Conversion, conversion_of, delays_first_start, single_copy};
pub use creation::{GroupPlan, check_limits, creation_obstacle};
pub use growth::{nodes_without_room, plan_growing_group};
pub use keeper::ReplicationKeeper;
pub use nodes::{orders, report};
pub use placement::{choose_pair, failover_obstacle, full_standby_disk, lacks_space};
pub use requests::{promote, remove_volume, verify};
pub use status::{Status, status};
pub use types::Refusal;
