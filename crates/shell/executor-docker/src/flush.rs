//! Makes durable what the engine has written for us.
//!
//! The engine syncs neither the files that it copies into a container or a new volume, nor the
//! layers that the containerd image store unpacks. After a power cut, they exist and are empty.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::task::spawn_blocking;

use crate::disk::containerd_root;
use crate::engine::Engine;

/// How long a task waits for a sync, which also writes the data of other programs on that disk. The
/// sync then continues beside the task.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(20);

/// Syncs the disks that hold the engine's images.
pub(crate) async fn images(engine: &Engine) -> io::Result<()> {
    sync_disks(engine_directories(engine).await?).await
}

/// Syncs the disks that hold a container's own files and its writable mounts. Does nothing if the
/// engine is on another machine.
pub(crate) async fn container(engine: &Engine, container: &str) -> io::Result<()> {
    if !engine.address.is_local() {
        return Ok(());
    }

    let docker = engine.docker();
    let inspected = docker.inspect_container(container, None).await.map_err(io::Error::other)?;
    let mut paths = engine_directories(engine).await?;
    for mount in inspected.mounts.into_iter().flatten().filter(|mount| mount.rw == Some(true)) {
        paths.extend(mount.source.map(PathBuf::from));

        // A volume for a host path is mounted at its source only while the container runs.
        if let Some(name) = mount.name {
            let volume = docker.inspect_volume(&name).await.map_err(io::Error::other)?;
            paths.extend(volume.options.get("device").map(PathBuf::from));
        }
    }
    sync_disks(paths).await
}

async fn engine_directories(engine: &Engine) -> io::Result<Vec<PathBuf>> {
    let info = engine.docker().info().await.map_err(io::Error::other)?;
    let mut directories = Vec::from_iter(containerd_root(&info).await);
    directories.extend(info.docker_root_dir.map(PathBuf::from));
    Ok(directories)
}

/// Syncs the file system of each path once.
pub(crate) async fn sync_disks(paths: Vec<PathBuf>) -> io::Result<()> {
    let sync = move || -> io::Result<()> {
        let mut devices = BTreeSet::new();
        for file in paths.iter().filter_map(|path| open(path)) {
            if devices.insert(file.metadata()?.dev()) {
                rustix::fs::syncfs(file)?;
            }
        }
        Ok(())
    };
    spawn_blocking(sync).await?
}

/// Opens a directory or a regular file. A daemon without root may be unable to, and opening a pipe
/// or a device could block.
fn open(path: &Path) -> Option<File> {
    if path.is_absolute() && (path.is_dir() || path.is_file()) {
        File::open(path).ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::stat::Mode;

    use super::*;

    #[tokio::test]
    async fn a_pipe_and_a_missing_path_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
        assert!(open(&pipe).is_none());
        assert!(open(dir.path()).is_some());

        sync_disks(vec![pipe, dir.path().join("missing"), dir.path().to_owned()]).await.unwrap();
    }
}
