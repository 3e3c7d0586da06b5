//! Re-encrypts the snapshot files with the current key.
//!
//! A file is replaced by a whole copy, and keeps its name and its identity.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::blocks::{Sink, Source};
use super::{
    PARTIAL_PREFIX, PREFIX, SnapshotError, SnapshotStore, TEMPORARY_PREFIX, file_names, io_error,
};
use crate::disk;

/// Gives each temporary copy a unique name. The counter is global because a copy may outlive the
/// store that started it.
static COPIES: AtomicU64 = AtomicU64::new(0);

impl SnapshotStore {
    /// Re-encrypts all files with the current key. Does nothing and returns `false` while a file is
    /// still being written with an old key.
    pub fn reseal(&self) -> Result<bool, SnapshotError> {
        if self.keys.has_outdated_lease() {
            return Ok(false);
        }
        let failed = |e| io_error("seal", &self.dir, e);
        for name in file_names(&self.dir).map_err(failed)? {
            match self.reseal_file(&name) {
                // The file was renamed or pruned after the directory was listed.
                Err(SnapshotError::Io { source, .. })
                    if source.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
        disk::sync_dir(&self.dir).map_err(failed)?;
        Ok(true)
    }

    fn reseal_file(&self, name: &str) -> Result<(), SnapshotError> {
        let is_finished = name.starts_with(PREFIX);
        // A temporary file uses the current key, and may not have its header yet.
        if !is_finished && !name.starts_with(PARTIAL_PREFIX) {
            return Ok(());
        }

        let path = self.dir.join(name);
        let remove = || fs::remove_file(&path).map_err(|error| io_error("remove", &path, error));
        let copied = match Source::open(&path, &self.keys) {
            Ok(source) if source.key() == self.keys.current().as_ref() => return Ok(()),
            // Restart a partial transfer instead of copying it.
            _ if !is_finished => return remove(),
            source => source.and_then(|source| self.copy(source, &path)),
        };

        match copied {
            Err(error @ (SnapshotError::Damaged { .. } | SnapshotError::NoKey { .. })) => {
                tracing::error!(%error, "cannot re-encrypt a snapshot; removing it");
                remove()
            }
            other => other,
        }
    }

    fn copy(&self, source: Source, path: &Path) -> Result<(), SnapshotError> {
        let missing_bytes = self.missing_for_local(source.len());
        if missing_bytes > 0 {
            return Err(SnapshotError::Full { path: path.to_owned(), missing_bytes });
        }

        let number = COPIES.fetch_add(1, Ordering::Relaxed);
        let temporary = self.dir.join(format!("{TEMPORARY_PREFIX}copy-{number}"));
        let copy = || {
            let mut sink = Sink::new(disk::private_file(&temporary)?, self.keys.lease())?;
            io::copy(&mut source.into_reader(), &mut sink)?;
            sink.sync()?;
            fs::rename(&temporary, path)
        };
        copy().map_err(|error| {
            // Best effort: what stays is removed by the next open of the store.
            let _removed = fs::remove_file(&temporary);
            io_error("seal", path, error)
        })
    }
}
