//! Which volumes are captured at one moment.
//!
//! Nothing is stored about such a group. Its backups are those that one transaction has created on
//! one node.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::backup::Method;
use types::members::{is_member, stack_of};
use types::operation::{OperationKind, Phase};
use types::{NodeId, Operation, OperationId, Task};

use crate::schedule::Subject;

/// Returns `first` and the candidates that a task or a project on `node` writes together with it,
/// transitively. Tasks that have ended count too, so that a group outlasts a restart.
pub(crate) fn written_together(
    view: &State,
    node: NodeId,
    first: &Subject,
    is_candidate: impl Fn(&Subject) -> bool,
) -> BTreeSet<Subject> {
    let written_by = |task: &Task| -> BTreeSet<Subject> {
        volume_claims::uses(view, task)
            .into_iter()
            .filter(|used| !used.mount.readonly)
            .filter_map(|used| Some((used.volume, used.slot?)))
            .filter(&is_candidate)
            .collect()
    };

    // Each task links the volumes that it writes, and so does each project. The members of a set
    // take turns, so that the set keeps its quorum.
    let mut links = Vec::new();
    let mut projects: BTreeMap<&str, BTreeSet<Subject>> = BTreeMap::new();
    for task in view.tasks().on_node(node) {
        let written = written_by(task);
        if let Some(project) = stack_of(&task.service_spec)
            && !is_member(&task.service_spec)
        {
            // The whole project may have been too much, so a retry takes less.
            let working = written.iter().filter(|subject| !has_failed(view, subject));
            projects.entry(project).or_default().extend(working.cloned());
        }
        links.push(written);
    }
    links.extend(projects.into_values().filter(|volumes| fit_together(view, node, volumes)));

    let mut group = BTreeSet::from([first.clone()]);
    while let Some(index) = links.iter().position(|link| !link.is_disjoint(&group)) {
        group.extend(links.swap_remove(index));
    }
    group
}

/// Returns whether a node has room for copies of all these volumes at once, as far as their last
/// backups tell.
fn fit_together(view: &State, node: NodeId, volumes: &BTreeSet<Subject>) -> bool {
    let last_size = |(volume, slot): &Subject| {
        let operations = view.operations().iter().filter(|it| snapshot_trigger(it).is_some());
        let backups = operations.filter(|it| (&it.volume, it.slot) == (volume, *slot));
        backups.flat_map(|it| &it.outcome.snapshots).map(|snapshot| snapshot.bytes).max()
    };

    let needed = volumes.iter().filter_map(last_size).fold(0, u64::saturating_add);
    let room = view.nodes().get(node).and_then(|node| node.conditions().room_for_copies());
    room.is_none_or(|room| needed <= room)
}

/// Returns whether the last backup of a volume has failed. A success removes that record.
fn has_failed(view: &State, (volume, slot): &Subject) -> bool {
    view.operations().iter().any(|operation| {
        operation.phase == Phase::Failed
            && (&operation.volume, operation.slot) == (volume, *slot)
            && snapshot_trigger(operation).is_some()
    })
}

/// Returns the active backups that capture their volumes in the same pause as `backup`, including
/// itself. The list is empty unless `backup` takes a snapshot of a volume.
pub fn captured_together(view: &State, backup: &Operation) -> Vec<OperationId> {
    let Some(trigger) = snapshot_trigger(backup) else {
        return Vec::new();
    };

    let subject_of = |other: &Operation| (other.volume.clone(), other.slot);
    let mut backups: Vec<&Operation> = view.operations().iter().map(|other| &**other).collect();
    backups.retain(|other| {
        other.is_active()
            && (other.node, other.meta.created_at) == (backup.node, backup.meta.created_at)
            && snapshot_trigger(other) == Some(trigger)
    });

    // Unrelated volumes are often due at the same time.
    if trigger == Trigger::Schedule && backups.len() > 1 {
        let due: BTreeSet<_> = backups.iter().map(|other| subject_of(other)).collect();
        let group = written_together(view, backup.node, &subject_of(backup), |subject| {
            due.contains(subject)
        });
        backups.retain(|other| group.contains(&subject_of(other)));
    }
    backups.iter().map(|other| other.id).collect()
}

/// What has started a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Schedule,
    Request,
}

/// Returns what has started a snapshot of a volume, or `None` for any other operation.
fn snapshot_trigger(operation: &Operation) -> Option<Trigger> {
    match operation.work {
        OperationKind::Backup { method: Method::Snapshot(_), retention }
            if !operation.volume.is_empty() =>
        {
            // Only scheduled backups apply a retention policy.
            Some(if retention.is_some() { Trigger::Schedule } else { Trigger::Request })
        }
        _ => None,
    }
}
