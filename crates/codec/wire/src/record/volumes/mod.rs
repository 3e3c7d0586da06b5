//! The stored form of local volumes: their claims, backups, restores and moves.

pub(super) mod claim;
mod data_history;
pub mod generation;
pub mod operation;
mod removal;
pub mod replication;
