//! Mounts of a container, and its secrets and configs as mounts.

use bollard::models::{
    HostConfig, Mount as EngineMount, MountBindOptions, MountBindOptionsPropagationEnum,
    MountTmpfsOptions, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use executor::ExecError;
use types::ContainerSpec;
use types::assignment::MUST_EXIST_LABEL;
use types::container::{BindOptions, Mount, MountKind, Propagation, TmpfsOptions, VolumeOptions};

use super::{map, some, text};
use crate::engine::ApiVersion;
use crate::secret_files::PlacedFile;
use crate::volumes::file::{API_SUBPATH, is_linked};

/// The first API version with forced recursive read-only mounts.
const API_READONLY_RECURSIVE: ApiVersion = ApiVersion(1, 44);

/// Adds the mounts of the spec and the task's files.
pub(super) fn add(
    host: &mut HostConfig,
    spec: &ContainerSpec,
    files: &[PlacedFile],
    api: ApiVersion,
    has_selinux: bool,
) -> Result<(), ExecError> {
    let mut mounts = Vec::new();
    for mount in spec.mounts.iter().filter(|mount| !is_linked(mount, api)) {
        let bind = mount.original_bind();
        let mount = bind.as_ref().unwrap_or(mount);
        check(mount, api)?;
        match mount.kind {
            // The structured form of these options needs a newer API; all engines accept the text
            // form.
            MountKind::Tmpfs if has_options(mount) => {
                let tmpfs = host.tmpfs.get_or_insert_default();
                tmpfs.insert(mount.target.clone(), tmpfs_text(mount));
            }
            MountKind::Bind if creates_source(mount) => {
                host.binds.get_or_insert_default().push(bind_text(mount));
            }
            _ => mounts.push(engine_mount(mount)),
        }
    }

    for file in files {
        // Prefer the structured form. An engine that cannot see the agent's files rejects it,
        // whereas for the text form it creates a directory in place of each file.
        if has_selinux && let Some(bind) = file_bind(file) {
            host.binds.get_or_insert_default().push(bind);
        } else {
            mounts.push(file_mount(file));
        }
    }

    host.mounts = some(mounts);
    Ok(())
}

fn check(mount: &Mount, api: ApiVersion) -> Result<(), ExecError> {
    let refuse = |why: &str| {
        let target = &mount.target;
        Err(ExecError::rejected(format!("the mount at {target:?} {why}")))
    };

    if !mount.target.starts_with('/') {
        return refuse("needs an absolute target");
    }
    if mount.kind == MountKind::Cluster {
        return refuse("is a cluster volume, which this node cannot attach");
    }
    if mount.kind == MountKind::Bind && !mount.source.starts_with('/') {
        return refuse("needs an absolute source");
    }

    let has_subpath = mount.volume.as_ref().is_some_and(|volume| !volume.subpath.is_empty());
    if has_subpath && api < API_SUBPATH {
        return refuse("names a path within its volume, which needs Docker 26 or newer");
    }

    let forces_readonly = mount.bind.as_ref().is_some_and(|bind| bind.readonly_force_recursive);
    if forces_readonly && api < API_READONLY_RECURSIVE {
        return refuse("forces read-only upon submounts, which needs Docker 25 or newer");
    }
    let has_submount_options = mount.bind.as_ref().is_some_and(|bind| {
        bind.nonrecursive || bind.readonly_nonrecursive || bind.readonly_force_recursive
    });
    if creates_source(mount) && has_submount_options {
        return refuse(
            "makes its source and says what becomes of submounts, which cannot be had together: \
             make the source beforehand",
        );
    }
    Ok(())
}

fn has_options(mount: &Mount) -> bool {
    mount.tmpfs.as_ref().is_some_and(|tmpfs| !tmpfs.options.is_empty())
}

fn creates_source(mount: &Mount) -> bool {
    mount.bind.as_ref().is_some_and(|bind| bind.create_mountpoint)
}

fn tmpfs_text(mount: &Mount) -> String {
    let mut parts = Vec::new();
    if let Some(tmpfs) = &mount.tmpfs {
        parts.push(tmpfs_option_list(&tmpfs.options));
        if tmpfs.size_bytes > 0 {
            parts.push(format!("size={}", tmpfs.size_bytes));
        }
        if tmpfs.mode != 0 {
            parts.push(format!("mode={:o}", tmpfs.mode));
        }
    }
    if mount.readonly {
        parts.push("ro".to_owned());
    }
    parts.join(",")
}

/// Converts the tmpfs options of a service spec to comma-separated text. The spec holds either JSON
/// lists (see moby's `convertMount`) or text that already has this form.
fn tmpfs_option_list(text: &str) -> String {
    let listed = serde_json::from_str::<Vec<Vec<String>>>(text);
    let joined = |list: Vec<Vec<String>>| {
        let options = list.iter().map(|words| words.join("="));
        options.collect::<Vec<_>>().join(",")
    };
    listed.map_or_else(|_| text.to_owned(), joined)
}

fn bind_text(mount: &Mount) -> String {
    let mode = if mount.readonly { "ro" } else { "rw" };
    let text = format!("{}:{}:{mode}", mount.source, mount.target);
    match mount.bind.as_ref().and_then(propagation) {
        Some(propagation) => format!("{text},{propagation}"),
        None => text,
    }
}

/// Converts a bind's propagation, and leaves the default to the engine. That is `rprivate`, except
/// for a source that contains the engine's own directory or lies inside it, where the engine
/// rejects `rprivate` and uses `rslave`.
fn propagation(bind: &BindOptions) -> Option<MountBindOptionsPropagationEnum> {
    match bind.propagation {
        Propagation::Rprivate => None,
        Propagation::Private => Some(MountBindOptionsPropagationEnum::PRIVATE),
        Propagation::Rshared => Some(MountBindOptionsPropagationEnum::RSHARED),
        Propagation::Shared => Some(MountBindOptionsPropagationEnum::SHARED),
        Propagation::Rslave => Some(MountBindOptionsPropagationEnum::RSLAVE),
        Propagation::Slave => Some(MountBindOptionsPropagationEnum::SLAVE),
    }
}

fn engine_mount(mount: &Mount) -> EngineMount {
    let typ = match mount.kind {
        MountKind::Bind => MountType::BIND,
        MountKind::Volume => MountType::VOLUME,
        MountKind::Tmpfs => MountType::TMPFS,
        MountKind::Npipe => MountType::NPIPE,
        MountKind::Cluster => MountType::CLUSTER,
    };
    EngineMount {
        target: Some(mount.target.clone()),
        source: text(&mount.source),
        typ: Some(typ),
        read_only: Some(mount.readonly),
        consistency: text(&mount.consistency),
        bind_options: mount.bind.as_ref().map(bind_options),
        volume_options: mount.volume.as_ref().map(volume_options),
        tmpfs_options: mount.tmpfs.as_ref().map(tmpfs_options),
        ..EngineMount::default()
    }
}

fn bind_options(bind: &BindOptions) -> MountBindOptions {
    MountBindOptions {
        propagation: propagation(bind),
        non_recursive: Some(bind.nonrecursive),
        read_only_non_recursive: bind.readonly_nonrecursive.then_some(true),
        read_only_force_recursive: bind.readonly_force_recursive.then_some(true),
        ..MountBindOptions::default()
    }
}

fn volume_options(volume: &VolumeOptions) -> MountVolumeOptions {
    let driver = volume.driver.as_ref().map(|driver| MountVolumeOptionsDriverConfig {
        name: text(&driver.name),
        options: Some(map(&driver.options)),
    });
    let mut labels = map(&volume.labels);
    labels.remove(MUST_EXIST_LABEL);
    MountVolumeOptions {
        no_copy: Some(volume.nocopy),
        labels: Some(labels),
        driver_config: driver,
        subpath: text(&volume.subpath),
    }
}

fn tmpfs_options(tmpfs: &TmpfsOptions) -> MountTmpfsOptions {
    MountTmpfsOptions {
        size_bytes: (tmpfs.size_bytes > 0).then_some(tmpfs.size_bytes),
        mode: (tmpfs.mode != 0).then_some(i64::from(tmpfs.mode)),
        options: None,
    }
}

/// Returns the text form of a file's mount, or `None` if a path cannot be expressed in it. Only
/// this form makes the engine relabel the file, which SELinux requires.
fn file_bind(file: &PlacedFile) -> Option<String> {
    let source = file.source.to_str()?;
    let target = &file.target;
    let is_plain = !source.contains(':') && !target.contains(':');
    is_plain.then(|| format!("{source}:{target}:ro,z"))
}

fn file_mount(file: &PlacedFile) -> EngineMount {
    EngineMount {
        target: Some(file.target.clone()),
        source: Some(file.source.display().to_string()),
        typ: Some(MountType::BIND),
        read_only: Some(true),
        ..EngineMount::default()
    }
}
