//! A node: it always runs the agent, and runs a manager while its certificate has that role.
//!
//! [`Node::start`] creates, joins or resumes a cluster. A supervisor task then reconciles the node
//! with the cluster: it renews the certificate when it is due or the role changes, starts and stops
//! the manager, and saves the managers' addresses.
//!
//! The parts are modules of one crate because they share [`NodeConfig`] and [`NodeError`].

mod addresses;
mod audit;
mod builds;
mod config;
mod connect;
mod data_path;
mod departure;
mod discovery;
mod encryption_at_rest;
mod error;
mod git_sources;
mod handle;
mod identity;
mod images;
mod ingress;
mod keep_alive;
mod leave;
mod machine_health;
mod next_kernel;
mod node;
mod not_ready;
mod observability;
mod previous;
mod prometheus;
mod reader;
mod reboot;
mod recovery;
mod saved_state;
mod serve;
mod session;
mod state_disk;
mod supervisor;
mod unlocker;
mod volumes;

pub use addresses::Addresses;
pub use audit::{AUDIT_TARGET, RefusalLog};
pub use config::{
    AddressPool, DataPathOptions, ExecutorSettings, NodeConfig, RestoreOptions, Start,
};
pub use dataplane::{LazyPlane, USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
pub use departure::AnnounceError;
pub use error::NodeError;
pub use handle::{Handle, LocalChannel, LocalManager};
pub use identity::bootstrap::{NewCluster, create_cluster};
pub use identity::enroll::first as enroll;
pub use keep_alive::{Handover, KeepAlive, KeepAliveNotNeeded, TaskProcess};
pub use leave::{Left, leave};
pub use node::{Node, Ready, Status};
pub use reader::{Commits, Feed, Reader};
pub use reboot::RebootOptions;
pub use recovery::locked::Locked;
pub use recovery::restore::{KitOptions, Restored, StateBackup, describe_survivor};
pub use saved_state::SavedState;
pub use unlocker::{LOCKED, Unlocker};
pub use volume_runner::{GUARD_COMMAND, PRECOPY_COMMAND, serve_precopy};
