//! The undo journal of an operation, stored in the state directory.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomic_write_file::AtomicWriteFile;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use types::OperationId;

use crate::disk;
use crate::error::{Context, Error, Result};
use crate::volumes::LocalVolumes;

const LOCK_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The changes of an operation that may have to be undone. Each field is stored before the change
/// that it describes is made.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UndoRecord {
    /// Containers that may be paused.
    pub(crate) paused: Vec<String>,
    /// A directory of temporary files.
    pub(crate) staging: Option<PathBuf>,
    /// The volume that a restore fills. After the swap it holds the previous data.
    pub(crate) spare: Option<String>,
    /// The inode of the restored directory, once that is complete.
    pub(crate) restored: Option<u64>,
    /// The directory that the restored one is exchanged with.
    pub(crate) destination: Option<PathBuf>,
    /// The destination's volume, if the restore has created it.
    pub(crate) created: Option<String>,
    /// The directory in the replication group of a replicated volume to which the restored data is
    /// copied. After the swap it holds the previous data, of which the spare volume has a copy.
    #[serde(rename = "mirror_staging", skip_serializing_if = "Option::is_none")]
    pub(crate) group_staging: Option<PathBuf>,
    /// The inode of the restored directory in the replication group, once that is complete.
    #[serde(rename = "mirror_restored", skip_serializing_if = "Option::is_none")]
    pub(crate) group_restored: Option<u64>,
    /// The volumes that a move brings to this node.
    pub(crate) incoming: Vec<IncomingVolume>,
}

/// One volume of a move, on the destination.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IncomingVolume {
    pub(crate) volume: String,
    /// Whether the node had no volume of that name.
    pub(crate) is_new: bool,
    /// The volume that is filled. After the exchange it holds what the node had before.
    pub(crate) spare: String,
    /// The inode of the directory that is filled.
    pub(crate) inode: Option<u64>,
}

impl IncomingVolume {
    /// Whether a directory is the one that rsync writes to.
    pub(crate) fn is_received(&self, dir: &Path) -> bool {
        self.inode.is_some() && disk::inode(dir) == self.inode
    }

    /// Removes a partial copy. A copy that has already been exchanged with the volume's directory
    /// is kept, because the move may have been committed.
    async fn clean_up(&self, volumes: LocalVolumes<'_>) -> Result<()> {
        let Some(spare) = volumes.directory(&self.spare).await? else {
            return Ok(());
        };
        let is_partial = self.is_received(&spare);
        let created = volumes.directory(&self.volume).await.ok().flatten();
        if is_partial && self.is_new && created.is_some_and(|dir| disk::is_empty(&dir)) {
            let _unless_it_is_in_use = volumes.remove(&self.volume).await;
        }
        if is_partial || disk::is_empty(&spare) {
            volumes.remove(&self.spare).await?;
        }
        Ok(())
    }
}

/// The journal of one operation.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(crate) record: UndoRecord,
    path: PathBuf,
    /// The lock file, which every restic process inherits. If restic outlives the daemon, the lock
    /// keeps the next daemon from deleting the files that restic is reading, which would result in
    /// an incomplete snapshot.
    lock: File,
}

impl Journal {
    /// The operations that have a journal in a directory.
    pub(crate) fn all(dir: &Path) -> Vec<OperationId> {
        let entries = dir.read_dir().into_iter().flatten().flatten();
        let id = |entry: fs::DirEntry| {
            let name = entry.file_name();
            name.to_str()?.strip_suffix(".lock")?.parse().ok()
        };
        entries.filter_map(id).collect()
    }

    /// Opens or creates a journal.
    pub(crate) fn open(dir: &Path, id: OperationId) -> Result<Self> {
        disk::create_private(dir)?;
        let path = dir.join(format!("{id}.json"));
        let lock = path.with_extension("lock");
        let mut options = File::options();
        let opened = options.read(true).append(true).create(true).open(&lock);
        let record = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => UndoRecord::default(),
            read => {
                serde_json::from_slice(&read.cannot_at("read", &path)?).cannot_at("read", &path)?
            }
        };
        let lock = opened.cannot_at("create", &lock)?;
        Ok(Self { record, path, lock })
    }

    /// Waits until no process of an earlier daemon works on the operation.
    pub(crate) async fn lock(&self, cancel: &CancellationToken) -> Result<()> {
        loop {
            match self.lock.try_lock() {
                Err(TryLockError::WouldBlock) if cancel.is_cancelled() => {
                    return Err(Error::canceled());
                }
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY_DELAY).await,
                locked => return locked.cannot_at("lock", &self.path),
            }
        }
    }

    /// Duplicates the lock's file descriptor for a child process.
    pub(crate) fn share_lock(&self) -> Result<File> {
        self.lock.try_clone().cannot_at("lock", &self.path)
    }

    /// Updates the record and syncs it to disk.
    pub(crate) async fn update(&mut self, change: impl FnOnce(&mut UndoRecord)) -> Result<()> {
        change(&mut self.record);
        let bytes = serde_json::to_vec(&self.record).cannot_at("write", &self.path)?;

        let path = self.path.clone();
        tokio::task::spawn_blocking(move || replace(&path, &bytes))
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .cannot_at("write", &self.path)
    }

    /// Creates an empty directory of temporary files.
    pub(crate) async fn stage(&mut self, dir: PathBuf) -> Result<PathBuf> {
        self.update(|record| record.staging = Some(dir.clone())).await?;
        disk::remove(&dir).await?;
        disk::create_private(&dir).map(|()| dir)
    }

    /// Resumes the containers that the operation has paused.
    pub(crate) async fn resume(&mut self, volumes: LocalVolumes<'_>) -> Result<()> {
        if self.record.paused.is_empty() {
            return Ok(());
        }
        let mut resumed = Ok(());
        for container in &self.record.paused {
            resumed = resumed.and(volumes.resume(container).await);
        }
        resumed.cannot("resume a container")?;
        self.update(|record| record.paused.clear()).await
    }

    /// Cleans up after the operation. The only volumes that it removes are empty ones, and copies
    /// that were never put to use.
    pub(crate) async fn clean_up(&mut self, volumes: LocalVolumes<'_>) -> Result<()> {
        self.resume(volumes).await?;

        if let Some(staging) = &self.record.staging {
            disk::remove(staging).await?;
        }
        if let Some(staging) = &self.record.group_staging {
            volume_replica::Programs::default().remove(staging).await.map_err(Error::new)?;
        }
        for incoming in &self.record.incoming {
            incoming.clean_up(volumes).await?;
        }

        // After the swap, a volume that the operation has created is in use, even if it is empty.
        let created = if self.is_swapped() { None } else { self.record.created.as_ref() };
        for name in created.into_iter().chain(&self.record.spare) {
            let Some(dir) = volumes.directory(name).await? else {
                continue;
            };
            let is_unused = self.record.spare.as_ref() == Some(name) && self.is_restored(&dir);
            if is_unused || disk::is_empty(&dir) {
                volumes.remove(name).await?;
            }
        }
        Ok(())
    }

    /// Whether a directory is the complete, restored one.
    pub(crate) fn is_restored(&self, dir: &Path) -> bool {
        self.record.restored.is_some() && disk::inode(dir) == self.record.restored
    }

    /// Whether the restored directory has become the volume's.
    pub(crate) fn is_swapped(&self) -> bool {
        let destination = self.record.destination.as_deref();
        destination.is_some_and(|dir| self.is_restored(dir))
    }

    /// Deletes the journal.
    pub(crate) fn remove(self) {
        for extension in ["json", "new", "lock"] {
            let _retried_later = fs::remove_file(self.path.with_extension(extension));
        }
    }
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = AtomicWriteFile::open(path)?;
    file.write_all(bytes)?;
    file.commit()
}

#[cfg(test)]
mod tests;
