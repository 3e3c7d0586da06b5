//! Deploys a [`compose::Stack`] to a cluster, for both `stack deploy` and `compose up`.
//!
//! [`Plan::prepare`] compares the stack with the cluster and validates the changes. [`Plan::diff`]
//! shows them, and [`Plan::apply`] applies them.

mod apply;
mod check;
mod conflicts;
mod diff;
mod files;
mod host_paths;
mod order;
mod places;
mod plan;
mod preserve;
mod remove;

pub use plan::{Options, Plan};
pub use remove::{remove, services};
