//! Decides from measured load how many replicas run, and when an update is rolled back.
//!
//! The measurements live in the leader's memory, so this is not a pipeline stage. A new leader
//! starts with an empty [`Controller`], and missing data never causes a scale-down. See
//! `design/autoscaling.md`.

mod controller;
mod error_rate;
mod outage;
mod scaler;
#[cfg(test)]
mod tests;
mod traffic;

pub use controller::{ChangeKind, Controller, PERIOD, ServiceChange, is_watched};
pub use error_rate::ResponseCounts;
pub use outage::FailingRoute;
pub use scaler::Decision;
pub use traffic::{NodeTraffic, RouteResponses, RouteTraffic};
