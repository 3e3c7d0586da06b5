//! The manager client and the helpers that `swarmctl` commands share.
//!
//! - [`client`], [`endpoint`], [`ssh`], [`https`]: connections. [`error`]: errors and exit codes.
//! - [`level`], [`previous`]: the feature levels and the releases that this client works with.
//! - [`resolve`]: finding an object by name or ID. [`list`]: listing objects.
//! - [`check`]: dry runs. [`consent`]: accepting harm. [`wait`]: all waiting.
//! - [`input`], [`out`]: input files, standard output and standard error.
//! - [`service`], [`network`], [`secret_config`]: creating and removing objects.
//! - [`pin`]: resolving tags to digests. [`registry`]: registry credentials.
//! - [`root_ca`]: CA rotation. [`leave`]: leaving the cluster.
//! - [`node_engine`]: requests to the engine of a node.
//! - [`operation`]: backups and restores. [`recovery`]: the volumes of a lost node.
//! - [`inner_volumes`]: the image volumes inside a volume.
//! - [`target_volumes`]: what a backup target holds. [`credentials_file`]: its keys.
//! - [`replication`]: replicated volumes.
//! - [`variables`]: the stored variables of projects.
//! - [`verdict`], [`worst_case`]: whether a project survives the loss of a node, and the worst one.

pub mod check;
pub mod client;
pub mod consent;
pub mod credentials_file;
pub mod debug;
pub mod default_backups;
pub mod endpoint;
pub mod error;
pub mod history;
pub mod https;
pub mod inner_volumes;
pub mod input;
pub mod leave;
pub mod level;
pub mod link;
pub mod list;
pub mod network;
pub mod node_engine;
pub mod operation;
pub mod out;
pub mod pin;
pub mod previous;
pub mod recovery;
pub mod registry;
pub mod removed_manager;
pub mod replication;
pub mod resolve;
pub mod root_ca;
pub mod secret_config;
pub mod service;
pub mod spread;
pub mod ssh;
pub mod target_volumes;
mod unknown_tag;
pub mod variables;
pub mod verdict;
pub mod wait;
pub mod worst_case;
