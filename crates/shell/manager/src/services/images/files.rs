//! The blobs on this manager's disk: one file each, named by its digest.
//!
//! A file gets its name only after its content is verified and synced.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use image_archive::Hasher;
use tonic::Status;
use types::image::{Blob, Sha256};

/// Most bytes in one message.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// A file is synced whenever it has grown by this much, so that a sync of the raft log on the same
/// disk never waits for a whole layer.
const SYNC_BYTES: u64 = 8 << 20;

/// A tenth of the file system stays free for the raft log and for tasks, within these bounds.
const RESERVE_BYTES_MIN: u64 = 128 << 20;
const RESERVE_BYTES_MAX: u64 = 2 << 30;

const PARTIAL_PREFIX: &str = "partial-";

/// The directory of blobs. It is created when the first blob is stored.
pub(super) struct Files {
    dir: PathBuf,
    /// The number in the name of the next partial file.
    partials: AtomicU64,
    /// Counts the calls of `claim`. A caller of `claim` relies on the existing files, so `delete`
    /// does nothing if the count has changed since the deletion was decided.
    claims: Mutex<u64>,
}

/// A file without its final name. It is deleted when this is dropped.
pub(super) struct Partial<'a> {
    files: &'a Files,
    path: PathBuf,
    pub(super) file: File,
    unsynced_bytes: u64,
}

/// A blob that is being received.
pub(super) struct Writer<'a> {
    partial: Partial<'a>,
    blob: Blob,
    hasher: Hasher,
    written_bytes: u64,
}

/// Iterates over the chunks of a blob. If the blob is damaged, the last chunk is replaced by an
/// error and the file is deleted.
pub(super) struct Reader {
    file: File,
    path: PathBuf,
    digest: Sha256,
    hasher: Hasher,
    left_bytes: u64,
}

pub(super) fn disk_error(error: io::Error) -> Status {
    Status::internal(format!("cannot access the stored images: {error}"))
}

impl Files {
    /// Opens the directory, and deletes partial files from an earlier run.
    pub(super) fn open(dir: PathBuf) -> Self {
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PARTIAL_PREFIX) {
                let _kept = fs::remove_file(entry.path());
            }
        }
        Self { dir, partials: AtomicU64::new(0), claims: Mutex::new(0) }
    }

    fn path(&self, blob: Blob) -> PathBuf {
        self.dir.join(blob.digest.hex())
    }

    pub(super) fn list(&self) -> BTreeSet<Blob> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let blob = |entry: fs::DirEntry| {
            Some(Blob {
                digest: Sha256::from_hex(entry.file_name().to_str()?)?,
                size_bytes: entry.metadata().ok()?.len(),
            })
        };
        entries.filter_map(blob).collect()
    }

    pub(super) fn has(&self, blob: Blob) -> bool {
        fs::metadata(self.path(blob)).is_ok_and(|found| found.len() == blob.size_bytes)
    }

    /// Returns the missing blobs, or an error if they would not fit on the disk. Also cancels
    /// pending deletions, so that the other blobs remain.
    pub(super) fn claim(&self, blobs: &BTreeSet<Blob>) -> Result<Vec<Blob>, Status> {
        *self.claims.lock().unwrap_or_else(PoisonError::into_inner) += 1;

        let missing: Vec<_> = blobs.iter().copied().filter(|blob| !self.has(*blob)).collect();
        if !missing.is_empty() {
            let sizes = missing.iter().map(|blob| blob.size_bytes);
            self.require_free_space(sizes.fold(0, u64::saturating_add))?;
        }
        Ok(missing)
    }

    /// Returns the claim count. Read it before deciding to call [`Self::delete`].
    pub(super) fn claims(&self) -> u64 {
        *self.claims.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Deletes a blob if the claim count still equals `claims`. Returns whether the count matched.
    pub(super) fn delete(&self, blob: Blob, claims: u64) -> bool {
        // Keep the file open, so that its blocks are freed outside the lock.
        let _open = File::open(self.path(blob));
        let current = self.claims.lock().unwrap_or_else(PoisonError::into_inner);
        if *current == claims {
            let _kept = fs::remove_file(self.path(blob));
        }
        *current == claims
    }

    /// Fails unless `needed_bytes` fit on the disk beside the reserve. Also creates the directory,
    /// which must exist to be measured.
    fn require_free_space(&self, needed_bytes: u64) -> Result<(), Status> {
        let created = DirBuilder::new().mode(0o700).create(&self.dir);
        if let (Ok(()), Some(parent)) = (created, self.dir.parent()) {
            disk_storage::sync_dir(parent).map_err(disk_error)?;
        }

        let disk =
            nix::sys::statvfs::statvfs(&self.dir).map_err(|errno| disk_error(errno.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        let free = bytes(disk.blocks_available());
        let reserve = (bytes(disk.blocks()) / 10).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX);
        if needed_bytes <= free.saturating_sub(reserve) {
            return Ok(());
        }

        Err(Status::resource_exhausted(format!(
            "{} needs {} MiB more, but its disk has {} MiB free, of which {} MiB are reserved\n\
             hint: `swarmctl image prune --all` deletes the images that no service needs",
            self.dir.display(),
            needed_bytes.div_ceil(1 << 20),
            free >> 20,
            reserve >> 20
        )))
    }

    pub(super) fn partial(&self) -> Result<Partial<'_>, Status> {
        self.require_free_space(1)?;
        let number = self.partials.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{PARTIAL_PREFIX}{number}"));
        let mut options = File::options();
        let file = options.read(true).write(true).create_new(true).open(&path);
        Ok(Partial { files: self, file: file.map_err(disk_error)?, path, unsynced_bytes: 0 })
    }

    pub(super) fn writer(&self, blob: Blob) -> Result<Writer<'_>, Status> {
        self.require_free_space(blob.size_bytes)?;
        Ok(Writer { partial: self.partial()?, blob, hasher: Hasher::default(), written_bytes: 0 })
    }

    pub(super) fn reader(&self, blob: Blob) -> Result<Reader, Status> {
        if !self.has(blob) {
            let digest = blob.digest;
            return Err(Status::not_found(format!(
                "blob {digest} is missing; push the image again, or deploy its compose project \
                 again"
            )));
        }

        Ok(Reader {
            file: File::open(self.path(blob)).map_err(disk_error)?,
            path: self.path(blob),
            digest: blob.digest,
            hasher: Hasher::default(),
            left_bytes: blob.size_bytes,
        })
    }
}

impl Partial<'_> {
    pub(super) fn write(&mut self, chunk: &[u8]) -> Result<(), Status> {
        self.file.write_all(chunk).map_err(disk_error)?;
        self.unsynced_bytes += chunk.len() as u64;
        if self.unsynced_bytes >= SYNC_BYTES {
            self.unsynced_bytes = 0;
            self.file.sync_data().map_err(disk_error)?;
            // Check the free space again, because other processes write to the same disk.
            self.files.require_free_space(1)?;
        }
        Ok(())
    }
}

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        let _renamed = fs::remove_file(&self.path);
    }
}

impl Writer<'_> {
    pub(super) fn write(&mut self, chunk: &[u8]) -> Result<(), Status> {
        self.written_bytes += chunk.len() as u64;
        if self.written_bytes > self.blob.size_bytes {
            return Err(self.invalid_blob("is longer than announced"));
        }
        self.hasher.update(chunk);
        self.partial.write(chunk)
    }

    /// Verifies the size and the digest, and durably gives the file its final name.
    pub(super) fn finish(self) -> Result<(), Status> {
        let found = self.hasher.clone().finish();
        if self.written_bytes < self.blob.size_bytes {
            return Err(self.invalid_blob("is cut short"));
        } else if found != self.blob.digest {
            return Err(self.invalid_blob(&format!("arrived with the digest {found}")));
        }

        let Partial { files, path, file, .. } = &self.partial;
        file.sync_all().map_err(disk_error)?;
        fs::rename(path, files.path(self.blob)).map_err(disk_error)?;
        disk_storage::sync_dir(&files.dir).map_err(disk_error)
    }

    fn invalid_blob(&self, what: &str) -> Status {
        Status::invalid_argument(format!("blob {} {what}", self.blob.digest))
    }
}

impl Iterator for Reader {
    type Item = Result<Bytes, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        let length = self.left_bytes.min(CHUNK_BYTES as u64);
        if length == 0 {
            return None;
        }

        let mut chunk = vec![0; length as usize];
        if let Err(error) = self.file.read_exact(&mut chunk) {
            self.left_bytes = 0;
            return Some(Err(disk_error(error)));
        }
        self.left_bytes -= length;
        self.hasher.update(&chunk);

        if self.left_bytes == 0 && self.hasher.clone().finish() != self.digest {
            tracing::error!(path = %self.path.display(), "deleting a damaged blob of an image");
            let _kept = fs::remove_file(&self.path);
            let digest = self.digest;
            return Some(Err(Status::data_loss(format!("blob {digest} is damaged"))));
        }
        Some(Ok(chunk.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTENT: &[u8] = b"a layer";

    fn blob() -> Blob {
        Blob { digest: Hasher::digest(CONTENT), size_bytes: CONTENT.len() as u64 }
    }

    fn store(files: &Files, content: &[u8]) -> Result<(), Status> {
        let mut writer = files.writer(blob())?;
        writer.write(content)?;
        writer.finish()
    }

    #[test]
    fn wrong_content_and_interrupted_writes_leave_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::open(dir.path().to_owned());
        for (content, why) in [("a lay", "short"), ("a layers", "longer"), ("A LAYER", "digest")] {
            let refused = store(&files, content.as_bytes()).unwrap_err();
            assert!(refused.message().contains(why), "{refused}");
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        std::mem::forget(files.partial().unwrap());
        Files::open(dir.path().to_owned());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_damaged_blob_is_not_served_and_counts_as_missing_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::open(dir.path().join("images"));
        store(&files, CONTENT).unwrap();
        let first = || files.reader(blob()).unwrap().next().unwrap();
        assert_eq!(first().unwrap(), CONTENT);
        fs::write(files.path(blob()), "A LAYER").unwrap();
        assert_eq!(first().unwrap_err().code(), tonic::Code::DataLoss);
        assert!(files.list().is_empty());
    }

    #[test]
    fn claim_cancels_a_pending_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::open(dir.path().to_owned());
        store(&files, CONTENT).unwrap();
        let before = files.claims();
        assert!(files.claim(&[blob()].into()).unwrap().is_empty());
        assert!(!files.delete(blob(), before) && files.has(blob()));
        assert!(files.delete(blob(), files.claims()) && !files.has(blob()));
    }

    #[test]
    fn rejects_blobs_that_would_fill_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let size_bytes = disk_storage::available_bytes(dir.path()).unwrap();
        let large = [Blob { size_bytes, ..blob() }].into();
        let refused = Files::open(dir.path().to_owned()).claim(&large).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
    }
}
