//! Queries on local volumes: their claims, backups, restores and moves.

mod claims;
mod operations;

pub(crate) use claims::ClaimIndex;
