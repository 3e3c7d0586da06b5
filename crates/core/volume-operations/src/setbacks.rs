//! Notices data that has gone backwards, and says what a user can do about it.
//!
//! ```text
//! no setback ── a node's observation ──> setback ── a restore, or a pin ──> no setback
//! ```
//!
//! A setback stops no task, but a database does not start on an emptied volume. It is stored in the
//! claim with the last good backup, and only a user's choice ends it. Each choice begins a
//! generation, and observations about earlier generations do not count. See
//! `design/data-history.md`.

use cluster_state::{Action, State};
use types::data_history::{Cause, DataHistory, Setback, StoredBackup};
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::{Claim, Entropy, Meta, NodeId, NodeRole, Operation, OperationId, Refusal, Task};
use volume_claims::{Data, next_generation};

use crate::data_history::{
    has_telling_record, last_backup, recorded_number, restored_backup, summary,
};
use crate::empty_backups::is_outgrown;
use crate::history::{History, Repository};
use crate::replicated::check_access;

/// Returns the action for a node that has not found `number` in the record beside a claim's copy.
/// The node has read the record after it had received the number, so no backup can be in between.
pub fn after_missed_number(
    view: &State,
    claim: &Claim,
    number: u64,
    cause: Cause,
) -> Option<Action> {
    if recorded_number(view, claim) != Some(number) {
        return None;
    }
    open(claim, cause, last_good(view, claim)?)
}

/// Returns the action for a node whose copy of a claim has an earlier generation than it had in
/// the node's last report.
pub fn after_lost_generation(view: &State, claim: &Claim) -> Option<Action> {
    if !has_telling_record(view, claim) {
        return None;
    }
    open(claim, Cause::OlderDisk, last_good(view, claim)?)
}

/// Returns the action for a task that starts on a claim's copy, in which its node has found no
/// file.
pub fn after_empty_start(view: &State, claim: &Claim, task: &Task) -> Option<Action> {
    // The node may have looked as early as when it got the task.
    let began = task.meta.created_at;
    let had_files = if let Some(restored) = restored_backup(view, claim) {
        claim.history.chosen_at < began && restored.snapshot.bytes > 0
    } else {
        let backup = last_backup(view, claim)?;
        backup.meta.created_at < began && had_files(backup) && !is_replaced(view, claim, backup)
    };

    // A replicated volume looks empty until its node has mounted the data.
    if !had_files || check_access(view, &claim.volume, claim.node).is_err() {
        return None;
    }
    open(claim, Cause::Emptied, last_good(view, claim)?)
}

fn had_files(backup: &Operation) -> bool {
    let mut snapshots = backup.outcome.snapshots.iter();
    let has_seen_files = backup.outcome.history.has_files && !is_outgrown(backup);
    has_seen_files || snapshots.any(|one| !one.is_dump && one.bytes > 0)
}

/// Whether a user has chosen other data since a backup.
fn is_replaced(view: &State, claim: &Claim, backup: &Operation) -> bool {
    let is_later_undo = |operation: &Operation| {
        operation.as_snapshot_restore().is_some()
            && operation.phase == Phase::Done
            && operation.concerns_copy(&claim.volume, claim.slot)
            && operation.meta.updated_at > backup.meta.created_at
    };
    claim.history.chosen_at >= backup.meta.created_at
        || view.operations().iter().any(|operation| is_later_undo(operation))
}

/// Returns the action for what the node of a backup or a listing has found. `view` does not have
/// that result yet.
pub(crate) fn after_operation(view: &State, done: &Operation) -> Option<Action> {
    let report = &done.outcome.history;
    let cause = report.setback?;
    let claim = view.claim(&done.volume, done.slot)?;
    if claim.node != done.node || claim.generation.number != report.position.generation {
        return None;
    }

    let found = report
        .last_good
        .as_deref()
        .map(|snapshot| StoredBackup { target: done.target.clone(), snapshot: summary(snapshot) });

    // A backup that was not compared with the repository may be of the older disk itself.
    let is_proven = |known: &StoredBackup| {
        last_backup(view, claim).is_none_or(|backup| {
            let mut snapshots = backup.outcome.snapshots.iter();
            backup.outcome.history.is_recorded || snapshots.all(|one| one.id != known.snapshot.id)
        })
    };
    let known = last_good(view, claim).filter(|known| found.is_none() || is_proven(known));
    let candidates = found.into_iter().chain(known);
    open(claim, cause, candidates.max_by_key(|backup| backup.snapshot.step())?)
}

/// Returns the last backup that the state knows of the claim's data from before any setback.
fn last_good(view: &State, claim: &Claim) -> Option<StoredBackup> {
    if let Some(setback) = &claim.history.setback {
        return Some(setback.last_good.clone());
    }
    if let Some(restored) = restored_backup(view, claim) {
        return Some(restored.clone());
    }

    let backup = last_backup(view, claim)?;
    let snapshot = backup.outcome.snapshots.first().filter(|one| one.origin == claim.origin())?;
    Some(StoredBackup { target: backup.target.clone(), snapshot: summary(snapshot) })
}

/// Returns the action that stores a setback. A known one changes only for a later last good backup,
/// or for the proof of what was a doubt.
fn open(claim: &Claim, cause: Cause, last_good: StoredBackup) -> Option<Action> {
    let mut setback = Setback { cause, last_good };
    if let Some(known) = claim.history.setback.as_deref() {
        if known.cause != Cause::NoRecord {
            setback.cause = known.cause;
        }
        if setback == *known {
            return None;
        }
    }

    let mut next = claim.clone();
    next.history.setback = Some(Box::new(setback));
    Some(Action::Update(next.into()))
}

/// Returns the action with which a user accepts the present data of a claim, if it has a setback.
pub fn accept(view: &State, claim: &Claim) -> Option<Action> {
    let setback = claim.history.setback.as_ref()?;

    // The cluster state may have gone back with the disk, and forgotten the latest generation.
    let mut generation = next_generation(view, claim, Data::Same);
    let of_last_good = setback.last_good.snapshot.position.generation;
    generation.number = generation.number.max(of_last_good.saturating_add(1));

    let history = DataHistory { chosen_at: view.time(), ..DataHistory::default() };
    Some(Action::Update(Claim { generation, history, ..claim.clone() }.into()))
}

/// Returns the listings with which a manager that has connected compares its volumes with their
/// backups. The cluster state is on its disk too, so only the targets can show that it is older.
pub fn comparisons(view: &State, node: NodeId, entropy: &mut dyn Entropy) -> Vec<Action> {
    let is_manager = view.nodes().get(node).is_some_and(|node| node.role == NodeRole::Manager);
    if !is_manager {
        return Vec::new();
    }

    let is_due = |Repository { subject: (volume, slot), target }: &Repository| {
        let is_under_way = view.operations().iter().any(|operation| {
            operation.is_active()
                && operation.work == OperationKind::List
                && (operation.node, &operation.target) == (node, target)
                && operation.concerns_copy(volume, *slot)
        });
        let is_held = |claim: &Claim| claim.node == node && has_telling_record(view, claim);
        !is_under_way && view.claim(volume, *slot).is_some_and(|claim| is_held(claim))
    };
    let listing = |Repository { subject: (volume, slot), target }| Operation {
        id: OperationId::random(entropy),
        meta: Meta::default(),
        volume,
        slot,
        node,
        target,
        work: OperationKind::List,
        phase: Phase::Assigned,
        outcome: OperationOutcome::default(),
    };

    let repositories = History::of(view).latest.into_keys();
    repositories.filter(is_due).map(listing).map(|list| Action::Create(list.into())).collect()
}

/// Describes the setback of a claim, if it has one, with the two commands that end it.
pub fn describe(view: &State, claim: &Claim) -> Option<Refusal> {
    let Setback { cause, last_good } = claim.history.setback.as_deref()?;
    let StoredBackup { target, snapshot } = last_good;
    let volume = &claim.volume;
    let node = view.node_name(claim.node);

    let finding = match cause {
        Cause::OlderDisk => format!("has gone backwards, because node {node} has an older disk"),
        Cause::Emptied => {
            format!("has gone backwards, because a task has found it empty on node {node}")
        }
        Cause::NoRecord => format!(
            "may have gone backwards, because its record on node {node} is missing or damaged"
        ),
    };
    let id = format!("{:.8}", snapshot.id);
    let time = format!("{:.19}Z", snapshot.time.to_string());

    let slot = if view.claims_of(volume).nth(1).is_some() {
        format!(" --slot {}", claim.slot)
    } else {
        String::new()
    };
    let source = format!("{volume}{slot} --target {target}");
    let restore = if snapshot.is_dump {
        format!("fetch that dump with `swarmctl volume restore {source} --snapshot {id} --as NAME`")
    } else {
        format!("restore it with `swarmctl volume restore {source} --snapshot {id}`")
    };

    // Two nodes may have the same name.
    let namesakes = view.nodes().iter().filter(|other| view.node_name(other.id) == node).count();
    let node = if namesakes == 1 { node } else { claim.node.to_string() };
    Some(Refusal::new(
        format!("volume {volume:?} {finding}; its last good backup is {id} of {time}"),
        format!(
            "{restore}, or accept the present data with `swarmctl volume pin {volume} {node}{slot}`"
        ),
    ))
}
