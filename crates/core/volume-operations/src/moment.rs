//! Which volumes are captured at one moment.
//!
//! Nothing is stored about such a group. Its backups are those that one transaction has created on
//! one node.

use std::collections::BTreeSet;

use cluster_state::State;
use types::backup::Method;
use types::operation::OperationKind;
use types::{NodeId, Operation, OperationId, Task};

use crate::schedule::Subject;

/// Returns `first` and the candidates that a task on `node` mounts together with it, transitively.
/// Tasks that have ended count too, so that a group outlasts a restart.
pub(crate) fn written_together(
    view: &State,
    node: NodeId,
    first: &Subject,
    is_candidate: impl Fn(&Subject) -> bool,
) -> BTreeSet<Subject> {
    let written_by = |task: &Task| -> BTreeSet<Subject> {
        let all = volume_claims::uses(view, task).into_iter();
        let written = all.filter(|one| !one.mount.readonly);
        let subjects = written.filter_map(|one| Some((one.volume, one.slot?)));
        subjects.filter(&is_candidate).collect()
    };
    let tasks = view.tasks().on_node(node);
    let mut links: Vec<_> = tasks.map(|task| written_by(task)).collect();
    let mut group = BTreeSet::from([first.clone()]);
    while let Some(at) = links.iter().position(|link| !link.is_disjoint(&group)) {
        group.extend(links.swap_remove(at));
    }
    group
}

/// Returns the active backups that capture their volumes in the same pause as `backup`, including
/// itself. The list is empty unless `backup` takes a snapshot of a volume.
pub fn captured_together(view: &State, backup: &Operation) -> Vec<OperationId> {
    let Some(is_scheduled) = is_scheduled_snapshot(backup) else {
        return Vec::new();
    };
    let subject = |one: &Operation| (one.volume.clone(), one.slot);
    let mut all: Vec<&Operation> = view.operations().iter().map(|one| &**one).collect();
    all.retain(|one| {
        one.is_active()
            && (one.node, one.meta.created_at) == (backup.node, backup.meta.created_at)
            && is_scheduled_snapshot(one) == Some(is_scheduled)
    });
    // Unrelated volumes are often due at the same time.
    if is_scheduled && all.len() > 1 {
        let due: BTreeSet<_> = all.iter().map(|one| subject(one)).collect();
        let group = written_together(view, backup.node, &subject(backup), |s| due.contains(s));
        all.retain(|one| group.contains(&subject(one)));
    }
    all.iter().map(|one| one.id).collect()
}

/// Whether a schedule has started a snapshot of a volume; `None` for any other operation.
fn is_scheduled_snapshot(operation: &Operation) -> Option<bool> {
    match operation.work {
        OperationKind::Backup { method: Method::Snapshot(_), retention }
            if !operation.volume.is_empty() =>
        {
            Some(retention.is_some())
        }
        _ => None,
    }
}
