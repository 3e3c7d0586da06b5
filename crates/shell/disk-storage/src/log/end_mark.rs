//! The end mark: a separate file that records the log's last batch at a graceful shutdown.
//!
//! Without it, a truncated log would look like a torn write. The mark is a lower bound. Batch
//! numbers only increase, so it stays valid after a crash, or after an older release appends to the
//! log.

use std::path::Path;

use super::OpenLogError;
use super::codec::StateRecord;
use crate::disk;

/// Records the last batch, which must be durable. On a full disk, the previous mark stays.
pub(super) fn write(path: &Path, state: &StateRecord) {
    if let Err(error) = disk::write_atomic(path, &state.encode()) {
        tracing::warn!(%error, "cannot record where the raft log ends");
    }
}

/// Refuses the log in `dir` if it ends before its mark.
pub(super) fn check(path: &Path, dir: &Path, found: &StateRecord) -> Result<(), OpenLogError> {
    let bytes = disk::read_small_file(path).unwrap_or_else(|error| {
        tracing::warn!(%error, "where the raft log should end is not known");
        None
    });
    match bytes.and_then(|bytes| StateRecord::decode(&bytes).ok()) {
        Some(mark) if mark.log_id == found.log_id && mark.batch > found.batch => {
            Err(OpenLogError::CutShort {
                path: dir.to_owned(),
                mark: path.to_owned(),
                found: found.last_index,
                expected: mark.last_index,
                writes: mark.batch - found.batch,
            })
        }
        _ => Ok(()),
    }
}
