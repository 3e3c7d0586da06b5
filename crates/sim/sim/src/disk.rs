//! A manager's state directory: what survives a crash.

pub(crate) mod faults;
mod log_files;

use std::collections::{BTreeMap, VecDeque};

use cluster_state::State;
use consensus::{Entry, EntryKind, HardState, Persist, Restored, SnapshotMeta};
use disk_storage::{LoadedLog, SnapshotMark};

/// The raft log and the snapshots. Log writes are atomic; [`log_files`] checks that the real log
/// keeps this guarantee.
#[derive(Debug, Clone, Default)]
pub(crate) struct Disk {
    /// Term, vote and commit index.
    pub(crate) hard_state: HardState,
    /// The newest snapshot.
    pub(crate) mark: Option<SnapshotMeta>,
    /// The log.
    pub(crate) entries: Vec<Entry>,
    files: BTreeMap<(u64, u64), State>,
    /// Writes that were falsely reported as durable. A crash loses them.
    pub(crate) unsynced: VecDeque<Persist>,
}

// === impl Disk ===

impl Disk {
    pub(crate) fn write(&mut self, persist: Persist) {
        if let Some(snapshot) = persist.snapshot {
            self.entries.clear();
            self.mark = Some(snapshot);
        }
        if let Some(first) = persist.entries.first() {
            self.entries.retain(|e| e.index < first.index);
            self.entries.extend(persist.entries);
        }
        if let Some(hard_state) = persist.hard_state {
            self.hard_state = hard_state;
        }
    }

    /// The highest index in the log.
    pub(crate) fn last_index(&self) -> u64 {
        self.last().1
    }

    /// Term and index of the newest entry, by which voters compare logs.
    pub(crate) fn last(&self) -> (u64, u64) {
        let covered = self.mark.as_ref().map_or((0, 0), |m| (m.term, m.index));
        self.entries.last().map_or(covered, |e| (e.term, e.index))
    }

    /// The index that the newest snapshot covers.
    pub(crate) fn covered(&self) -> u64 {
        self.mark.as_ref().map_or(0, |m| m.index)
    }

    /// Whether an entry above `index` changes the membership.
    pub(crate) fn changes_members_after(&self, index: u64) -> bool {
        changes_members(&self.entries, index)
    }

    /// Stores a snapshot file.
    pub(crate) fn put(&mut self, meta: &SnapshotMeta, state: State) {
        self.files.insert((meta.index, meta.term), state);
    }

    pub(crate) fn file(&self, meta: &SnapshotMeta) -> Option<&State> {
        self.files.get(&(meta.index, meta.term))
    }

    /// Compacts the log up to a durable snapshot.
    pub(crate) fn truncate(&mut self, mark: SnapshotMeta, first_index: u64) {
        let keep_from = first_index.min(mark.index + 1);
        self.entries.retain(|e| e.index >= keep_from);
        self.files.retain(|(index, _), _| *index >= mark.index);
        self.mark = Some(mark);
    }

    /// Returns the content as the real log would load it.
    pub(crate) fn content(&self) -> LoadedLog {
        let mark = self.mark.as_ref();
        LoadedLog {
            hard_state: self.hard_state,
            snapshot: mark.map_or_else(SnapshotMark::default, |m| SnapshotMark {
                index: m.index,
                term: m.term,
            }),
            entries: self.entries.clone(),
        }
    }

    /// Returns the raft state to restart from, and the snapshot's cluster state.
    pub(crate) fn restore(&self) -> (Restored, State) {
        let file = self.mark.as_ref().and_then(|m| self.file(m));
        let restored = Restored {
            hard_state: self.hard_state,
            snapshot: self.mark.clone(),
            entries: self.entries.clone(),
        };
        (restored, file.cloned().unwrap_or_default())
    }
}

/// Whether one of these entries, above `index`, changes the membership.
pub(crate) fn changes_members(entries: &[Entry], index: u64) -> bool {
    let mut newer = entries.iter().filter(|e| e.index > index);
    newer.any(|e| e.kind != EntryKind::Normal)
}
