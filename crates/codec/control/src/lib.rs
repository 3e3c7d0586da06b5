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
//! The folder `rules` decides requests, and `reports` describes the cluster.
//!
//! Nothing here reads a clock, draws a random number or waits; who serves the calls does that,
//! and commits what was drafted.

pub mod error;
mod reports;
mod rules;
#[cfg(test)]
mod testing;

pub use error::ControlError;
pub use leadership::member::{self, Member};
pub use reports::{
    counters, events, explain, overview, plan, problems, progress, rebalance, removal, usage,
};
pub use rules::{
    access, attachment, backup, certificate, check, cluster, crud, data_path, down_nodes, filter,
    image, ingress, lock, node, objects, pages, recovery, rotation, scaling, service, standalone,
    task, volume, watch, webhook,
};

/// Largest answer, in bytes. Clients that were written for SwarmKit accept 4 MiB unless they are
/// told otherwise, ours take this much.
// RENAME: RESPONSE_BYTES_MAX
pub const ANSWER_BYTES_MAX: usize = 60 << 20;
