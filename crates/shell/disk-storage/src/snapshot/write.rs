//! Writing a snapshot of this node.
//!
//! Never makes a file visible before every byte of it is on the device.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use consensus::SnapshotMeta;

use super::blocks::Sink;
use super::format::{self, CHUNK_BYTES, HEADER};
use super::{SnapshotError, SnapshotInfo, SnapshotStore, TEMPORARY_PREFIX, file_name, io_error};
use crate::disk;

/// Writes a snapshot's payload. Dropping it before [`finish`](Self::finish) removes the file.
#[derive(Debug)]
pub struct SnapshotWriter {
    store: SnapshotStore,
    temporary: PathBuf,
    file: Sink,
    meta: SnapshotMeta,
    chunk: Vec<u8>,
    chunks: u64,
    payload_bytes: u64,
    checksum: u32,
    finished: bool,
}

impl SnapshotWriter {
    pub(super) fn create(store: SnapshotStore, meta: SnapshotMeta) -> Result<Self, SnapshotError> {
        let name = file_name(meta.term, meta.index);
        let temporary = store.dir().join(format!("{TEMPORARY_PREFIX}{name}"));
        let open = || -> io::Result<Sink> {
            let mut file = Sink::new(disk::private_file(&temporary)?, store.keys.lease())?;
            file.write_all(&HEADER)?;
            Ok(file)
        };
        let file = open().map_err(|error| io_error("write", &temporary, error))?;

        Ok(Self {
            store,
            temporary,
            file,
            meta,
            chunk: Vec::with_capacity(CHUNK_BYTES),
            chunks: 0,
            payload_bytes: 0,
            checksum: 0,
            finished: false,
        })
    }

    /// Syncs the file, gives it its name and syncs the directory.
    pub fn finish(mut self) -> Result<SnapshotInfo, SnapshotError> {
        let name = file_name(self.meta.term, self.meta.index);
        let path = self.store.dir().join(name);
        let done = self.complete(&path);
        done.map_err(|e| io_error("write", &path, e))?;
        self.finished = true;
        self.store.inspect(&path)
    }

    fn complete(&mut self, path: &Path) -> io::Result<()> {
        self.end_chunk()?;
        let tail = format::encode_tail(self.payload_bytes, self.chunks, self.checksum, &self.meta);
        self.file.write_all(&tail)?;
        self.file.sync()?;
        fs::rename(&self.temporary, path)?;
        disk::sync_dir(self.store.dir())
    }

    fn end_chunk(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        // This snapshot may be larger than the last, and must leave space for the log and the
        // tasks.
        if self.store.missing_for_local(self.chunk.len() as u64) > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.write_all(&format::chunk_header(self.chunks, &self.chunk))?;
        self.file.write_all(&self.chunk)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &self.chunk);
        self.payload_bytes += self.chunk.len() as u64;
        self.chunks += 1;
        self.chunk.clear();
        Ok(())
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_BYTES {
            self.end_chunk()?;
        }
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.finished {
            // Best effort: what stays is removed by the next open of the store.
            let _removed = fs::remove_file(&self.temporary);
        }
    }
}
