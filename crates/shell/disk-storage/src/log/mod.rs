//! The raft log of one member: entries, hard state and the mark of the newest snapshot, appended in
//! batches that are durable when the call returns.
//!
//! One batch is one record on disk, so that entries, hard state and mark appear together or not at
//! all. A batch that was never acknowledged may be missing after a crash (a torn tail); one that
//! was acknowledged is there, or opening the log fails with a named error.
//!
//! Never retries a failed sync: after one, what is on the device is unknown and the log refuses
//! every further write.

mod ballast;
mod codec;
mod end_mark;
mod engine;
mod guarded_fs;
mod memory;
mod tail;

use std::io;
use std::path::PathBuf;

use consensus::{Entry, HardState};

pub use engine::{DiskBudget, EngineLog, EngineLogConfig};
pub use guarded_fs::DiskFaults;
pub use memory::{MemoryDisk, MemoryLog};

/// The last entry that a snapshot contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotMark {
    /// Its index; 0 when there is no snapshot.
    pub index: u64,
    /// Its term.
    pub term: u64,
}

/// The content of one atomic append.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogBatch<'a> {
    /// A snapshot received from the leader: the whole log is dropped and continues after it.
    pub installed: Option<SnapshotMark>,
    /// Contiguous entries. The first may overwrite a conflicting suffix of the log.
    pub entries: &'a [Entry],
    /// The new hard state, if it changed.
    pub hard_state: Option<HardState>,
}

/// Everything a log held when it was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadedLog {
    /// The hard state, all zero in a new log.
    pub hard_state: HardState,
    /// The newest snapshot the log knows of.
    pub snapshot: SnapshotMark,
    /// All entries, contiguous.
    pub entries: Vec<Entry>,
}

/// A raft log. It has a single owner, and its calls block on disk I/O.
pub trait LogStore: Send {
    /// Makes a batch durable. After [`AppendError::Full`] nothing was changed and the same call may
    /// be tried again; after any other error the log is unusable.
    fn append(&mut self, batch: LogBatch<'_>) -> Result<(), AppendError>;

    /// Drops entries before `keep_from`, which the durable snapshot `mark` covers. Does nothing if
    /// the log has a newer snapshot, which may have been received while `mark` was being written.
    fn truncate_prefix(&mut self, mark: SnapshotMark, keep_from: u64) -> Result<(), AppendError>;

    /// Re-encrypts all data with the current key. After an error, the log is either unchanged or
    /// rejects further writes. This does nothing for a log without files.
    fn reseal(&mut self) -> io::Result<()>;

    /// Returns whether `bytes` of new entries fit. Check this before accepting entries, so that the
    /// log stops growing while there is still space for the hard state.
    fn has_space(&self, bytes: u64) -> bool;

    /// Returns whether the log has set space aside, so that small writes succeed on a full disk.
    fn has_ballast(&self) -> bool {
        false
    }

    /// Index of the first entry, or of the next one in an empty log.
    fn first_index(&self) -> u64;

    /// Index of the last entry, or of the snapshot in an empty log.
    fn last_index(&self) -> u64;
}

/// Why a batch is not durable.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// Disk space or file descriptors are exhausted. Nothing was changed, so the call can be
    /// retried.
    #[error("cannot append to the raft log: the disk is full; free some space")]
    Full,
    /// A sync failed, now or earlier: the process must stop.
    #[error("cannot sync the raft log {}: stop this manager and check its disk", path.display())]
    SyncFailed {
        /// Directory of the log.
        path: PathBuf,
    },
    /// The disk failed in another way: the process must stop.
    #[error("cannot append to the raft log {}: {detail}; check the disk", path.display())]
    Failed {
        /// Directory of the log.
        path: PathBuf,
        /// The underlying error.
        detail: String,
    },
    /// The caller broke the contract: the process must stop.
    #[error("refused to append entry {index} to the raft log, which takes {first} to {last} + 1")]
    OutOfOrder {
        /// Index of the offending entry.
        index: u64,
        /// First index that may be written.
        first: u64,
        /// Last index of the log.
        last: u64,
    },
}

/// Why a log cannot be opened. A manager with such a log must not vote: set the raft directory
/// aside and join again as a new member.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// An I/O error occurred.
    #[error("cannot open the raft log {}: {source}", path.display())]
    Io {
        /// Directory of the log.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another process holds the log.
    #[error("cannot open the raft log {}: another process holds it", path.display())]
    Locked {
        /// Directory of the log.
        path: PathBuf,
    },
    /// A record that was acknowledged is missing or fails its check.
    #[error(
        "the raft log {} is damaged: {detail}",
        path.display()
    )]
    Damaged {
        /// Directory of the log.
        path: PathBuf,
        /// Which check failed.
        detail: String,
    },
    /// The log ends before its end mark.
    #[error(
        "the raft log {} was cut short: its last {writes} acknowledged writes are missing (it ends \
         at entry {found}, and ended at {expected} when this manager was stopped)", path.display()
    )]
    CutShort {
        /// Directory of the log.
        path: PathBuf,
        /// The end mark's file.
        mark: PathBuf,
        /// The index of the log's last entry.
        found: u64,
        /// The index of the log's last entry when it was closed.
        expected: u64,
        /// Batches that are missing.
        writes: u64,
    },
    /// The log is intact, but its key is not available.
    #[error("the raft log {} is encrypted with a key that is missing", path.display())]
    NoKey {
        /// Directory of the log.
        path: PathBuf,
    },
    /// A newer release wrote the log.
    #[error("the raft log {} was written by a newer release: start that release", path.display())]
    Newer {
        /// Directory of the log.
        path: PathBuf,
    },
}

/// Checks that a batch is contiguous, leaves no gap, and does not start before `first`, the entry
/// after the snapshot. Earlier entries are committed and must not change.
fn check_order(batch: &LogBatch<'_>, first: u64, last: u64) -> Result<(), AppendError> {
    let (first, last) = match batch.installed {
        Some(mark) => (mark.index + 1, mark.index),
        None => (first, last),
    };
    let Some(start) = batch.entries.first().map(|e| e.index) else {
        return Ok(());
    };
    if start < first || start > last + 1 {
        return Err(AppendError::OutOfOrder { index: start, first, last });
    }
    for (expected, entry) in (start..).zip(batch.entries) {
        if entry.index != expected {
            return Err(AppendError::OutOfOrder { index: entry.index, first, last });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
