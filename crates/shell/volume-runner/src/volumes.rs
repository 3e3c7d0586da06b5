//! The executor's volumes, restricted to those whose files this process can access.

use std::path::{Path, PathBuf};

use executor::{ExecError, Executor, Volume, VolumeStorage, VolumeUser, Volumes};
use types::Labels;
use volume_replica::ReplicatedVolume;

use crate::disk::DATA;
use crate::error::{Context, Error, Result};
use crate::host_path;

/// Wraps [`Volumes`] to return directories and error messages.
#[derive(Clone, Copy)]
pub(crate) enum LocalVolumes<'a> {
    Supported(&'a dyn Volumes),
    /// Every call fails. Such a node can still back up the cluster state.
    Unsupported {
        executor: &'static str,
    },
}

impl<'a> LocalVolumes<'a> {
    pub(crate) fn of(executor: &'a dyn Executor) -> Self {
        match executor.volumes() {
            Some(volumes) => Self::Supported(volumes),
            None => Self::Unsupported { executor: executor.name() },
        }
    }

    pub(crate) async fn list(self) -> Result<Vec<Volume>> {
        self.get()?.list().await.map_err(from_executor)
    }

    pub(crate) async fn storage(self, name: &str) -> Result<Option<VolumeStorage>> {
        let volume = self.get()?.inspect(name).await.map_err(from_executor)?;
        Ok(volume.map(|volume| volume.storage))
    }

    /// Returns the place of a volume in a replication group, if it is replicated.
    pub(crate) async fn replicated(self, name: &str) -> Result<Option<ReplicatedVolume>> {
        match self.storage(name).await? {
            Some(VolumeStorage::Local(data)) => replicated(&data),
            _ => Ok(None),
        }
    }

    /// Returns the directory of a volume, or `None` if the volume does not exist. A host path may
    /// be a file instead.
    pub(crate) async fn directory(self, name: &str) -> Result<Option<PathBuf>> {
        match self.storage(name).await? {
            Some(VolumeStorage::HostPath { path, home }) if home.is_dir() => {
                host_path::existing(&path)
            }
            other => other.map(|s| accessible_directory(name, s)).transpose(),
        }
    }

    /// Creates a volume unless it exists, and returns its directory.
    pub(crate) async fn create(self, name: &str) -> Result<PathBuf> {
        let volume = self.get()?.create(name).await.map_err(from_executor)?;
        accessible_directory(name, volume.storage)
    }

    /// Creates a volume with driver options unless it exists. Fails if it is a host path that this
    /// process would not find where the engine does.
    pub(crate) async fn create_with_options(self, name: &str, options: &Labels) -> Result<()> {
        let created = self.get()?.create_with_options(name, options).await;
        match created.map_err(from_executor)?.storage.home() {
            Some(home) if !home.is_dir() => Err(inaccessible(home)),
            _ => Ok(()),
        }
    }

    pub(crate) async fn remove(self, name: &str) -> Result<()> {
        if let Some(VolumeStorage::HostPath { path, .. }) = self.storage(name).await? {
            host_path::remove_spare(&path).await?;
        }
        self.get()?.remove(name).await.map_err(from_executor)
    }

    /// Deletes a volume, and keeps the kind of the executor's error.
    pub(crate) async fn try_remove(self, name: &str) -> Result<std::result::Result<(), ExecError>> {
        Ok(self.get()?.remove(name).await)
    }

    pub(crate) async fn users(self, name: &str) -> Result<Vec<VolumeUser>> {
        self.get()?.users(name).await.map_err(from_executor)
    }

    pub(crate) async fn pause(self, container: &str) -> Result<()> {
        self.get()?.pause(container).await.map_err(from_executor)
    }

    pub(crate) async fn resume(self, container: &str) -> Result<()> {
        self.get()?.resume(container).await.map_err(from_executor)
    }

    fn get(self) -> Result<&'a dyn Volumes> {
        match self {
            Self::Supported(volumes) => Ok(volumes),
            Self::Unsupported { executor } => Err(Error::new(format!(
                "cannot use the Docker Engine: the {executor} executor has no Docker Engine"
            ))),
        }
    }
}

fn from_executor(error: ExecError) -> Error {
    Error::new(error.to_string())
}

fn inaccessible(path: &Path) -> Error {
    Error::new(format!("cannot access {}", path.display()))
        .hint("swarmd must run as root on the machine of its Docker Engine")
}

fn replicated(data: &Path) -> Result<Option<ReplicatedVolume>> {
    let home = data.parent().unwrap_or(data);
    ReplicatedVolume::at(home).cannot_at("read", home)
}

/// The directory of a replicated volume is the one in its replication group. That disappears when
/// the replication group is unmounted, whereas the engine's directory would look like an empty
/// volume.
fn local_directory(name: &str, data: PathBuf) -> Result<PathBuf> {
    match replicated(&data)? {
        None => Ok(data),
        Some(volume) if volume.is_bound() => Ok(volume.group_data()),
        Some(_) => {
            Err(Error::new(format!("replicated volume {name:?} is not mounted on this node"))
                .hint("try again when its tasks run"))
        }
    }
}

fn accessible_directory(name: &str, storage: VolumeStorage) -> Result<PathBuf> {
    match storage {
        VolumeStorage::Local(path) if path.ends_with(DATA) && path.is_dir() => {
            local_directory(name, path)
        }
        VolumeStorage::Local(path) | VolumeStorage::HostPath { path, .. } => {
            Err(inaccessible(&path))
        }
        VolumeStorage::Memory => {
            Err(Error::new(format!("volume {name:?} is a tmpfs, which keeps no data"))
                .hint("use an ordinary volume"))
        }
        VolumeStorage::External => {
            Err(Error::new(format!("volume {name:?} belongs to a plugin or has driver options"))
                .hint("back up such a volume where it is stored"))
        }
    }
}
