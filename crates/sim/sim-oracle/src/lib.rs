//! The one true history of a simulated cluster, which managers, clients and backups are compared
//! with, and its actions in words.
//!
//! Nothing here knows of machines or of simulated time.

mod backup;
mod oracle;
pub mod show;

pub use backup::Backup;
pub use oracle::{Oracle, hash_of};
