//! One supervisor for a machine: the agent always, the manager when the certificate says so.
//!
//! [`Node::start`] founds, joins or goes on with a cluster and returns when the node serves. From
//! then on one task watches what the cluster says of this node: it renews the certificate when it
//! is due or the role changes, starts and stops the manager as the role demands, and remembers
//! where the managers are.

mod absence;
mod addresses;
mod audit;
mod backups;
mod comeback;
mod config;
mod connect;
mod data_path;
mod discovery;
mod doctor;
mod enroll;
mod error;
mod files;
mod found;
mod handle;
mod image_copies;
mod image_source;
mod images;
mod ingress;
mod key_files;
mod leave;
mod locked;
mod metrics;
mod node;
mod protect;
mod renewal;
mod repair;
mod restore;
mod serve;
mod skew;
mod supervisor;
mod usage;
mod waiting;

pub use absence::{Handover, NoHandover, StandIn, TaskProcess, Unannounced};
pub use addresses::Addresses;
pub use audit::AUDIT_TARGET;
pub use backup_runner::GUARD_COMMAND;
pub use config::{AddressPool, DataPathOptions, Memory, NodeConfig, RestoreOptions, Runner, Start};
pub use dataplane::{LazyPlane, USERSPACE_LAUNCHER, check_wireguard, run_userspace_wireguard};
pub use enroll::first as enroll;
pub use error::NodeError;
pub use found::{Founded, found};
pub use handle::{Handle, LocalChannel, LocalManager};
pub use leave::{Left, leave};
pub use locked::{LOCKED, Locked, Unlocker};
pub use node::{Node, Ready, Status};
pub use restore::{Backup, Restored, describe_survivor};
