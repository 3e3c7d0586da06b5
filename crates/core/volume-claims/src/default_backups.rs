//! Tells which data a target backs up without being asked. See `design/backups.md`.
//!
//! No spec says that it has default backups, so adding a target changes no service.

use std::sync::Arc;

use cluster_state::State;
use types::backup::{EXCLUDE_LABEL, label};
use types::container::Mount;
use types::level::DEFAULT_BACKUPS;
use types::one_off::OneOff;
use types::{Labels, ServiceSpec, Target, host_path};

use crate::ImageData;
use crate::continuity::{holds_data, node_path};

/// Returns the target of the volumes that name none: the first writable one that was added. It
/// keeps that role while it is writable, so that a volume's backups stay in one place.
pub fn target(view: &State) -> Option<&Arc<Target>> {
    if view.feature_level() < DEFAULT_BACKUPS {
        return None;
    }

    let writable = view.targets().iter().filter(|target| target.is_writable());
    writable.min_by_key(|target| (!target.default_since.is_set(), target.meta.created_at))
}

/// Whether the data of a service is worth keeping. That of previews and drills is not, and a
/// one-off command only borrows the volumes of its service.
pub fn apply_to(spec: &ServiceSpec) -> bool {
    OneOff::of(spec).is_none() && !types::copies::is_copy(spec)
}

/// Whether a mount turns the backups of its volume off.
pub fn declines(mount: &Mount) -> bool {
    mount.volume_label(label::TARGET).is_some_and(|target| target.trim().is_empty())
}

/// Whether a mount shows lasting data, and says nothing about its backups.
pub fn is_left_open(mount: &Mount) -> bool {
    holds_data(mount)
        && mount.volume_label(label::TARGET).is_none()
        && !node_path(mount).is_some_and(host_path::is_temporary)
}

/// Whether a service wants default backups of one of its mounts.
pub fn are_wanted(spec: &ServiceSpec, mount: &Mount) -> bool {
    is_left_open(mount) && !is_excluded(spec, &mount.target)
}

/// Whether a service wants default backups of a volume that only its image declares.
pub fn are_wanted_for_image(data: &ImageData<'_>) -> bool {
    // The name of the volume does not tell a very long path.
    let path = data.path.as_deref().unwrap_or("/");
    data.holds_files && !data.declines_backup() && !is_excluded(data.spec, path)
}

/// Whether a service excludes a path in its container.
pub fn is_excluded(spec: &ServiceSpec, path: &str) -> bool {
    is_excluded_by(&spec.annotations.labels, path)
}

/// Whether the labels of a service or a standalone container exclude a path in the container.
pub fn is_excluded_by(labels: &Labels, path: &str) -> bool {
    let list = labels.get(EXCLUDE_LABEL).map_or("", String::as_str);
    let mut excluded = list.split(',').map(str::trim).filter(|entry| entry.starts_with('/'));
    excluded.any(|outer| host_path::contains(outer, path))
}
