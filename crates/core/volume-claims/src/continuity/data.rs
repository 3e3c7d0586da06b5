//! Tells which data a mount shows, whatever form a client has given the mount.

use std::fmt;
use std::path::{Path, PathBuf};

use types::container::{Mount, MountKind};
use types::{ServiceSpec, host_path, seed};

/// Returns the mounts of a spec.
pub fn mounts_of(spec: &ServiceSpec) -> &[Mount] {
    spec.task.container().map_or(&[], |container| &container.mounts)
}

/// Returns the mount at a path in the container.
pub fn mount_at<'a>(spec: &'a ServiceSpec, target: &str) -> Option<&'a Mount> {
    mounts_of(spec).iter().find(|mount| is_same_target(&mount.target, target))
}

pub(super) fn is_same_target(left: &str, right: &str) -> bool {
    left.trim_matches('/') == right.trim_matches('/')
}

/// Returns whether a spec mounts the data of `mount`, at any path.
pub fn mounts_data(spec: &ServiceSpec, mount: &Mount) -> bool {
    mounts_of(spec).iter().any(|other| is_same_data(mount, other))
}

/// Returns whether a mount shows files that outlive its task, and that are neither a part of the
/// system nor a copy of the project's files.
pub fn holds_data(mount: &Mount) -> bool {
    if let Some(path) = node_path(mount) {
        return !host_path::is_system(path);
    }

    matches!(mount.kind, MountKind::Volume | MountKind::Cluster)
        && !mount.source.is_empty()
        && mount.volume_label(seed::COPY_LABEL).is_none()
        && !mount.local_options().is_some_and(host_path::is_in_memory)
}

/// Returns whether a mount asks for the same volume that `VOLUME` would: without a name or a
/// driver. The node names it like a volume of the image.
pub fn is_plain_anonymous(mount: &Mount) -> bool {
    mount.is_writable_anonymous_volume() && !crate::mounts::has_driver(mount)
}

/// Where the files of a mount are: an absolute path of the node, or the name of a volume followed
/// by the path in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place(PathBuf);

impl Place {
    /// Returns the place that a mount shows.
    pub fn of(mount: &Mount) -> Self {
        let root = Path::new(node_path(mount).unwrap_or(&mount.source));
        Self(root.iter().chain(Path::new(subpath(mount).trim_start_matches('/'))).collect())
    }

    /// Returns whether one of two places contains the other.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.0.starts_with(&other.0) || other.0.starts_with(&self.0)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.display())
    }
}

/// Returns the writable mounts of a spec that hold data.
pub fn written_mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    mounts_of(spec).iter().filter(|mount| !mount.readonly && holds_data(mount))
}

/// Returns the places that the tasks of a spec write their data to.
pub fn written_places(spec: &ServiceSpec) -> Vec<Place> {
    written_mounts(spec).map(Place::of).collect()
}

/// Returns whether a spec writes to a place, or to a path above or below it.
pub fn writes(spec: &ServiceSpec, place: &Place) -> bool {
    written_mounts(spec).any(|mount| Place::of(mount).overlaps(place))
}

/// Returns whether two mounts show the same files.
pub fn is_same_data(left: &Mount, right: &Mount) -> bool {
    if node_path(left).is_some() && node_path(right).is_some() {
        return Place::of(left) == Place::of(right);
    }

    left.kind == right.kind && left.source == right.source && subpath(left) == subpath(right)
}

/// Returns the path of the node that a mount binds, directly or as a volume.
pub fn node_path(mount: &Mount) -> Option<&str> {
    if mount.kind == MountKind::Bind { Some(&mount.source) } else { mount.host_path() }
}

/// Returns the source that the compose file gives a mount, if that is inside the project.
pub(super) fn project_path(mount: &Mount) -> Option<PathBuf> {
    let root = Path::new(mount.volume_label(seed::DIRECTORY_LABEL)?.strip_prefix("./")?);
    match subpath(mount) {
        "" | seed::FILE => Some(root.to_owned()),
        inside => Some(root.join(inside)),
    }
}

pub(crate) fn subpath(mount: &Mount) -> &str {
    mount.volume.as_ref().map_or("", |volume| &volume.subpath)
}
