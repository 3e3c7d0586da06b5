//! Predicts what the leader would do, by running its stages on a private copy of the cluster state.
//!
//! The nodes of that copy start and stop every task at once. Hardly any time passes, so no deadline
//! takes effect. This crate has no rule of its own about which task is replaced or where one is
//! placed.
//!
//! - [`predict`]: what happens to the tasks of a service that is created or updated.
//! - [`settle`]: the cluster state once nothing is left to do, for example after a node is lost.
//!
//! Each call indexes all tasks, so do not call it from a control loop. See "Dry runs" in
//! `design/scheduling.md`.

mod prediction;
mod run;
mod service;

#[cfg(test)]
mod tests;

pub use prediction::{Outcome, PredictedTask, Prediction};
pub use run::{Budget, settle};
pub use service::{DryRunError, predict, with_spec};
