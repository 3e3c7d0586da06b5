//! The leader's part in the history of a volume's data: what nodes must know about it, and how a
//! restore continues it.
//!
//! The repository has the order of the backups, and only nodes read it. The leader adds what has
//! happened since the last backup, and keeps that in the claim. See `design/data-history.md`.

use std::time::Duration;

use cluster_state::State;
use types::backup::Snapshot;
use types::data_history::{
    DataHistory, Position, Standing, StoredBackup, UNDOS_MAX, Undo, number_at,
};
use types::generation::Generation;
use types::operation::{OperationKind, Phase};
use types::{Claim, Operation, OperationId};

use crate::history::is_current;

/// How far a backup's number may exceed the time of its start, and still count as that time.
const NUMBER_SLACK: Duration = Duration::from_secs(60);

/// What the node of an operation is told about the data in its repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownHistory<'a> {
    /// The generation that the data has now, and the lowest number that the operation may take.
    pub next: Position,
    /// Whether no recovery of the cluster state can have lost a later generation.
    pub is_confirmed: bool,
    /// Whether the node has the volume, and its record there shows how old the data is.
    pub compares_record: bool,
    /// The number that the record must have reached.
    pub recorded_number: Option<u64>,
    /// Whether a setback awaits a user's choice.
    pub has_setback: bool,
    /// The snapshot that the volume was last restored from, with the position of the restore.
    pub restored: Option<&'a Snapshot>,
    /// The undos since then, oldest first.
    pub undos: &'a [Undo],
}

/// Returns what the cluster state knows about the repository of `volume` and `slot`, which an
/// operation uses.
pub fn known_history<'a>(
    view: &'a State,
    operation: &Operation,
    volume: &str,
    slot: u64,
) -> KnownHistory<'a> {
    let number = number_at(operation.meta.created_at);
    let Some(claim) = view.claim(volume, slot) else {
        let generation = if volume.is_empty() { view.epoch() } else { 0 };
        let next = Position { generation, number };
        return KnownHistory { next, ..KnownHistory::default() };
    };

    let restored = claim.history.restored.as_ref().map(|backup| &backup.snapshot);
    let number = number.max(last_return(&claim.history).saturating_add(1));
    KnownHistory {
        next: Position { generation: claim.generation.number, number },
        is_confirmed: claim.generation.epoch == view.epoch(),
        compares_record: claim.node == operation.node && has_telling_record(view, claim),
        recorded_number: recorded_number(view, claim),
        has_setback: claim.history.setback.is_some(),
        restored,
        undos: &claim.history.undos,
    }
}

/// Returns the number of the last restore or undo, or 0 if there is none.
fn last_return(history: &DataHistory) -> u64 {
    let restore = history.restored.as_ref().map(|backup| backup.snapshot.position);
    let undo = history.undos.last().map(|undo| undo.position);
    undo.or(restore).map_or(0, |position| position.number)
}

/// Returns the number of a backup that has succeeded.
pub(crate) fn number_of(backup: &Operation) -> u64 {
    // Stored by 0.6.0, whose backups have no number.
    backup.outcome.history.position.number.max(number_at(backup.meta.created_at))
}

/// Whether the record beside a volume is as old as its data. The older disk of a replicated volume
/// gets the newer data from the other copy.
pub(crate) fn has_telling_record(view: &State, claim: &Claim) -> bool {
    view.replication_group_of(&claim.volume).is_none()
}

/// Returns the number that the claim's node has recorded beside the present copy, if it has taken a
/// backup of it, and no setback is known yet.
pub fn recorded_number(view: &State, claim: &Claim) -> Option<u64> {
    if claim.history.setback.is_some() || !has_telling_record(view, claim) {
        return None;
    }

    let backup = last_backup(view, claim)?;
    let report = &backup.outcome.history;
    let is_of_this_copy =
        backup.node == claim.node && report.position.generation == claim.generation.number;
    (is_of_this_copy && report.is_recorded).then_some(report.position.number)
}

/// Returns the last successful backup of a claim, on any target.
pub(crate) fn last_backup<'a>(view: &'a State, claim: &Claim) -> Option<&'a Operation> {
    view.operations()
        .iter()
        .map(|operation| &**operation)
        .filter(|operation| operation.volume == claim.volume && operation.slot == claim.slot)
        .filter(|operation| matches!(operation.work, OperationKind::Backup { .. }))
        .filter(|backup| backup.phase == Phase::Done && is_current(view, backup))
        .max_by_key(|backup| backup.meta.created_at)
}

/// Returns the backup that a claim was restored from, unless its data has been backed up since.
pub(crate) fn restored_backup<'a>(view: &State, claim: &'a Claim) -> Option<&'a StoredBackup> {
    let restored = claim.history.restored.as_deref()?;
    let is_outdated = last_backup(view, claim)
        .is_some_and(|backup| backup.meta.created_at > claim.history.chosen_at);
    (!is_outdated && view.target(&restored.target).is_some()).then_some(restored)
}

/// Returns the history of a claim whose data a restore has replaced, and which gets `generation`.
pub(crate) fn after_restore(
    view: &State,
    claim: &Claim,
    restore: &Operation,
    generation: &Generation,
) -> DataHistory {
    if let Some(undo) = restore.as_snapshot_restore() {
        return after_undo(view, claim, undo.snapshot, generation);
    }
    let is_in_place = matches!(&restore.work, OperationKind::Restore(work)
        if (&work.source, work.source_slot) == (&restore.volume, restore.slot));
    if !is_in_place {
        return DataHistory::default();
    }

    // The number is never lower than the one in the order, even if the node reports none.
    let number = restore.outcome.history.position.number.max(number_at(restore.meta.created_at));
    let restored = restore.outcome.snapshots.first().map(|snapshot| StoredBackup {
        target: restore.target.clone(),
        snapshot: Snapshot {
            position: Position { generation: generation.number, number },
            standing: Standing::Restored,
            ..summary(snapshot)
        },
    });
    DataHistory {
        chosen_at: view.time(),
        restored: restored.map(Box::new),
        ..DataHistory::default()
    }
}

/// Returns the history of a claim that has returned to the local snapshot of the operation
/// `snapshot`.
fn after_undo(
    view: &State,
    claim: &Claim,
    snapshot: OperationId,
    generation: &Generation,
) -> DataHistory {
    let last_step = last_backup(view, claim).map_or(0, number_of).max(last_return(&claim.history));
    let number = number_at(view.time()).max(last_step).saturating_add(1);
    let undo = Undo {
        position: Position { generation: generation.number, number },
        back_to: last_number_before(view, claim, snapshot).unwrap_or_default(),
    };

    // A local snapshot may be from after a setback, so that stays.
    let mut history = DataHistory { restored: None, ..claim.history.clone() };
    history.undos.push(undo);
    history.undos.drain(..history.undos.len().saturating_sub(UNDOS_MAX));
    history
}

/// Returns the highest number that a step from before a local snapshot can have, if that is known.
fn last_number_before(view: &State, claim: &Claim, snapshot: OperationId) -> Option<u64> {
    let captured_at = view.operations().get(snapshot)?.as_snapshot()?.captured_at?;
    let at_capture = number_at(captured_at);
    let Some(backup) = last_backup(view, claim) else {
        return Some(at_capture);
    };

    // Numbers that a wrong clock has raised do not tell on which side of the capture they are.
    if number_of(backup) > number_at(backup.meta.created_at.plus(NUMBER_SLACK)) {
        return None;
    }

    // A backup that was under way may have read the volume after the capture.
    let has_ended_later = backup.meta.updated_at > captured_at;
    let before_backup = number_of(backup).saturating_sub(1);
    Some(if has_ended_later { at_capture.min(before_backup) } else { at_capture })
}

/// Returns a snapshot without its lists, which a claim does not need.
pub(crate) fn summary(snapshot: &Snapshot) -> Snapshot {
    Snapshot { inner_volumes: Vec::new(), images: Vec::new(), ..snapshot.clone() }
}
