//! The oracle: the authoritative history of commits and client responses. Every manager is compared
//! with it, and every transaction is checked once.

mod state_backup;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cluster_state::{Change, Commit, State};
use invariants::{Checker, Replication, Verdict, Violation, first_difference};
use types::{Task, TaskId, TaskState, Timestamp};

use crate::script::rng::{fold, mix};

pub(crate) use state_backup::Backup;

/// The number of versions between full state comparisons.
const FULL_COMPARISON_EVERY: u64 = 128;

/// One committed transaction.
struct CommitRecord {
    /// Hash of its encoded form.
    hash: u64,
    /// The resulting cluster state.
    state: State,
    /// Hash of what watchers see of it.
    seen: u64,
    /// The result on the first manager that decoded it from the log.
    replayed: Option<Replayed>,
}

/// The cached result of applying an entry, shared by all managers that had an equal state.
struct Replayed {
    /// Identifies a group of managers that have equal states at equal versions.
    lineage: u64,
    state: State,
    /// The transaction's changes, or `None` if the lineage starts here.
    commit: Option<Arc<Commit>>,
    /// Whether the state was fully compared with the oracle's.
    compared: bool,
}

/// The response that a client received for a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Acknowledged,
    Refused,
}

/// The authoritative history.
#[derive(Default)]
pub(crate) struct Oracle {
    checker: Checker,
    records: Vec<CommitRecord>,
    empty: State,
    answers: BTreeMap<u64, (u64, Answer)>,
    by_hash: BTreeMap<u64, u64>,
    /// The number of lineages.
    lineages: u64,
    /// The checker for the raft invariants.
    pub(crate) members: Replication,
    /// Tasks whose assignments changed after the backup that was restored.
    overtaken: BTreeSet<TaskId>,
    /// The latest version that was acknowledged to a client.
    pub(crate) newest_ack: u64,
}

/// Hash of an encoded transaction.
pub(crate) fn hash_of(data: &Bytes) -> u64 {
    data.chunks(8).fold(data.len() as u64, |hash, chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        fold(hash, mix(u64::from_le_bytes(word)))
    })
}

impl Oracle {
    /// Returns the latest committed state.
    pub(crate) fn state(&self) -> &State {
        self.records.last().map_or(&self.empty, |f| &f.state)
    }

    pub(crate) fn checker(&self) -> &Checker {
        &self.checker
    }

    fn record(&self, version: u64) -> Option<&CommitRecord> {
        self.records.get(index_of(version)?)
    }

    /// Returns the lineage of a state. If the state equals a cached one, including its indexes, it
    /// is replaced by that one. Otherwise it starts a new lineage.
    pub(crate) fn lineage(&mut self, state: &mut State) -> u64 {
        let record = index_of(state.version()).and_then(|v| self.records.get_mut(v));
        let Some(record) = record else { return 0 };
        match &record.replayed {
            Some(known) if known.state == *state => {
                *state = known.state.clone();
                return known.lineage;
            }
            _ => self.lineages += 1,
        }
        let lineage = self.lineages;
        record.replayed.get_or_insert_with(|| Replayed {
            lineage,
            state: state.clone(),
            commit: None,
            compared: false,
        });
        lineage
    }

    /// Returns the cached result of applying a transaction in this lineage.
    pub(crate) fn replayed(
        &self,
        lineage: u64,
        version: u64,
        hash: u64,
    ) -> Option<(State, Arc<Commit>)> {
        let record = self.record(version).filter(|f| f.hash == hash)?;
        let known = record.replayed.as_ref().filter(|r| r.lineage == lineage)?;
        Some((known.state.clone(), known.commit.clone()?))
    }

    /// Caches the result of applying a transaction in this lineage.
    pub(crate) fn remember(&mut self, lineage: u64, state: &State, commit: &Arc<Commit>) {
        let record = index_of(commit.version).and_then(|v| self.records.get_mut(v));
        if let Some(record) = record.filter(|f| f.replayed.is_none()) {
            record.replayed = Some(Replayed {
                lineage,
                state: state.clone(),
                commit: Some(commit.clone()),
                compared: commit.version.is_multiple_of(FULL_COMPARISON_EVERY),
            });
        }
    }

    /// Checks a manager's state after it has applied the entry with this hash.
    ///
    /// # Errors
    /// If managers differ, or the transaction broke an invariant.
    pub(crate) fn applied(
        &mut self,
        hash: u64,
        (commit, state): (&Commit, &State),
        now: Timestamp,
    ) -> Verdict {
        let version = commit.version;
        let known = self.records.len() as u64;
        if version == known + 1 {
            if let Some(earlier) = self.by_hash.insert(hash, version) {
                let text = format!("transaction {earlier} is applied again as {version}");
                return Err(Violation::new("R6", text));
            }
            let before = self.state().clone();
            self.records.push(CommitRecord {
                hash,
                state: state.clone(),
                seen: seen_of(commit),
                replayed: None,
            });

            // Earlier releases had other rules. U2 checks what the migration makes of their data.
            if before.awaits_migration() {
                return Ok(());
            }
            return self.checker.check((&before, state), commit, now);
        }
        let Some(record) = self.record(version) else {
            let text = format!("version {version} is applied, {known} is the newest");
            return Err(Violation::new("R3", text));
        };
        if record.hash != hash {
            let text = format!("version {version} is another transaction on two managers");
            return Err(Violation::new("R3", text));
        }
        let differs = rows_differ(commit, state, &record.state);
        if let Some(what) = differs {
            return Err(Violation::new("R7", format!("at version {version}: {what}")));
        }
        if version.is_multiple_of(FULL_COMPARISON_EVERY) {
            same("R7", state, &record.state)?;
        }
        Ok(())
    }

    /// R8: checks that a state loaded from a snapshot is one that was committed.
    pub(crate) fn restored(&mut self, state: &State) -> Verdict {
        let version = state.version();
        let record = index_of(version).and_then(|v| self.records.get_mut(v));
        let Some(record) = record else {
            let text = format!("version {version} never was");
            return if version == 0 { Ok(()) } else { Err(Violation::new("R8", text)) };
        };
        let known = record.replayed.as_mut().filter(|r| r.state == *state);
        if known.as_ref().is_none_or(|r| !r.compared) {
            same("R8", state, &record.state)?;
        }
        if let Some(known) = known {
            known.compared = true;
        }
        Ok(())
    }

    /// Returns the committed state at a version.
    pub(crate) fn at(&self, version: u64) -> Option<&State> {
        self.record(version).map(|record| &record.state)
    }

    /// Discards the history after a backup, and continues from the restored state.
    pub(crate) fn rewind(&mut self, backup: &Backup, restored: &State) {
        let (version, lost) = (backup.cluster_state.version(), self.state().clone());
        assert_eq!(restored.version(), version + 1, "B1: a restore is one write");
        let orders = |task: &Task| {
            // A global service's task has a node before it is assigned.
            let is_assigned = task.status.state >= TaskState::Assigned;
            (task.node_id, is_assigned, task.desired_state)
        };
        let is_overtaken = |task: &&Arc<Task>| {
            let newest = lost.tasks().get(task.id);
            newest.is_none_or(|newest| orders(newest) != orders(task))
        };
        let tasks = backup.cluster_state.tasks().iter();
        self.overtaken.extend(tasks.filter(is_overtaken).map(|t| t.id));
        self.records.truncate(index_of(version).map_or(0, |at| at + 1));
        self.records.push(CommitRecord {
            hash: 0,
            state: restored.clone(),
            seen: 0,
            replayed: None,
        });
        self.by_hash.retain(|_, at| *at <= version);
        let kept = &self.by_hash;
        self.answers
            .retain(|_, (hash, answer)| *answer == Answer::Refused || kept.contains_key(hash));
        self.checker = backup.checker.clone();
        (self.members, self.newest_ack) = (Replication::default(), version);
    }

    /// Whether a node may have an assignment for this task that a restore has lost.
    pub(crate) fn is_overtaken(&self, task: TaskId) -> bool {
        self.overtaken.contains(&task)
    }

    /// R11: checks that `commit` is exactly the one that follows version `seen`.
    pub(crate) fn watched(&self, seen: u64, commit: &Commit) -> Verdict {
        let version = commit.version;
        if version != seen + 1 {
            let text = format!("a watch that has seen {seen} is shown {version}");
            return Err(Violation::new("R11", text));
        }
        if self.record(version).is_none_or(|f| f.seen != seen_of(commit)) {
            let text = format!("a watch is shown something else than version {version}");
            return Err(Violation::new("R11", text));
        }
        Ok(())
    }

    /// R1: records an acknowledged write, and checks that it is committed.
    pub(crate) fn acknowledged(&mut self, serial: u64, hash: u64) -> Verdict {
        self.answers.insert(serial, (hash, Answer::Acknowledged));
        let version = self.by_hash.get(&hash).copied();
        self.newest_ack = self.newest_ack.max(version.unwrap_or(0));
        self.check_answer(serial)
    }

    /// R6: records a rejected write, and checks that it is not committed.
    pub(crate) fn refused(&mut self, serial: u64, hash: u64) -> Verdict {
        self.answers.insert(serial, (hash, Answer::Refused));
        self.check_answer(serial)
    }

    /// Checks all recorded responses again.
    pub(crate) fn check_answers(&self) -> Verdict {
        self.answers.keys().try_for_each(|s| self.check_answer(*s))
    }

    pub(crate) fn acknowledged_count(&self) -> usize {
        let answers = self.answers.values();
        answers.filter(|a| a.1 == Answer::Acknowledged).count()
    }

    fn check_answer(&self, serial: u64) -> Verdict {
        let Some((hash, answer)) = self.answers.get(&serial) else {
            return Ok(());
        };
        let there = self.by_hash.contains_key(hash);
        match answer {
            Answer::Acknowledged if !there => {
                let text = format!("write {serial} was acknowledged and is not committed");
                Err(Violation::new("R1", text))
            }
            Answer::Refused if there => {
                let text = format!("write {serial} was refused and is committed");
                Err(Violation::new("R6", text))
            }
            _ => Ok(()),
        }
    }
}

/// Returns a version's index in the history. Version 0 has none.
fn index_of(version: u64) -> Option<usize> {
    usize::try_from(version.checked_sub(1)?).ok()
}

/// Hashes a commit's time and the kinds of its changes, in order.
fn seen_of(commit: &Commit) -> u64 {
    let start = fold(commit.version, commit.at.0);
    let one = |hash, c: &Change| {
        let ends = u64::from(c.is_create()) | u64::from(c.is_remove()) << 1;
        fold(hash, (c.kind() as u64) << 2 | ends)
    };
    commit.changes.iter().fold(start, one)
}

pub(crate) fn same(rule: &'static str, state: &State, truth: &State) -> Verdict {
    match first_difference(state, truth) {
        None => Ok(()),
        Some(what) => {
            let text = format!("tables differ at version {}: {what}", state.version());
            Err(Violation::new(rule, text))
        }
    }
}

/// Compares the objects that a commit wrote with the oracle's.
fn rows_differ(commit: &Commit, state: &State, truth: &State) -> Option<String> {
    let differs = |change: &&Change| match change {
        Change::Task(d) => {
            let id = d.latest().id;
            state.tasks().get(id) != truth.tasks().get(id)
        }
        Change::Service(d) => {
            let id = d.latest().id;
            state.services().get(id) != truth.services().get(id)
        }
        Change::Node(d) => {
            let id = d.latest().id;
            state.nodes().get(id) != truth.nodes().get(id)
        }
        _ => false,
    };
    let found = commit.changes.iter().find(differs);
    found.map(|change| format!("{change:?}"))
}
