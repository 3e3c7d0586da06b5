//! Re-encrypts the log with the current key by replacing it with a copy.
//!
//! raft-engine keeps deleted and overwritten entries in its files until it purges them, so only new
//! files are certain to hold no old data. The copy keeps the log ID and continues the batch
//! numbers, so the end mark stays valid.
//!
//! | a crash leaves | the next open |
//! |---|---|
//! | `log` and `log.next` | removes the copy, which may be incomplete |
//! | `log.old` and `log.next` | takes the copy, which is complete |
//! | `log.old` and `log` | removes the old one |

use std::fs;
use std::io;
use std::path::Path;

use consensus::Entry;

use super::{EngineBatch, EngineLog, EngineLogConfig, GROUP, Record, open_engine, read_all};
use crate::disk;
use crate::log::{AppendError, LogStore};

const NEXT: &str = "next";
const OLD: &str = "old";

/// raft-engine's lock file, which it creates if it is missing.
const LOCK_FILE: &str = "LOCK";

/// The number of entries per batch of the copy. An entry has at most 1.5 MiB, and most have 1 KiB.
const BATCH_ENTRIES: usize = 256;

/// Completes or rolls back an interrupted replacement of the log in `dir`.
pub(super) fn recover_replacement(dir: &Path) -> io::Result<()> {
    let (next, old) = (dir.with_extension(NEXT), dir.with_extension(OLD));
    if !dir.exists() && old.exists() && next.exists() {
        fs::rename(&next, dir)?;
    }
    // Keep these directories if the log is missing, because they may be its only remains.
    for rest in [next, old].iter().filter(|r| r.exists() && dir.exists()) {
        disk::sync_dir(disk::parent(dir))?;
        fs::remove_dir_all(rest)?;
        disk::sync_dir(disk::parent(dir))?;
    }
    Ok(())
}

impl EngineLog {
    pub(super) fn replace_by_copy(&mut self) -> io::Result<()> {
        self.check_usable().map_err(io::Error::other)?;
        let dir = self.config.dir.clone();
        recover_replacement(&dir)?;
        if !self.has_space(self.size_bytes()) {
            let mib = (self.size_bytes() + self.config.budget.reserve_bytes).div_ceil(1 << 20);
            let text = format!("a copy of the raft log needs {mib} MiB of free space");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }

        let (_, loaded) = read_all(&self.engine, &self.config).map_err(io::Error::other)?;
        let copied = self.copy(&loaded.entries).and_then(|batch| {
            fs::rename(&dir, dir.with_extension(OLD))?;
            Ok(batch)
        });
        let batch = copied.inspect_err(|_| drop(recover_replacement(&dir)))?;

        // The open files now belong to the old log, so reject writes unless the copy is opened
        // successfully.
        self.failed = true;
        disk::sync_dir(disk::parent(&dir))?;
        fs::rename(dir.with_extension(NEXT), &dir)?;
        disk::sync_dir(disk::parent(&dir))?;
        self.engine = open_engine(&dir, &self.fs).map_err(io::Error::other)?;
        self.state.batch = batch;
        self.failed = false;

        recover_replacement(&dir)
    }

    /// Writes the copy, and returns the number of its last batch.
    fn copy(&self, entries: &[Entry]) -> io::Result<u64> {
        let config = EngineLogConfig {
            dir: self.config.dir.with_extension(NEXT),
            end_mark: None,
            ..self.config.clone()
        };
        let (mut copy, _) = Self::open_recovered(config).map_err(io::Error::other)?;
        copy.state = self.state.clone();
        // The final empty batch writes the state record even if the log has no entries.
        for entries in entries.chunks(BATCH_ENTRIES).chain([&[][..]]) {
            copy.append_copies(entries).map_err(io::Error::other)?;
        }
        // Remove the lock file. A child process that is being spawned may have inherited its lock,
        // which would block the next open.
        fs::remove_file(copy.config.dir.join(LOCK_FILE))?;
        Ok(copy.state.batch)
    }

    fn append_copies(&mut self, entries: &[Entry]) -> Result<(), AppendError> {
        let mut records = EngineBatch::default();
        if let Err(e) = records.add_entries::<Record>(GROUP, &self.encode(entries)) {
            return Err(self.failure(&e.to_string()));
        }
        let mut next = self.state.clone();
        next.batch += 1;
        self.write(records, next)
    }
}
