//! What the control API decides: functions from the tables and a request to changes or an answer.
//!
//! - [`service`], [`node`], [`task`], [`cluster`], [`objects`]: the calls, over [`crud`] and
//!   [`filter`]; [`pages`] for lists of tasks that no message holds.
//! - [`standalone`]: the tasks that stand for containers of `docker run`.
//! - [`attachment`]: what nodes may ask for their containers that are no tasks.
//! - [`data_path`]: the addresses and WireGuard keys of nodes, and what is encrypted.
//! - [`volume`]: the claims and inventories of local volumes.
//! - [`image`]: the names and the use of stored images.
//! - [`backup`]: backup targets, and the operations that back up and restore.
//! - [`ingress`]: routes, the tables of proxies, and certificates.
//! - [`scaling`]: canary updates and autoscaling.
//! - [`access`]: what viewers and deployers may see and change.
//! - [`problems`]: what is wrong with the cluster; [`webhook`] and [`counters`]: who hears of it.
//! - [`certificate`]: who gets which certificate; [`rotation`]: of which root.
//! - [`check`], [`plan`], [`rebalance`]: what a change would do, before it is made.
//! - [`progress`], [`removal`], [`explain`]: how far something is and why it is not further.
//! - [`overview`], [`events`], [`usage`]: what runs, what happened, and what it uses.
//! - [`member`]: what the group of managers bears; [`recovery`]: what follows when it is lost.
//!
//! Nothing here reads a clock, draws a random number or waits; who serves the calls does that,
//! and commits what was drafted.

pub mod access;
mod advice;
pub mod attachment;
pub mod backup;
pub mod certificate;
pub mod check;
mod closed_ports;
pub mod cluster;
pub mod counters;
pub mod crud;
pub mod data_path;
pub mod error;
pub mod events;
pub mod explain;
pub mod filter;
pub mod image;
pub mod ingress;
pub mod lock;
mod network_advice;
pub mod node;
pub mod objects;
pub mod overview;
pub mod pages;
pub mod plan;
pub mod problems;
pub mod progress;
pub mod rebalance;
pub mod recovery;
pub mod removal;
pub mod rotation;
pub mod scaling;
pub mod service;
pub mod standalone;
pub mod task;
#[cfg(test)]
mod testing;
pub mod usage;
pub mod volume;
pub mod watch;
pub mod webhook;

pub use error::ControlError;
pub use leadership::member::{self, Member};

/// Largest answer, in bytes. Clients that were written for SwarmKit accept 4 MiB unless they are
/// told otherwise, ours take this much.
pub const ANSWER_BYTES_MAX: usize = 60 << 20;
