//! The mounts and volumes of a service, including their initial content and backups.

mod backup;
pub(super) mod binds;
pub(super) mod mounts;
mod owned;
mod seed;

pub use owned::VolumeName;
