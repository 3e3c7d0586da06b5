//! A node: it always runs the agent, and runs a manager while its certificate has that role.
//!
//! [`Node::start`] creates, joins or resumes a cluster. A supervisor task then reconciles the node
//! with the cluster: it renews the certificate when it is due or the role changes, starts and stops
//! the manager, and saves the managers' addresses.

mod absence;
mod addresses;
mod backups;
mod config;
mod connect;
mod data_path;
mod discovery;
mod error;
mod handle;
mod identity;
mod image_copies;
mod image_source;
mod images;
mod ingress;
mod leave;
mod node;
mod observability;
mod protect;
mod reader;
mod recovery;
mod serve;
mod supervisor;
mod waiting;

pub use absence::{Handover, NoHandover, StandIn, TaskProcess, Unannounced};
pub use addresses::Addresses;
pub use backup_runner::GUARD_COMMAND;
pub use config::{AddressPool, DataPathOptions, Memory, NodeConfig, RestoreOptions, Runner, Start};
pub use dataplane::{LazyPlane, USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
pub use error::NodeError;
pub use handle::{Handle, LocalChannel, LocalManager};
pub use identity::enroll::first as enroll;
pub use identity::found::{Founded, found};
pub use leave::{Left, leave};
pub use node::{Node, Ready, Status};
pub use observability::audit::AUDIT_TARGET;
pub use reader::{Commits, Feed, Reader};
pub use recovery::locked::Locked;
pub use recovery::restore::{Backup, Restored, describe_survivor};
pub use recovery::unlocker::{LOCKED, Unlocker};
