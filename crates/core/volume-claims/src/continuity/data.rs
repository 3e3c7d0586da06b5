//! Tells which data a mount shows, whatever form a client has given the mount.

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

/// Returns whether two mounts show the same files.
pub fn is_same_data(left: &Mount, right: &Mount) -> bool {
    if let Some((left_path, right_path)) = node_path(left).zip(node_path(right)) {
        let left_parts = Path::new(left_path).iter().chain(Path::new(subpath(left)));
        let right_parts = Path::new(right_path).iter().chain(Path::new(subpath(right)));
        return left_parts.eq(right_parts);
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

pub(super) fn subpath(mount: &Mount) -> &str {
    mount.volume.as_ref().map_or("", |volume| &volume.subpath)
}
