//! The disks of simulated managers: what survives a crash, and how the real log reads what disks
//! break.
//!
//! Nothing here knows of clusters or of simulated time.

mod disk;
pub mod files;

pub use disk::{Disk, changes_members};
