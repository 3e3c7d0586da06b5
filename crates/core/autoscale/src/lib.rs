//! Decides from measured load how many replicas run, and when an update is rolled back.
//!
//! The figures live in the leader's memory, so this is not a stage of the pipeline. A new leader
//! starts with a new [`Controller`], and what that does not know never removes a replica. See
//! `design/autoscaling.md`.

mod controller;
mod errors;
mod scaler;
#[cfg(test)]
mod tests;
mod traffic;

pub use controller::{Change, Controller, Order, PERIOD, is_watched};
pub use errors::Outcomes;
pub use scaler::Decision;
pub use traffic::{Report, RouteTraffic};
