//! Tests of the scheduler as a whole.

mod affinities;
mod capacity;
mod copies;
mod explaining;
mod filters;
pub(crate) mod fixtures;
mod pinning;
mod preempting;
mod properties;
mod ranking;
mod rebalancing;
mod reference;
mod run_options;
mod strategies;
mod waiting;
