//! The manager's part of local volumes: the gRPC services for claims, backups and moves.
//!
//! For backups of the cluster state, see [`crate::state_backup`].

pub(crate) mod backup;
pub(crate) mod claims;
mod move_relay;
