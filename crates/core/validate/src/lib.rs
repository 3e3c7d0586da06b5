//! Validates specs, and reports each invalid field with its path and a message.
//!
//! Most functions need only the spec. Those that take the cluster state also check references and
//! capacity, such as whether a secret exists or a port is free. A function reports all the problems
//! that it finds, and never modifies the spec.

mod capacity;
mod cluster;
mod container;
mod counts;
mod image;
mod lenient;
mod local_network;
mod names;
mod network;
mod placement;
mod problem;
mod refs;
mod service;
mod shared_network;
mod static_address;
mod task;
mod templates;
mod timing;

#[cfg(test)]
mod tests;

pub use capacity::{capacity_warnings, service_policies, unsatisfiable_policies};
pub use cluster::{cluster, cluster_limits, config, node, secret};
pub use counts::{Counted, Counts, counts};
pub use image::{ImageError, parse_image};
pub use network::{network, volume};
pub use problem::{Invalid, Problem};
pub use refs::{service_refs, service_update};
pub use service::{REPLICAS_MAX, service, service_warnings, standalone};
pub use task::RESTART_ATTEMPTS_MAX;
pub use timing::{DEPENDENCIES_MAX, SCHEDULE_HISTORY_MAX};
