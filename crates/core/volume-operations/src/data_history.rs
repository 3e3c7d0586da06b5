//! The leader's part in the history of a volume's data: what nodes must know about it, and how a
//! restore continues it.
//!
//! The repository has the order of the backups, and only nodes read it. The leader adds what has
//! happened since the last backup, and keeps that in the claim. See `design/data-history.md`.

use cluster_state::State;
use types::backup::Snapshot;
use types::data_history::{DataHistory, Position, Standing, StoredBackup, number_at};
use types::generation::Generation;
use types::level::DATA_HISTORY;
use types::operation::{OperationKind, Phase};
use types::{Claim, Operation};

use crate::history::is_current;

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
}

/// Returns what the cluster state knows about the repository of `volume` and `slot`, which an
/// operation uses. Returns `None` while the feature level has no history.
pub fn known_history<'a>(
    view: &'a State,
    operation: &Operation,
    volume: &str,
    slot: u64,
) -> Option<KnownHistory<'a>> {
    if view.feature_level() < DATA_HISTORY {
        return None;
    }

    let number = number_at(operation.meta.created_at);
    let Some(claim) = view.claim(volume, slot) else {
        let generation = if volume.is_empty() { view.epoch() } else { 0 };
        let next = Position { generation, number };
        return Some(KnownHistory { next, ..KnownHistory::default() });
    };

    let restored = claim.history.restored.as_ref().map(|backup| &backup.snapshot);
    let after_restore = restored.map_or(0, |snapshot| snapshot.position.number.saturating_add(1));
    Some(KnownHistory {
        next: Position { generation: claim.generation.number, number: number.max(after_restore) },
        is_confirmed: claim.generation.epoch == view.epoch(),
        compares_record: claim.node == operation.node && has_telling_record(view, claim),
        recorded_number: recorded_number(view, claim),
        has_setback: claim.history.setback.is_some(),
        restored,
    })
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
    known: &DataHistory,
    restore: &Operation,
    generation: &Generation,
) -> DataHistory {
    if view.feature_level() < DATA_HISTORY {
        return DataHistory::default();
    }
    let OperationKind::Restore(work) = &restore.work else {
        // A local snapshot may be from after a setback, so that stays.
        return DataHistory { restored: None, ..known.clone() };
    };
    if (&work.source, work.source_slot) != (&restore.volume, restore.slot) {
        return DataHistory::default();
    }

    // A node of 0.6.0 reports no number.
    let number = restore.outcome.history.position.number.max(number_at(restore.meta.created_at));
    let restored = restore.outcome.snapshots.first().map(|snapshot| StoredBackup {
        target: restore.target.clone(),
        snapshot: Snapshot {
            position: Position { generation: generation.number, number },
            standing: Standing::Restored,
            ..summary(snapshot)
        },
    });
    DataHistory { chosen_at: view.time(), restored: restored.map(Box::new), setback: None }
}

/// Returns a snapshot without its lists, which a claim does not need.
pub(crate) fn summary(snapshot: &Snapshot) -> Snapshot {
    Snapshot { inner_volumes: Vec::new(), images: Vec::new(), ..snapshot.clone() }
}
