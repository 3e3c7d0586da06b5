//! What backups, restores and moves do differently for a volume that is a path of the node.
//!
//! Such a path is exchanged with a spare like the directory of any volume. The spare must be on the
//! path's file system, so it is a host path too. A path that is a file travels as the only entry of
//! a directory.
//!
//! A *spare* is the temporary volume that receives restored or moved data. A *record* is the
//! engine's volume that stands for a host path.

mod layout;
mod live;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use executor::VolumeStorage;
use types::Labels;
use types::host_path::{self, is_derived_name};
use types::operation::Move;
use wire::swarm::v1::OperationOrder;

pub(crate) use self::layout::{FILE_ENTRY, existing, remove_spare};
use self::layout::{MountTable, resolve};
pub(crate) use self::live::backup_targets;
use crate::disk;
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::volumes::LocalVolumes;

/// The volumes of a node, together with what an order says about them.
#[derive(Clone, Copy)]
pub(crate) struct HostPaths<'a> {
    volumes: LocalVolumes<'a>,
    order: &'a OperationOrder,
    /// The file that lists the machine's mounts.
    mount_table: &'a Path,
}

impl Job {
    pub(crate) fn host_paths(&self) -> HostPaths<'_> {
        HostPaths {
            volumes: self.node.volumes(),
            order: &self.order,
            mount_table: Path::new("/proc/self/mounts"),
        }
    }
}

impl<'a> HostPaths<'a> {
    /// The driver options that services declare for a volume.
    fn definition(self, volume: &str) -> Option<&'a Labels> {
        let mut all = self.order.definitions.iter();
        all.find(|one| one.volume == volume).map(|one| &one.options)
    }

    fn declared_path(self, volume: &str) -> Option<&'a str> {
        host_path::device(self.definition(volume)?)
    }

    /// The real path that a volume has or would have on this node, if it is a host path.
    async fn path(self, volume: &str) -> Result<Option<PathBuf>> {
        match (self.volumes.storage(volume).await?, self.declared_path(volume)) {
            (Some(VolumeStorage::HostPath { path, .. }), _) => resolve(&path).map(Some),
            (None, Some(path)) => resolve(Path::new(path)).map(Some),
            _ => Ok(None),
        }
    }

    /// Records a declared host path that exists. A task that an earlier release started has none.
    pub(crate) async fn adopt(self, volume: &str) -> Result<()> {
        let exists = |path: &str| Path::new(path).exists();
        match self.definition(volume) {
            Some(options) if self.declared_path(volume).is_some_and(exists) => {
                self.volumes.create_with_options(volume, options).await
            }
            _ => Ok(()),
        }
    }

    /// The real paths of all host paths that this node has a record of.
    async fn recorded(self) -> Result<Vec<PathBuf>> {
        let all = self.volumes.list().await?.into_iter();
        let paths = all.filter_map(|volume| match volume.storage {
            VolumeStorage::HostPath { path, .. } => path.canonicalize().ok(),
            _ => None,
        });
        Ok(paths.collect())
    }

    /// The directory in which a backup makes its copy; `None` for an ordinary volume. It is on a
    /// host path's file system if possible, which has the size for it and may clone files.
    pub(crate) async fn staging_home(self, volume: &str) -> Result<Option<PathBuf>> {
        if volume.is_empty() {
            return Ok(None);
        }

        // A copy inside a replication group would take the volume's space, and be replicated.
        if let Some(replicated) = self.volumes.replicated(volume).await? {
            return Ok(Some(replicated.home));
        }
        let Some(VolumeStorage::HostPath { path, home }) = self.volumes.storage(volume).await?
        else {
            return Ok(None);
        };

        let path = resolve(&path)?;
        let mounts = MountTable::read(self.mount_table)?;
        if disk::is_same_device(&path, &home) || mounts.is_mount_point(&path) {
            return Ok(Some(home));
        }
        layout::work_directory(&path, &mounts).map(Some)
    }

    /// The directory in which a live backup finds `_data`, if there can be one. `source` is the
    /// volume's directory or file.
    pub(crate) async fn live_directory(
        self,
        volume: &str,
        source: &Path,
    ) -> Result<Option<PathBuf>> {
        match self.volumes.storage(volume).await? {
            Some(VolumeStorage::HostPath { .. }) if !source.is_dir() || disk::is_empty(source) => {
                Ok(None)
            }
            Some(VolumeStorage::HostPath { home, .. }) => live::link(&home, source).await.map(Some),
            _ => Ok(source.parent().map(Path::to_owned)),
        }
    }

    /// Checks that a restore can replace a volume. It may replace a part of a known host path, so
    /// that nested paths can be restored one after the other.
    pub(crate) async fn check_restore(self, volume: &str) -> Result<()> {
        let Some(path) = self.path(volume).await? else {
            let is_unknown = self.volumes.storage(volume).await?.is_none();
            return if is_unknown && is_derived_name(volume) {
                Err(undeclared(volume))
            } else {
                Ok(())
            };
        };
        let overlaps = |other: &PathBuf| other.starts_with(&path) || path.starts_with(other);
        let is_known = self.recorded().await?.iter().any(overlaps);
        layout::check_replaceable(&path, &MountTable::read(self.mount_table)?, is_known)
    }

    /// Checks that a move can put a volume on this node.
    pub(crate) async fn check_destination(self, volume: &str) -> Result<()> {
        let is_known = self.check_record(volume).await?;
        match self.path(volume).await? {
            Some(path) => {
                layout::check_replaceable(&path, &MountTable::read(self.mount_table)?, is_known)
            }
            None => Ok(()),
        }
    }

    /// Checks that a move takes along all data of a volume.
    pub(crate) async fn check_source(self, volume: &str) -> Result<()> {
        self.adopt(volume).await?;
        self.check_record(volume).await?;

        let Some(path) = self.path(volume).await? else {
            return Ok(());
        };
        MountTable::read(self.mount_table)?.check_none_below(&path)?;

        // The host paths below this one move with it, so none of them may lead elsewhere.
        let Some(declared) = self.declared_path(volume) else {
            return Ok(());
        };
        let paths = self
            .order
            .definitions
            .iter()
            .filter_map(|definition| host_path::device(&definition.options));
        for inner in paths.filter(|inner| host_path::contains(declared, inner)) {
            let real = resolve(Path::new(inner))?;
            if !real.starts_with(&path) {
                return Err(Error::new(format!(
                    "{inner} leads out of {declared} to {}",
                    real.display()
                ))
                .hint("mount the target of the symbolic link instead"));
            }
        }
        Ok(())
    }

    /// Checks that this node and the services agree on whether a volume is a host path, and which.
    /// Returns whether the node has the volume.
    async fn check_record(self, volume: &str) -> Result<bool> {
        let Some(storage) = self.volumes.storage(volume).await? else {
            return Ok(false);
        };
        let recorded = match &storage {
            VolumeStorage::HostPath { path, .. } => Some(path.as_path()),
            _ => None,
        };
        match self.declared_path(volume).map(Path::new) {
            declared if declared == recorded => Ok(true),
            None => Err(undeclared(volume)),
            Some(declared) => Err(Error::new(format!(
                "volume {volume:?} is not the host path {} on this node",
                declared.display()
            ))
            .hint("remove it from this node, or correct the service")),
        }
    }

    /// The volumes of a move whose files are sent. A host path inside another one travels with
    /// that, and a volume in memory is empty once its tasks have stopped.
    pub(crate) fn copied(self, moved: &Move) -> Vec<&str> {
        let all = moved.volumes();
        let is_inside = |name: &str, other: &str| {
            let paths = self.declared_path(name).zip(self.declared_path(other));
            paths.is_some_and(|(inner, outer)| {
                let is_same = host_path::contains(inner, outer);
                // Of two volumes with the same path, the one whose name sorts first is copied.
                host_path::contains(outer, inner) && (!is_same || other < name)
            })
        };
        let is_copied = |name: &&str| {
            !self.definition(name).is_some_and(host_path::is_in_memory)
                && !all.iter().any(|other| is_inside(name, other))
        };
        all.iter().copied().filter(is_copied).collect()
    }

    /// Records the volumes of a move that were not [copied](Self::copied) on their own.
    pub(crate) async fn record_others(self, moved: &Move) -> Result<()> {
        let copied = self.copied(moved);
        for name in moved.volumes().into_iter().filter(|n| !copied.contains(n)) {
            if let Some(options) = self.definition(name) {
                self.volumes.create_with_options(name, options).await?;
            }
        }
        Ok(())
    }

    /// Creates the empty volume `spare` where it can be exchanged with `volume`. Returns its
    /// directory.
    pub(crate) async fn create_spare(self, volume: &str, spare: &str) -> Result<PathBuf> {
        let Some(path) = self.path(volume).await? else {
            return self.volumes.create(spare).await;
        };
        let work = layout::work_directory(&path, &MountTable::read(self.mount_table)?)?;
        let dir = work.join(spare).join(disk::DATA);
        let device = dir.to_str().ok_or_else(|| Error::new("the host path is not valid UTF-8"))?;
        let options = host_path::driver_options(device);
        self.volumes.create_with_options(spare, &options).await?;
        disk::create_private(&dir).map(|()| dir)
    }

    /// Creates a volume unless it exists, and returns its directory or file.
    pub(crate) async fn create_destination(self, volume: &str) -> Result<PathBuf> {
        let Some(path) = self.path(volume).await? else {
            return self.volumes.create(volume).await;
        };
        if let Some(options) = self.definition(volume) {
            self.volumes.create_with_options(volume, options).await?;
        }
        layout::create_missing(&path).map(|()| path)
    }

    /// Turns the spare of a host path into a file if it has received one.
    pub(crate) async fn unwrap_file(self, volume: &str, spare: &Path) -> Result<()> {
        match self.path(volume).await? {
            Some(_) => layout::unwrap_file(spare).cannot_at("replace", spare),
            None => Ok(()),
        }
    }
}

fn undeclared(volume: &str) -> Error {
    Error::new(format!("volume {volume:?} is a host path that no service mounts"))
        .hint("deploy its project first, so that the cluster knows the path")
}
