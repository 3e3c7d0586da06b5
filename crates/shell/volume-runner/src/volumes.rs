//! The executor's volumes, restricted to those whose files this process can access.

use std::path::PathBuf;

use executor::{ExecError, Executor, Volume, VolumeStorage, VolumeUser, Volumes};

use crate::disk::DATA;
use crate::error::Result;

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
            None => Self::Unsupported {
                executor: executor.name(),
            },
        }
    }

    /// Returns the directory of a volume, or `None` if the volume does not exist.
    pub(crate) async fn directory(self, name: &str) -> Result<Option<PathBuf>> {
        let volume = self.get()?.inspect(name).await.map_err(message)?;
        volume.map(accessible_directory).transpose()
    }

    /// Creates a volume unless it exists, and returns its directory.
    pub(crate) async fn create(self, name: &str) -> Result<PathBuf> {
        accessible_directory(self.get()?.create(name).await.map_err(message)?)
    }

    pub(crate) async fn remove(self, name: &str) -> Result<()> {
        self.get()?.remove(name).await.map_err(message)
    }

    pub(crate) async fn users(self, name: &str) -> Result<Vec<VolumeUser>> {
        self.get()?.users(name).await.map_err(message)
    }

    pub(crate) async fn pause(self, container: &str) -> Result<()> {
        self.get()?.pause(container).await.map_err(message)
    }

    pub(crate) async fn resume(self, container: &str) -> Result<()> {
        self.get()?.resume(container).await.map_err(message)
    }

    fn get(self) -> Result<&'a dyn Volumes> {
        match self {
            Self::Supported(volumes) => Ok(volumes),
            Self::Unsupported { executor } => Err(format!(
                "cannot use the Docker Engine: the {executor} executor has no Docker Engine"
            )),
        }
    }
}

fn message(error: ExecError) -> String {
    error.to_string()
}

fn accessible_directory(Volume { name, storage }: Volume) -> Result<PathBuf> {
    match storage {
        VolumeStorage::Local(path) if path.ends_with(DATA) && path.is_dir() => Ok(path),
        VolumeStorage::Local(path) => Err(format!(
            "cannot access {}\nhint: swarmd must run as root on the machine of its Docker Engine",
            path.display()
        )),
        VolumeStorage::External => Err(format!(
            "volume {name:?} belongs to a plugin or has driver options\nhint: back up such a \
             volume where it is stored"
        )),
    }
}
