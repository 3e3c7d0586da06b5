//! Keeps an empty backup from counting for a volume that has data.
//!
//! Only a node sees the files. So the leader names the volumes whose backups are empty, and their
//! node reports when they get data. The backup is *outgrown* from then on, and the volume counts as
//! never backed up.

use cluster_state::{Action, State};
use types::operation::{OperationKind, Phase};
use types::{NodeId, Operation, OperationId};

use crate::history::is_current;

/// Whether an operation is a successful backup of a volume's files that has found no data.
fn is_empty(backup: &Operation) -> bool {
    backup.phase == Phase::Done
        && matches!(backup.work, OperationKind::Backup { .. })
        && !backup.volume.is_empty()
        && backup.outcome.snapshots.first().is_some_and(|one| !one.is_dump && one.bytes == 0)
}

/// Whether a backup is empty, and its volume has got data since.
pub(crate) fn is_outgrown(backup: &Operation) -> bool {
    is_empty(backup) && backup.outcome.history.has_files
}

/// Returns the empty backups whose volumes a node must watch.
pub fn watched_by(view: &State, node: NodeId) -> impl Iterator<Item = &Operation> {
    let operations = view.operations().iter().map(|operation| &**operation);
    operations.filter(move |backup| is_watched_by(view, backup, node))
}

fn is_watched_by(view: &State, backup: &Operation, node: NodeId) -> bool {
    is_empty(backup)
        && !is_outgrown(backup)
        && is_current(view, backup)
        && view.claim(&backup.volume, backup.slot).is_some_and(|claim| claim.node == node)
}

/// Returns the action for a node that has found data in the volume of an empty backup.
pub fn outgrow(view: &State, node: NodeId, id: OperationId) -> Option<Action> {
    let backup = view.operations().get(id).filter(|backup| is_watched_by(view, backup, node))?;

    let mut next = Operation::clone(backup);
    next.outcome.history.has_files = true;
    Some(Action::Update(next.into()))
}
