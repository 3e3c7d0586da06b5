//! Places tasks on nodes: filters, ranking, explanation.
//!
//! [`Scheduler`] is the leader's stage between PENDING and ASSIGNED. It maintains an index of nodes
//! and pending tasks, and [`Scheduler::plan`] returns assignments. [`explain`] reports why a task
//! fits or not, and [`rebalance`] proposes moves.
//!
//! This crate reads no clock, does no I/O, and never modifies the cluster state. See
//! `design/scheduling.md`.
//!
//! # Terms
//!
//! - A *class* is a set of tasks with identical requirements, which fit on the same nodes.
//! - A *group* is the pending tasks of one class that share a service and a spec version.
//! - A *branch* is the nodes that have the same values for the labels that a service spreads over.
//! - A *soft expression* is a constraint or affinity with `~`. It ranks nodes, but excludes none.
//! - A *nomination* reserves capacity for a task until the tasks that it preempts have ended.
//! - A *standby* is a replacement task that pulls its image while its *predecessor* still runs.

mod affinities;
mod avoided_nodes;
mod candidates;
mod classes;
mod copy_nodes;
pub mod explain;
pub mod failovers;
mod failures;
mod filter;
pub mod groups;
mod index;
mod member_nodes;
mod pinned_tasks;
pub mod pinning;
mod preempt;
mod priority;
mod queue;
mod ranking;
mod ranking_cache;
pub mod rebalance;
mod requirements;
mod resolved_affinities;
mod scheduler;
mod spread;
mod unreached_nodes;
mod usage;

#[cfg(test)]
mod tests;

pub use failures::Failures;
pub use filter::{FILTERS, Filter};
pub use scheduler::{REASON_INTERVAL, STEPS_MAX, Scheduler};
