//! Queries on local volumes: their claims, backups, restores and moves.

mod claims;
mod generations;
mod operations;
mod replication;

pub(crate) use claims::ClaimIndex;
