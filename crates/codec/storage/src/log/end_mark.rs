//! Where the log ended when it was last closed, kept in a file beside it.
//!
//! A log that was cut short looks like one whose last write was torn; only something outside of it
//! can tell them apart. The mark is a lower bound: batch numbers never fall, so it stays true when
//! the process crashes later, or a release that knows no mark appends to the log.

use std::path::Path;

use super::OpenLogError;
use super::codec::StateRecord;
use crate::disk;

/// Records the last batch, which must be durable. Without room the older mark stays.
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
