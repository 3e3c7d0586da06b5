//! Builds the mounts of specs.

use types::container::{Mount, MountKind};
use types::seed::DIRECTORY_LABEL;
use types::{ServiceSpec, image_volume};

/// Returns a mount at `/data`.
pub fn volume(name: &str, labels: &[(&str, &str)]) -> Mount {
    let mut mount = Mount { kind: MountKind::Volume, ..bind(name) };
    for &(key, value) in labels {
        mount.volume.get_or_insert_default().labels.insert(key.to_owned(), value.to_owned());
    }
    mount
}

/// Returns a mount of a host path at `/data`.
pub fn bind(path: &str) -> Mount {
    Mount { source: path.to_owned(), target: "/data".to_owned(), ..Mount::default() }
}

/// Returns a mount of a path within the project directory `root`.
pub fn project_volume(root: &str, subpath: &str) -> Mount {
    let mut mount = volume(&root.replace('/', "-"), &[(DIRECTORY_LABEL, &format!("./{root}"))]);
    mount.volume.get_or_insert_default().subpath = subpath.to_owned();
    mount
}

/// Adds the label that `compose up` gives every service.
pub fn from_compose(mut spec: ServiceSpec) -> ServiceSpec {
    let labels = &mut spec.task.container_mut().expect("the spec has a container").labels;
    labels.insert(image_volume::LABEL.to_owned(), true.to_string());
    spec
}
