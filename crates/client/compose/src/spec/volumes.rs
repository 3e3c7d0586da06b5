//! The mounts and volumes of a service, including their initial content and backups.

mod backup;
pub(super) mod binds;
mod host_paths;
pub(super) mod mounts;
mod owned;
pub(super) mod placement;
pub(super) mod places;
mod seed;
pub(super) mod settings;

pub use owned::VolumeName;
