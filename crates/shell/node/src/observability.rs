//! What operators learn about a node: diagnostics, metrics and resource usage.

pub(crate) mod doctor;
pub(crate) mod metrics;
pub(crate) mod usage;
