//! Snapshot files: written under a temporary name, checked by chunk and as a whole, made visible by
//! a rename.
//!
//! A file is named after the last entry it contains, `snapshot-<term>-<index>` in hexadecimal, so
//! that names sort by age. A damaged file is renamed and reported, never deleted and never read.
//!
//! The payload is opaque to this module.

mod blocks;
mod format;
mod meta;
mod receive;
mod reseal;
mod write;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::SnapshotMeta;

use crate::disk;
use crate::keys::Keys;
use blocks::Source;
use format::{Trailer, read_trailer};

pub use format::SnapshotPayload;
pub use receive::SnapshotReceiver;
pub use write::SnapshotWriter;

/// Why a snapshot could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// An I/O error occurred.
    #[error("cannot {action} snapshot {}: {source}", path.display())]
    Io {
        /// `read`, `write`, `list`, …
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The disk is full. Nothing was changed, so retry once space is freed.
    #[error(
        "cannot write snapshot {}: the disk is full; free {}",
        path.display(), space(*missing_bytes)
    )]
    Full {
        /// The file.
        path: PathBuf,
        /// How much more has to be free; 0 if that is not known.
        missing_bytes: u64,
    },
    /// The content fails its checks.
    #[error("snapshot {} is damaged: {detail}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Which check failed.
        detail: String,
    },
    /// The snapshot's key is not available.
    #[error("snapshot {} is encrypted with a key that is missing", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// Received bytes would leave a gap or exceed the file's length.
    #[error("cannot accept snapshot bytes at offset {offset}: the next expected is {expected}")]
    WrongOffset {
        /// Where the sender wants to write.
        offset: u64,
        /// Where the receiver is.
        expected: u64,
    },
}

/// Identifies a snapshot file. Two files with the same ID have the same plaintext.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// Term of the last contained entry.
    pub term: u64,
    /// Index of the last contained entry.
    pub index: u64,
    /// The length of the file's plaintext, in bytes.
    pub file_bytes: u64,
    /// CRC-32C of the payload.
    pub checksum: u32,
}

/// A snapshot file with a valid trailer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Identity of the file.
    pub id: SnapshotId,
    /// Its raft metadata.
    pub meta: SnapshotMeta,
    /// Where it is.
    pub path: PathBuf,
}

/// A file that failed its checks and was kept under another name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedSnapshot {
    /// Where it is now.
    pub kept: PathBuf,
    /// Which check failed.
    pub detail: String,
}

/// The directory of snapshot files. Clones are cheap and may be used from several threads, because
/// the content of a finished file never changes.
#[derive(Debug, Clone)]
pub struct SnapshotStore {
    dir: Arc<Path>,
    keys: Keys,
    reserve_bytes: u64,
    /// Returns the free disk space. Tests replace it.
    available: fn(&Path) -> io::Result<u64>,
}

/// An open snapshot file, to be sent by offset. It stays readable when the file is pruned.
#[derive(Debug)]
pub struct SnapshotFile {
    source: Source,
    id: SnapshotId,
}

const PREFIX: &str = "snapshot-";
const TEMPORARY_PREFIX: &str = ".writing-";
const PARTIAL_PREFIX: &str = ".partial-";

// === impl SnapshotError ===

impl SnapshotError {
    /// Converts an I/O error, recognizing a full disk and damaged data.
    pub fn from_io(action: &'static str, path: &Path, source: io::Error) -> Self {
        io_error(action, path, source)
    }
}

// === impl SnapshotStore ===

impl SnapshotStore {
    /// Opens or creates the directory. Removes the temporary files of unfinished local snapshots,
    /// but keeps partial transfers so that they can resume.
    pub fn open(dir: &Path) -> Result<Self, SnapshotError> {
        let failed = |source| io_error("list", dir, source);
        fs::create_dir_all(dir).map_err(failed)?;
        disk::sync_dir(disk::parent(dir)).map_err(failed)?;
        for name in file_names(dir).map_err(failed)? {
            if name.starts_with(TEMPORARY_PREFIX) {
                fs::remove_file(dir.join(name)).map_err(failed)?;
            }
        }
        Ok(Self {
            dir: dir.into(),
            keys: Keys::default(),
            reserve_bytes: 0,
            available: disk::available_bytes,
        })
    }

    /// Sets the disk space that a received snapshot must leave free. A local snapshot lets the log
    /// shrink, so it may use half of that.
    pub fn with_reserve(self, reserve_bytes: u64) -> Self {
        Self { reserve_bytes, ..self }
    }

    /// Sets the keys that encrypt and decrypt the files.
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Starts a snapshot if there is space for one of the last one's size, pruning all but the
    /// newest if necessary. It becomes visible when [`SnapshotWriter::finish`] returns.
    pub fn create(&self, meta: SnapshotMeta) -> Result<SnapshotWriter, SnapshotError> {
        let last_bytes = self.list()?.last().map_or(0, |info| info.id.file_bytes);
        if self.missing_for_local(last_bytes) > 0 {
            // Older files are needed only if the newest is damaged.
            self.prune(meta.index, 1)?;
        }
        match self.missing_for_local(last_bytes) {
            0 => SnapshotWriter::create(self.clone(), meta),
            missing_bytes => Err(SnapshotError::Full {
                path: self.dir.join(file_name(meta.term, meta.index)),
                missing_bytes,
            }),
        }
    }

    /// Starts or resumes receiving a snapshot; see [`SnapshotReceiver::offset`]. If the rest does
    /// not fit on the disk, the partial file is removed.
    pub fn receive(&self, id: SnapshotId) -> Result<SnapshotReceiver, SnapshotError> {
        SnapshotReceiver::open(self, id)
    }

    /// Returns the shortfall of disk space for `bytes` of a local snapshot.
    fn missing_for_local(&self, bytes: u64) -> u64 {
        self.missing_bytes(bytes, self.reserve_bytes / 2)
    }

    /// Returns the shortfall of disk space for writing `bytes` and keeping `keep_bytes` free.
    fn missing_bytes(&self, bytes: u64, keep_bytes: u64) -> u64 {
        // If the free space is unknown, let the write report a full disk.
        let free = (self.available)(&self.dir).unwrap_or(u64::MAX);
        bytes.saturating_add(keep_bytes).saturating_sub(free)
    }

    /// Every file with a readable trailer, oldest first. The payload is not checked.
    pub fn list(&self) -> Result<Vec<SnapshotInfo>, SnapshotError> {
        let mut found = Vec::new();
        for path in self.paths()? {
            if let Ok(info) = self.inspect(&path) {
                found.push(info);
            }
        }
        Ok(found)
    }

    /// Returns the newest snapshot up to `index_max` that passes full verification, and the damaged
    /// files that were found and renamed during the search.
    pub fn newest_valid(
        &self,
        index_max: u64,
    ) -> Result<(Option<SnapshotInfo>, Vec<DamagedSnapshot>), SnapshotError> {
        let mut damaged = Vec::new();
        let mut newest = None;
        for path in self.paths()?.into_iter().rev() {
            if named(&path).is_none_or(|(_, index)| index > index_max) {
                continue;
            }
            match self.verified(&path) {
                Ok(info) => {
                    newest = Some(info);
                    break;
                }
                Err(SnapshotError::Damaged { detail, .. }) => {
                    let kept = disk::unused_name(&path, "damaged");
                    fs::rename(&path, &kept)
                        .map_err(|error| io_error("set aside", &path, error))?;
                    damaged.push(DamagedSnapshot { kept, detail });
                }
                Err(error) => return Err(error),
            }
        }

        if !damaged.is_empty() {
            disk::sync_dir(&self.dir).map_err(|error| io_error("set aside", &self.dir, error))?;
        }
        Ok((newest, damaged))
    }

    /// The payload, checked while it is read: damage is an error of kind `InvalidData`.
    pub fn payload(&self, info: &SnapshotInfo) -> Result<SnapshotPayload, SnapshotError> {
        SnapshotPayload::open(&info.path, Source::open(&info.path, &self.keys)?)
    }

    /// Opens a file for sending.
    pub fn file(&self, info: &SnapshotInfo) -> Result<SnapshotFile, SnapshotError> {
        let source = Source::open(&info.path, &self.keys)?;
        Ok(SnapshotFile { source, id: info.id })
    }

    /// Removes all but the newest `keep` valid snapshots (at least one) up to `index_max`, and
    /// outdated partial transfers. Snapshots after `index_max` are neither counted nor removed,
    /// because they were received and raft may not have accepted them yet.
    pub fn prune(&self, index_max: u64, keep: usize) -> Result<(), SnapshotError> {
        let paths = self.paths()?;
        let mut kept = 0;
        let mut newest_index = 0;
        for path in paths.iter().rev() {
            if named(path).is_none_or(|(_, index)| index > index_max) {
                continue;
            }
            if kept >= keep.max(1) {
                fs::remove_file(path).map_err(|error| io_error("remove", path, error))?;
                continue;
            }
            // Only a file that could be read back counts as kept.
            if let Ok(info) = self.verified(path) {
                newest_index = newest_index.max(info.id.index);
                kept += 1;
            }
        }

        receive::drop_partials(&self.dir, |id| id.index <= newest_index)?;
        disk::sync_dir(&self.dir).map_err(|error| io_error("remove", &self.dir, error))
    }

    fn inspect(&self, path: &Path) -> Result<SnapshotInfo, SnapshotError> {
        inspect(path, &Source::open(path, &self.keys)?)
    }

    /// Like [`Self::inspect`], but also verifies the whole payload.
    fn verified(&self, path: &Path) -> Result<SnapshotInfo, SnapshotError> {
        let info = self.inspect(path)?;
        let read = io::copy(&mut self.payload(&info)?, &mut io::sink());
        read.map_err(|e| io_error("read", path, e))?;
        Ok(info)
    }

    /// Returns the paths of finished files, oldest first.
    fn paths(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let mut names =
            file_names(&self.dir).map_err(|source| io_error("list", &self.dir, source))?;
        names.retain(|name| parse_name(name).is_some());
        names.sort_by_key(|name| parse_name(name).map(|(term, index)| (index, term)));
        Ok(names.into_iter().map(|name| self.dir.join(name)).collect())
    }
}

// === impl SnapshotFile ===

impl SnapshotFile {
    /// Identity of the file.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// Reads up to `bytes_max` bytes of plaintext at `offset`. The result is empty at the end.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.source.read_at(offset, bytes_max as u64)
    }
}

/// Formats the space that the operator must free.
fn space(missing_bytes: u64) -> String {
    match missing_bytes.div_ceil(1 << 20) {
        0 => "some space".to_owned(),
        mib => format!("{mib} MiB"),
    }
}

fn file_name(term: u64, index: u64) -> String {
    format!("{PREFIX}{term:016x}-{index:016x}")
}

fn parse_name(name: &str) -> Option<(u64, u64)> {
    let (term, index) = name.strip_prefix(PREFIX)?.split_once('-')?;
    if term.len() != 16 || index.len() != 16 {
        return None;
    }
    Some((u64::from_str_radix(term, 16).ok()?, u64::from_str_radix(index, 16).ok()?))
}

/// Term and index in the name of a finished file.
fn named(path: &Path) -> Option<(u64, u64)> {
    parse_name(path.file_name()?.to_str()?)
}

fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        if let Ok(name) = entry?.file_name().into_string() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Reads the trailer and compares it with the name.
fn inspect(path: &Path, source: &Source) -> Result<SnapshotInfo, SnapshotError> {
    let Trailer { meta, checksum, file_bytes, .. } = read_trailer(path, source)?;
    if named(path).is_some_and(|named| named != (meta.term, meta.index)) {
        return Err(damaged(path, "its name belongs to another snapshot"));
    }
    let id = SnapshotId { term: meta.term, index: meta.index, file_bytes, checksum };
    Ok(SnapshotInfo { id, meta, path: path.to_owned() })
}

fn damaged(path: &Path, detail: &str) -> SnapshotError {
    SnapshotError::Damaged { path: path.to_owned(), detail: detail.to_owned() }
}

fn io_error(action: &'static str, path: &Path, source: io::Error) -> SnapshotError {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            SnapshotError::Full { path: path.to_owned(), missing_bytes: 0 }
        }
        io::ErrorKind::InvalidData => damaged(path, &source.to_string()),
        _ => SnapshotError::Io { action, path: path.to_owned(), source },
    }
}

#[cfg(test)]
mod tests;
