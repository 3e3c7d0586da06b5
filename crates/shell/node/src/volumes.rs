//! The node's part of volume backups, restores, moves and replication.

pub(crate) mod metrics;
pub(crate) mod replication;
pub(crate) mod runner;
