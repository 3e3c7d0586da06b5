//! The logic of the control API: pure functions from the cluster state and a request to a draft of
//! changes or a response. The manager supplies time and randomness, and commits the draft.
//!
//! Each feature has one module, with both its rules and its reports:
//!
//! - [`service`]: services, dry runs, progress, scaling and rebalancing.
//! - [`task`]: tasks and standalone containers. [`explain`] tells why a task is not running.
//! - [`node`], [`cluster`], [`ca`], [`recovery`]: membership, settings, certificates and restores.
//! - [`network`], [`ingress`]: networks, traffic encryption and HTTP routes.
//! - [`secret`], [`config`], [`extension`]: objects that only store data.
//! - [`volume`]: local volumes, their backups and their moves.
//! - [`node_loss`]: what the loss of a node would mean, and the recovery of its volumes.
//! - [`member_sets`]: services that replicate themselves.
//! - [`image`]: stored images and registry logins.
//!
//! [`crud`], [`filter`] and [`watch`] apply to all kinds of object. The crates `admission`,
//! `access` and `ingress-rules` have rules that this one applies. `releases`, `reboots` and
//! `monitoring` build on it.

pub mod ca;
pub mod cluster;
pub mod config;
pub mod crud;
pub mod explain;
pub mod extension;
pub mod filter;
pub mod full_disk;
pub mod hint;
pub mod image;
pub mod impairment;
pub mod ingress;
pub mod member_sets;
pub mod network;
pub mod node;
pub mod node_loss;
mod one_off;
pub mod previous;
pub mod recovery;
pub mod secret;
pub mod service;
pub mod stages;
pub mod state_backups;
pub mod task;
pub mod task_files;
pub mod volume;
pub mod watch;

pub use control_base::{ControlError, error};
pub use leadership::member::{self, Member};

/// Maximum size of a response. Our clients accept this much; SwarmKit's accept 4 MiB by default.
pub const RESPONSE_BYTES_MAX: usize = 60 << 20;
