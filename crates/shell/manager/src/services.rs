//! The gRPC services of a manager, and what the gate in front of them knows ([`view`]).
//!
//! Each reads and writes through the ledger. What it may write is decided by `control`.

pub mod alerts;
pub(crate) mod backups;
pub mod ca;
pub mod cluster_api;
pub mod control_api;
pub mod dispatch;
pub(crate) mod events;
pub mod exec;
pub mod images;
pub(crate) mod ingress;
pub(crate) mod keys;
pub mod logs;
pub mod membership;
pub mod networks;
pub(crate) mod overview;
pub mod scaling;
pub(crate) mod transfers;
pub mod usage;
pub(crate) mod users;
pub mod view;
pub(crate) mod volumes;
pub mod watch;
