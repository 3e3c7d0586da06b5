//! Mounts a volume that stands for a single file on engines before Docker 26, which cannot mount a
//! path within a volume.
//!
//! The container binds a hard link to the file. A bind of the file's own path would follow a
//! symbolic link that another container may put there.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bollard::models::{Mount as EngineMount, MountType, MountVolumeOptions};
use executor::ExecError;
use types::TaskId;
use types::container::{Mount, MountKind};
use types::seed::FILE;

use crate::engine::{ApiVersion, Engine};

/// The first API version with volume subpaths.
pub(crate) const API_SUBPATH: ApiVersion = ApiVersion(1, 45);

/// The name of the link, next to the volume's directory.
const LINK: &str = "swarmd-file";

/// Where the container also mounts the volume itself, so that the engine knows that it is in use.
const HOLDER_DIR: &str = "/.swarm-volumes";

/// Whether this module mounts a volume in place of the engine.
pub(crate) fn is_linked(mount: &Mount, api: ApiVersion) -> bool {
    let is_file = mount.volume.as_ref().is_some_and(|v| v.subpath == FILE);
    api < API_SUBPATH && mount.kind == MountKind::Volume && is_file
}

/// Returns the engine's mounts for those of `declared` that are [linked](is_linked).
///
/// # Errors
/// If a volume lacks its file.
pub(crate) async fn mounts(
    engine: &Engine,
    task: TaskId,
    declared: &[Mount],
) -> Result<Vec<EngineMount>, ExecError> {
    let mut mounts = Vec::new();
    let linked = declared.iter().filter(|mount| is_linked(mount, engine.api()));
    for (index, mount) in linked.enumerate() {
        let name = &mount.source;
        let found = engine
            .docker()
            .inspect_volume(name)
            .await
            .map_err(|error| engine.operation_error("cannot inspect the volume", &error))?;

        // A hard link cannot lead out of a replication group.
        let data = match super::gate::replicated(engine, &found) {
            Some(volume) => volume.group_data(),
            None => found.mountpoint.into(),
        };
        let linked = tokio::task::spawn_blocking(move || link(&data, task)).await;
        let link = linked.map_err(io::Error::other).flatten().map_err(|why| {
            ExecError::rejected(format!("cannot mount the file of volume {name:?}: {why}"))
        })?;

        mounts.push(EngineMount {
            typ: Some(MountType::BIND),
            source: Some(link.display().to_string()),
            target: Some(mount.target.clone()),
            read_only: Some(mount.readonly),
            ..EngineMount::default()
        });
        mounts.push(EngineMount {
            typ: Some(MountType::VOLUME),
            source: Some(name.clone()),
            target: Some(format!("{HOLDER_DIR}/{index}")),
            read_only: Some(mount.readonly),
            volume_options: Some(MountVolumeOptions {
                no_copy: Some(true),
                ..MountVolumeOptions::default()
            }),
            ..EngineMount::default()
        });
    }
    Ok(mounts)
}

/// Links the file again, because a restore may have replaced it, and returns the link.
fn link(data: &Path, task: TaskId) -> io::Result<PathBuf> {
    let new = data.with_file_name(format!("{LINK}-{task}"));
    let _left_by_a_crash = fs::remove_file(&new);
    // This does not follow a symbolic link, and no container can change what it has linked.
    fs::hard_link(data.join(FILE), &new)?;
    let link = data.with_file_name(LINK);
    let renamed = if fs::symlink_metadata(&new)?.is_file() {
        fs::rename(&new, &link)
    } else {
        Err(io::Error::other("it is not a regular file"))
    };
    // A rename onto another link of the same file leaves both.
    let _already_renamed = fs::remove_file(&new);
    renamed.map(|()| link)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_the_current_file_and_never_a_symbolic_link() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("_data");
        fs::create_dir(&data).unwrap();
        for text in ["first", "restored"] {
            fs::write(data.join(FILE), text).unwrap();
            link(&data, TaskId::MIN).unwrap();
            let again = link(&data, TaskId::MAX).unwrap();
            assert_eq!(fs::read_to_string(again).unwrap(), text);
            fs::remove_file(data.join(FILE)).unwrap();
        }
        fs::write(data.join("other"), "other").unwrap();
        std::os::unix::fs::symlink(data.join("other"), data.join(FILE)).unwrap();
        let refused = link(&data, TaskId::MIN).unwrap_err();
        assert_eq!(refused.to_string(), "it is not a regular file");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
    }
}
