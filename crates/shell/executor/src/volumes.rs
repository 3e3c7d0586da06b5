//! The volumes of a node and the containers that use them, independent of the container runtime.

use std::path::{Path, PathBuf};

use types::{Labels, TaskId};

use crate::BoxFuture;
use crate::error::ExecError;

/// The operations that volume pinning, backups, restores and moves need.
///
/// They cover all volumes and containers of the node, not only those of tasks. Callers overwrite
/// and delete data based on the results, so a failure must be an error, never `None` or an empty
/// list. Every call has a timeout, and may still have taken effect after an error.
pub trait Volumes: Send + Sync {
    /// Lists the named volumes, in any order. Anonymous volumes are omitted.
    fn list(&self) -> BoxFuture<'_, Result<Vec<Volume>, ExecError>>;

    /// Returns the sorted future names of the anonymous volumes in which the last container of a
    /// slot has written data. See [`types::image_volume`].
    fn unnamed_image_volumes(&self) -> BoxFuture<'_, Result<Vec<String>, ExecError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns whether the node has a file, or a directory with entries, at a host path. An
    /// executor that can tell lists [`types::Capability::PathReports`], and answers within seconds.
    fn has_files<'a>(&'a self, _path: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Completes when a task has created a volume that the managers should learn of at once.
    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns a volume, or `None` if it does not exist.
    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, ExecError>>;

    /// Creates an empty local volume. An existing volume is returned unchanged, and may be
    /// [external](VolumeStorage::External).
    fn create<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Volume, ExecError>>;

    /// Like [`Self::create`], with options for the local driver. A host path is only recorded, and
    /// not created.
    fn create_with_options<'a>(
        &'a self,
        name: &'a str,
        _options: &'a Labels,
    ) -> BoxFuture<'a, Result<Volume, ExecError>> {
        let why = format!("this executor cannot give options to volume {name:?}");
        Box::pin(std::future::ready(Err(ExecError::rejected(why))))
    }

    /// Deletes a volume with its data, but never the data of a host path. Succeeds if it does not
    /// exist, and fails if a container refers to it.
    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Lists the containers that have a volume mounted: those that are running, paused or
    /// restarting. For a host path, that includes containers that bind it.
    fn users<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<VolumeUser>, ExecError>>;

    /// Freezes all processes of the container with this [`VolumeUser::id`]. Succeeds if the
    /// container does not exist, and fails if it is stopped or already paused.
    fn pause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Resumes a paused container. Succeeds if it is not paused or does not exist.
    fn resume<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>>;
}

/// A volume on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// The name that mounts refer to.
    pub name: String,
    /// The location of the data.
    pub storage: VolumeStorage,
}

/// The location of a volume's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeStorage {
    /// A directory on the node's disk. Backups, restores and moves rely on this layout:
    ///
    /// - The directory is named `_data`, and its parent belongs to this volume alone, so temporary
    ///   files can be put next to it.
    /// - All local volumes are on one file system, and a directory is mounted by its path at each
    ///   start of a container, so the directories of two unused volumes can be exchanged.
    Local(PathBuf),
    /// A directory or a file anywhere on the node. Its parent directory is not ours.
    HostPath {
        /// The path as it was declared. It may be missing, or lead through symbolic links.
        path: PathBuf,
        /// See [`Self::home`].
        home: PathBuf,
    },
    /// A tmpfs, which is emptied when its last container stops.
    Memory,
    /// Storage that a plugin or other driver options provide, such as an NFS share.
    External,
}

impl VolumeStorage {
    /// A directory that belongs to this volume alone and that no container sees, for the node's own
    /// records about it.
    pub fn home(&self) -> Option<&Path> {
        match self {
            Self::Local(data) => data.parent(),
            Self::HostPath { home, .. } => Some(home),
            Self::Memory | Self::External => None,
        }
    }
}

/// A container that has a volume mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUser {
    /// The container's ID. Journals store it, so it must stay valid when the daemon restarts.
    pub id: String,
    /// The container's task; `None` for a standalone container.
    pub task: Option<TaskId>,
    /// The name of the task's service.
    pub service_name: Option<String>,
    /// Whether the container is running, as opposed to paused or waiting to restart.
    pub is_running: bool,
    /// Whether at least one of its mounts of the volume is writable.
    pub can_write: bool,
    /// The anonymous volumes that cover parts of those mounts, unless the container has declared
    /// that it needs none of their data.
    pub inner_volumes: Vec<InnerVolume>,
}

/// An anonymous volume inside the mount of another volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InnerVolume {
    /// Its path in the container.
    pub target: String,
    /// Its directory on the node.
    pub directory: PathBuf,
}
