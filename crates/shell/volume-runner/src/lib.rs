//! Backs up and restores the volumes of a node with restic, and moves them with rsync.
//!
//! [`run`] watches the operations that the leader assigns to this node, and reports each phase that
//! they reach. It decides nothing: the rules are in the `volume-operations` crate.
//!
//! An operation outlives sessions, and continues after a restart of the daemon. Each change that
//! may have to be undone is recorded in a journal first.
//!
//! An *order* is the leader's description of an operation, and a *job* executes it on this node. A
//! *spare* is a temporary volume that receives data, and is then exchanged with the real volume.

mod backup;
mod discard;
mod disk;
mod download;
mod error;
mod execute;
mod history;
mod host_path;
mod job;
mod journal;
mod local_snapshot;
mod moment;
mod moves;
mod node;
mod pause_guard;
mod pipelines;
mod queue;
mod reach;
mod removal;
mod repositories;
mod restic;
mod restore;
mod retention;
mod runner;
mod sizes;
mod snapshot;
mod snapshot_choice;
mod state_repository;
mod stored_images;
mod timeline;
mod verify;
mod volumes;

pub use node::Dial;
pub use pause_guard::GUARD_COMMAND;
pub use removal::parked::GroupMounts;
pub use runner::{Config, run};
pub use sizes::volume_sizes;
pub use snapshot::server::serve_precopy;
pub use state_repository::StateRepository;
pub use volume_replica::precopy::PRECOPY_COMMAND;
