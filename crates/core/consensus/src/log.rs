//! The in-memory log that raft-rs reads, with all entries since the last compaction.
//!
//! Entries are added when they are given to the log writer, and `outbox` tracks which are durable.
//! No call reads the disk, so none blocks.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

use raft::eraftpb::{Entry, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::convert;
use crate::types::{HardState, LogPosition, Membership, RaftId, SnapshotMeta};

pub(crate) struct MemLog {
    /// The state that raft-rs starts with.
    initial: RaftState,
    /// The position of the entry before the first one.
    base: LogPosition,
    entries: VecDeque<Entry>,
    /// The newest durable snapshot. It covers `base`.
    snapshot: Option<SnapshotMeta>,
    /// Members for which no suitable snapshot exists. This is a `RefCell` because
    /// `Storage::snapshot` takes `&self`.
    wanted_by: RefCell<BTreeSet<RaftId>>,
}

// === impl MemLog ===

impl MemLog {
    /// A log that continues `snapshot`, or starts at index 1.
    pub(crate) fn new(
        hard_state: HardState,
        snapshot: Option<SnapshotMeta>,
        base: LogPosition,
        entries: VecDeque<Entry>,
    ) -> Self {
        let conf_state = snapshot.as_ref().map_or_else(
            || Membership::default().conf_state(),
            |snapshot| snapshot.membership.conf_state(),
        );
        let initial = RaftState::new(convert::hard_state_to_raft(hard_state), conf_state);
        Self { initial, base, entries, snapshot, wanted_by: RefCell::default() }
    }

    pub(crate) fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub(crate) fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    /// Returns the position of the last proposal. Membership changes have no `data` and are
    /// skipped.
    pub(crate) fn last_write(&self) -> Option<LogPosition> {
        let &Entry { term, index, .. } =
            self.entries.iter().rfind(|entry| !entry.data.is_empty())?;
        Some(LogPosition { term, index })
    }

    /// Counts the entries, from `index` backwards, that together take at most `bytes`.
    pub(crate) fn entries_within(&self, index: u64, bytes: u64) -> u64 {
        let end = index.saturating_sub(self.base.index) as usize;
        let sums = self.entries.iter().take(end).rev().scan(0, |sum, entry| {
            *sum += convert::entry_bytes(entry);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= bytes).count() as u64
    }

    pub(crate) fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.index)
    }

    /// Appends contiguous entries, replacing any conflicting suffix.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(
            self.first() <= first.index && first.index <= self.last() + 1,
            "entry {} does not continue the log of {} to {}",
            first.index,
            self.first(),
            self.last()
        );
        assert!(
            entries.is_sorted_by(|a, b| a.index + 1 == b.index && a.term <= b.term),
            "entries are contiguous, and their terms never fall"
        );

        self.entries.truncate((first.index - self.first()) as usize);
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the log with a received snapshot.
    pub(crate) fn install(&mut self, snapshot: SnapshotMeta) {
        assert!(snapshot.index >= self.snapshot_index(), "snapshots never go back");
        self.base = snapshot.position();
        self.entries.clear();
        self.snapshot = Some(snapshot);
    }

    /// Drops the entries that `snapshot` covers, except for the last `keep_entries`.
    pub(crate) fn compact(&mut self, snapshot: SnapshotMeta, keep_entries: u64) {
        if snapshot.index <= self.snapshot_index() {
            return;
        }
        assert!(
            self.base.index <= self.snapshot_index(),
            "only what a snapshot covers is forgotten"
        );

        let new_base = snapshot.index.saturating_sub(keep_entries);
        if new_base > self.base.index {
            let term = self.term_of(new_base).expect("a snapshot covers entries that were applied");
            self.entries.drain(..(new_base - self.base.index) as usize);
            self.entries.shrink_to(2 * self.entries.len());
            self.base = LogPosition { index: new_base, term };
        }
        self.snapshot = Some(snapshot);
    }

    /// Returns and clears the set of members that need a newer snapshot.
    pub(crate) fn take_wanted_by(&mut self) -> BTreeSet<RaftId> {
        std::mem::take(self.wanted_by.get_mut())
    }

    fn term_of(&self, index: u64) -> Result<u64, StorageError> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        let offset = index.checked_sub(self.first()).ok_or(StorageError::Compacted)?;
        self.entries.get(offset as usize).map(|entry| entry.term).ok_or(StorageError::Unavailable)
    }
}

impl Storage for MemLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let low = low.checked_sub(self.first()).ok_or(StorageError::Compacted)? as usize;
        assert!(high >= self.first() + low as u64, "a range does not end before it begins");
        let high = (high - self.first()) as usize;
        if high > self.entries.len() {
            return Err(StorageError::Unavailable.into());
        }

        // The first entry is returned even if it exceeds the limit.
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0u64;
        let fits = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += convert::entry_bytes(entry);
            is_first || bytes <= bytes_max
        };
        Ok(self.entries.range(low..high).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(self.term_of(index)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _: u64, to: u64) -> raft::Result<Snapshot> {
        // A receiver rejects a snapshot in which it is not a member, so it needs a newer one.
        let to = RaftId::new(to).expect("the library sends snapshots to members only");
        match &self.snapshot {
            Some(meta) if meta.membership.members.contains_key(&to) => {
                Ok(convert::snapshot_to_raft(meta))
            }
            _ => {
                self.wanted_by.borrow_mut().insert(to);
                Err(StorageError::SnapshotTemporarilyUnavailable.into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_counted_backwards_as_long_as_they_fit() {
        let entry =
            |index| Entry { index, term: 1, data: vec![0; 10_000].into(), ..Entry::default() };
        let entries = (11..=20).map(entry).collect();
        let log =
            MemLog::new(HardState::default(), None, LogPosition { index: 10, term: 1 }, entries);
        assert_eq!(log.entries_within(18, 35_000), 3);
        assert_eq!(log.entries_within(12, 35_000), 2);
        assert_eq!(log.entries_within(20, 5_000), 0);
    }
}
