//! The manager's part of local volumes: the gRPC services for claims, backups, moves and
//! replication.
//!
//! For backups of the cluster state, see [`crate::state_backup`].

pub(crate) mod backup;
pub(crate) mod claims;
pub(crate) mod deletion;
mod move_relay;
pub(crate) mod replication;
