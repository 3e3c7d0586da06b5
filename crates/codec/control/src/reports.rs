//! Reports that are computed from the cluster state: progress, explanations, previews and problems.

pub(crate) mod advice;
mod census;
pub mod counters;
pub mod events;
pub mod explain;
pub(crate) mod network_advice;
pub mod overview;
pub mod plan;
pub mod problems;
pub mod progress;
pub mod rebalance;
pub mod removal;
pub mod usage;
