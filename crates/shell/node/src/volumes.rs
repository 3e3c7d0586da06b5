//! The node's part of volume backups, restores and moves.

pub(crate) mod metrics;
pub(crate) mod runner;
