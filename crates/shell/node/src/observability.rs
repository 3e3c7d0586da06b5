//! What operators learn about a node: the audit log, diagnostics, metrics and resource usage.

pub(crate) mod audit;
pub(crate) mod doctor;
pub(crate) mod metrics;
pub(crate) mod usage;
