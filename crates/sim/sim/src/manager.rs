//! Simulated managers: their raft members, their network, and the components of a leader.

mod autoscaler;
pub(crate) mod dispatch;
pub(crate) mod dns_records;
mod expiry;
pub(crate) mod floating_addresses;
pub(crate) mod host;
pub(crate) mod ingress_certificates;
pub(crate) mod leader;
mod membership;
mod migration;
pub(crate) mod network;
mod reboots;
pub(crate) mod snapshot;
pub(crate) mod state_backup;
mod upgrades;
