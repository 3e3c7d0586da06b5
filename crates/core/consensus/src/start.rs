//! Builds a member's initial state: for a new cluster, a restart, a restore or a forced new
//! cluster.
//!
//! Anything that must be written first is returned as a [`Persist`].

use bytes::Bytes;
use std::collections::VecDeque;

use crate::codec;
use crate::config::{Limits, MEMBER_TEXT_BYTES_MAX};
use crate::convert;
use crate::log::MemLog;
use crate::types::{
    Entry, EntryKind, HardState, LogPosition, Member, MemberChange, Membership, Persist, RaftId,
    Restored, SnapshotMeta,
};
use crate::validate;

/// The stored state is inconsistent. The member must not vote: set the log aside and rejoin the
/// node as a new member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// The log has a hole.
    #[error("cannot start the raft member: its log has entry {found} where {expected} belongs")]
    Gap {
        /// Index that should follow.
        expected: u64,
        /// Index that follows.
        found: u64,
    },
    /// A committed entry is missing.
    #[error("cannot start the raft member: entry {commit} is committed, its log ends at {last}")]
    CommittedMissing {
        /// Index known to be committed.
        commit: u64,
        /// Last index of the log.
        last: u64,
    },
    /// An entry is invalid.
    #[error("cannot start the raft member: entry {index} of its log is {problem}")]
    BadEntry {
        /// Its index.
        index: u64,
        /// What is wrong.
        problem: &'static str,
    },
    /// The snapshot is invalid.
    #[error("cannot start the raft member: its snapshot at {index} is {problem}")]
    BadSnapshot {
        /// Its index.
        index: u64,
        /// What is wrong.
        problem: &'static str,
    },
    /// The raft library refuses the state.
    #[error("cannot start the raft member: {0}")]
    Library(String),
}

/// Why a cluster cannot be rebuilt from this member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForceError {
    /// The state is damaged.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The member does not belong to the cluster any more.
    #[error("cannot make a cluster of raft member {0} alone: its log says it is not a member")]
    NotMember(RaftId),
    /// The address cannot be stored.
    #[error("cannot make a cluster at this address: it must have 1 to {max} bytes")]
    BadAddr {
        /// The limit, in bytes.
        max: usize,
    },
}

/// Returns the state of a new cluster's first member. Write the [`Persist`] before starting from
/// the [`Restored`].
pub fn bootstrap(first_member: &Member) -> (Restored, Persist) {
    let change = MemberChange::AddLearner(first_member.clone());
    let entry = change_entry(1, 1, &change);
    let hard_state = HardState { term: 1, vote: None, commit: 1 };
    let persist = Persist {
        number: 0,
        snapshot: None,
        entries: vec![entry.clone()],
        hard_state: Some(hard_state),
    };
    (Restored { hard_state, snapshot: None, entries: vec![entry] }, persist)
}

/// Returns the state of the first member of a cluster that starts in `term` from an imported
/// snapshot, with an empty log.
pub fn import(first_member: &Member, term: u64) -> (SnapshotMeta, HardState) {
    let (bootstrapped, _) = bootstrap(first_member);
    let snapshot = SnapshotMeta {
        index: bootstrapped.hard_state.commit,
        term,
        membership: last_membership(&bootstrapped),
    };
    assert!(term > 0 && snapshot.membership.is_last_voter(first_member.raft_id));
    let hard_state = HardState { term, ..bootstrapped.hard_state };
    (snapshot, hard_state)
}

/// Rebuilds a cluster from one surviving member by removing all others. The whole log is kept,
/// because entries that are not known to be committed may have been acknowledged. Write the
/// [`Persist`] before starting from the [`Restored`].
///
/// Only an operator may decide this: if other members are still alive, the cluster splits.
pub fn force_new_cluster(
    raft_id: RaftId,
    addr: &str,
    restored: Restored,
) -> Result<(Restored, Persist), ForceError> {
    if addr.is_empty() || addr.len() > MEMBER_TEXT_BYTES_MAX {
        return Err(ForceError::BadAddr { max: MEMBER_TEXT_BYTES_MAX });
    }
    let log = checked_log(restored.clone(), &Limits::default())?;
    let membership = last_membership(&restored);
    let survivor = membership.members.get(&raft_id).ok_or(ForceError::NotMember(raft_id))?;

    let mut changes = Vec::new();
    if membership.learners.contains(&raft_id) {
        changes.push(MemberChange::Promote(raft_id));
    }
    let others = membership.members.keys().filter(|id| **id != raft_id);
    changes.extend(others.map(|id| MemberChange::Remove(*id)));
    if survivor.addr != addr {
        changes
            .push(MemberChange::UpdateAddr(Member { addr: addr.to_owned(), ..survivor.clone() }));
    }

    let term = restored.hard_state.term + 1;
    let entries: Vec<Entry> = changes
        .iter()
        .zip(log.last() + 1..)
        .map(|(change, index)| change_entry(term, index, change))
        .collect();
    let commit = log.last() + entries.len() as u64;
    let hard_state = HardState { term, vote: Some(raft_id), commit };

    let mut restored = Restored { hard_state, ..restored };
    restored.entries.extend(entries.iter().cloned());
    assert!(last_membership(&restored).is_last_voter(raft_id), "a forced member is its own quorum");
    let persist = Persist { number: 0, snapshot: None, entries, hard_state: Some(hard_state) };
    Ok((restored, persist))
}

impl Restored {
    /// Returns the position of the last entry, committed or not, and the membership as of that
    /// entry.
    ///
    /// # Errors
    /// Fails if the log, the snapshot and the hard state are inconsistent.
    pub fn end(&self) -> Result<(LogPosition, Membership), StartError> {
        checked_log(self.clone(), &Limits::default())?;
        let last = self.entries.last().map(Entry::position);
        let ends = self.snapshot.iter().map(SnapshotMeta::position).chain(last);
        Ok((ends.max_by_key(|end| end.index).unwrap_or_default(), last_membership(self)))
    }
}

fn change_entry(term: u64, index: u64, change: &MemberChange) -> Entry {
    let data: Bytes = codec::encode_change(change);
    Entry { term, index, kind: EntryKind::ConfChange, data }
}

/// Membership after every entry of a checked log.
fn last_membership(restored: &Restored) -> Membership {
    let base = restored.snapshot.as_ref();
    let mut membership =
        base.map_or_else(Membership::default, |snapshot| snapshot.membership.clone());
    let covered = base.map_or(0, |snapshot| snapshot.index);

    let later = restored.entries.iter().filter(|entry| entry.index > covered);
    for entry in later.filter(|entry| entry.kind == EntryKind::ConfChange) {
        let change = codec::decode_change(&entry.data).expect("checked_log has read every change");
        membership.apply(&change);
    }
    membership
}

/// Validates the stored state and builds the in-memory log.
pub(crate) fn checked_log(restored: Restored, limits: &Limits) -> Result<MemLog, StartError> {
    let Restored { mut hard_state, snapshot, mut entries } = restored;
    let snapshot_end = snapshot.as_ref().map(SnapshotMeta::position).unwrap_or_default();
    if let Some(meta) = &snapshot {
        check_snapshot(meta)?;
    }
    check_entries(&entries, snapshot_end, hard_state.term, limits)?;

    // A log that ends before the snapshot is covered by it entirely.
    if entries.last().is_some_and(|last| last.index < snapshot_end.index) {
        entries.clear();
    }
    let mut entries: VecDeque<_> = entries.into_iter().map(convert::entry_to_raft).collect();

    // raft-rs needs the term of the entry before the first one. If the log overlaps the snapshot,
    // its first entry becomes that base.
    let base = match entries.front() {
        Some(first) if first.index <= snapshot_end.index => {
            let base = LogPosition { index: first.index, term: first.term };
            entries.pop_front();
            base
        }
        _ => snapshot_end,
    };

    let last = base.index + entries.len() as u64;
    if hard_state.commit > last {
        return Err(StartError::CommittedMissing { commit: hard_state.commit, last });
    }
    // The commit index is written lazily; a snapshot contains only what was committed.
    hard_state.commit = hard_state.commit.max(snapshot_end.index);
    Ok(MemLog::new(hard_state, snapshot, base, entries))
}

fn check_snapshot(meta: &SnapshotMeta) -> Result<(), StartError> {
    let index = meta.index;
    if index == 0 || meta.term == 0 {
        return Err(StartError::BadSnapshot { index, problem: "empty" });
    }
    if !meta.membership.is_consistent() {
        return Err(StartError::BadSnapshot { index, problem: "without a consistent membership" });
    }
    Ok(())
}

/// Checks that the entries continue or overlap the snapshot, and that none is newer than `term`.
fn check_entries(
    entries: &[Entry],
    snapshot_end: LogPosition,
    term: u64,
    limits: &Limits,
) -> Result<(), StartError> {
    let Some(first) = entries.first() else {
        if term < snapshot_end.term {
            return Err(StartError::BadSnapshot {
                index: snapshot_end.index,
                problem: "of a later term than the vote",
            });
        }
        return Ok(());
    };

    let after_snapshot = snapshot_end.index + 1;
    if first.index == 0 || first.index > after_snapshot {
        return Err(StartError::Gap { expected: after_snapshot, found: first.index });
    }

    // If the log overlaps the snapshot, the term before its first entry is unknown.
    let mut previous = if first.index == after_snapshot {
        snapshot_end
    } else {
        LogPosition { index: first.index - 1, term: 0 }
    };
    for entry in entries {
        if entry.index != previous.index + 1 {
            return Err(StartError::Gap { expected: previous.index + 1, found: entry.index });
        }

        let problem = if entry.term < previous.term || entry.term > term || entry.term == 0 {
            Some("of an impossible term")
        } else if entry.index == snapshot_end.index && entry.term != snapshot_end.term {
            Some("not the one its snapshot ends with")
        } else {
            validate::content_problem(entry, limits.entry_bytes_max)
        };
        if let Some(problem) = problem {
            return Err(StartError::BadEntry { index: entry.index, problem });
        }
        previous = entry.position();
    }
    Ok(())
}
