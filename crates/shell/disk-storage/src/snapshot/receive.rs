//! Receiving a snapshot from another member, resumable after a broken stream or a restart.
//!
//! The file is received byte for byte, framing included. On a resume only whole chunks whose check
//! passes count as received.
//!
//! The file gets its final name only after all of it is verified.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::blocks::{Sink, Source};
use super::format::{CHUNK_HEADER_BYTES, ChunkRead, HEADER, read_chunk};
use super::{
    PARTIAL_PREFIX, SnapshotError, SnapshotId, SnapshotInfo, SnapshotStore, damaged, file_name,
    file_names, io_error,
};
use crate::disk;

/// A partly received snapshot. Dropped without [`finish`](Self::finish), what was received stays
/// for a resume.
#[derive(Debug)]
pub struct SnapshotReceiver {
    store: SnapshotStore,
    path: PathBuf,
    file: Sink,
    id: SnapshotId,
}

impl SnapshotReceiver {
    pub(super) fn open(store: &SnapshotStore, id: SnapshotId) -> Result<Self, SnapshotError> {
        let dir = store.dir();
        // Only one transfer runs at a time, so other partial files are outdated.
        drop_partials(dir, |other| *other != id)?;
        let path = dir.join(partial_name(&id));
        let file = resume(store, &path).map_err(|e| io_error("receive", &path, e))?;
        let to_come = id.file_bytes.saturating_sub(file.len());
        let missing_bytes = store.missing_bytes(to_come, store.reserve_bytes);
        if missing_bytes > 0 {
            fs::remove_file(&path).map_err(|e| io_error("remove", &path, e))?;
            return Err(SnapshotError::Full { path, missing_bytes });
        }
        Ok(Self { store: store.clone(), path, file, id })
    }

    /// Identity of the snapshot being received.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// Bytes received so far: where the sender must continue.
    pub fn offset(&self) -> u64 {
        self.file.len()
    }

    /// Whether every byte is here.
    pub fn is_complete(&self) -> bool {
        self.offset() == self.id.file_bytes
    }

    /// Appends bytes of the file. Bytes that are already here are skipped; a gap is refused.
    pub fn write_at(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SnapshotError> {
        let expected = self.offset();
        let end = offset.saturating_add(bytes.len() as u64);
        if offset > expected || end > self.id.file_bytes {
            return Err(SnapshotError::WrongOffset { offset, expected });
        }
        let known = usize::try_from(expected - offset).unwrap_or(usize::MAX).min(bytes.len());
        let written = self.file.write_all(&bytes[known..]);
        written.and_then(|()| self.file.flush()).map_err(|e| io_error("receive", &self.path, e))
    }

    /// Checks the whole file and makes it visible. A file that fails is removed: the transfer has
    /// to start again.
    pub fn finish(mut self) -> Result<SnapshotInfo, SnapshotError> {
        if !self.is_complete() {
            return Err(damaged(&self.path, "it is incomplete"));
        }
        let failed = |e| io_error("receive", &self.path, e);
        self.file.sync().map_err(failed)?;
        let info = match self.store.verified(&self.path) {
            Ok(info) if info.id == self.id => info,
            Ok(_) => return Err(self.discard("it is not the announced snapshot")),
            Err(SnapshotError::Damaged { detail, .. }) => return Err(self.discard(&detail)),
            Err(e) => return Err(e),
        };
        let path = self.store.dir.join(file_name(self.id.term, self.id.index));
        fs::rename(&self.path, &path).map_err(failed)?;
        disk::sync_dir(&self.store.dir).map_err(failed)?;
        Ok(SnapshotInfo { path, ..info })
    }

    fn discard(&self, detail: &str) -> SnapshotError {
        match fs::remove_file(&self.path) {
            Ok(()) => damaged(&self.path, detail),
            Err(e) => io_error("remove", &self.path, e),
        }
    }
}

/// Opens a partial file at the end of its valid prefix. A file with a different key starts over.
fn resume(store: &SnapshotStore, path: &Path) -> io::Result<Sink> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let (file, lease) = (options.open(path)?, store.keys.lease());
    let source = || {
        let source = Source::open(path, &store.keys).ok();
        source.filter(|source| source.key() == lease.key.as_ref())
    };
    let good = source().map_or(0, |source| good_bytes(source.into_reader()));
    match source() {
        Some(source) => Sink::resume(file, lease, &source, good),
        None => Sink::new(file, lease),
    }
}

/// Returns the length of the header and the valid chunks. The short trailer is always resent.
fn good_bytes(mut reader: impl Read) -> u64 {
    let mut header = [0; HEADER.len()];
    if reader.read_exact(&mut header).is_err() || header != HEADER {
        return 0;
    }
    let mut good = HEADER.len() as u64;
    let mut chunk = Vec::new();
    for number in 0.. {
        match read_chunk(&mut reader, number, &mut chunk) {
            Ok(ChunkRead::Chunk) => good += (CHUNK_HEADER_BYTES + chunk.len()) as u64,
            Ok(ChunkRead::End | ChunkRead::Bad) | Err(_) => break,
        }
    }
    good
}

fn partial_name(id: &SnapshotId) -> String {
    let SnapshotId { term, index, file_bytes, checksum } = id;
    format!("{PARTIAL_PREFIX}{term:016x}-{index:016x}-{file_bytes:016x}-{checksum:08x}")
}

fn parse_partial(name: &str) -> Option<SnapshotId> {
    let mut parts = name.strip_prefix(PARTIAL_PREFIX)?.split('-');
    let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
    let (term, index, file_bytes) = (next()?, next()?, next()?);
    let checksum = u32::try_from(next()?).ok()?;
    Some(SnapshotId { term, index, file_bytes, checksum })
}

pub(super) fn drop_partials(
    dir: &Path,
    stale: impl Fn(&SnapshotId) -> bool,
) -> Result<(), SnapshotError> {
    for name in file_names(dir).map_err(|e| io_error("list", dir, e))? {
        let is_partial = name.starts_with(PARTIAL_PREFIX);
        if is_partial && parse_partial(&name).is_none_or(|id| stale(&id)) {
            let path = dir.join(name);
            fs::remove_file(&path).map_err(|e| io_error("remove", &path, e))?;
        }
    }
    Ok(())
}
