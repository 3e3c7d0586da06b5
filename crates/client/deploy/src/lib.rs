//! Makes a cluster run a [`compose::Stack`]. `stack deploy` and `compose up` both use it.
//!
//! [`Plan::prepare`] compares the stack with the cluster and has every change checked, without
//! making one. [`Plan::diff`] shows the changes, and [`Plan::apply`] makes them.

mod apply;
mod check;
mod conflicts;
mod diff;
mod files;
mod keep;
mod order;
mod plan;
mod remove;

pub use plan::{Options, Plan};
pub use remove::{remove, services};
