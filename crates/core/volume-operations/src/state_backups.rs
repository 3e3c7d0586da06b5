//! Keeps the backup of the cluster state from falling behind the backups of the data.
//!
//! A recovery finds volumes, images and secrets through the cluster state. One that is a day older
//! than the data would start an old image on it, or not know the volume at all.

use std::time::Duration;

use cluster_state::State;
use types::operation::{OperationKind, Phase, Verify};
use types::{NodeId, NodeState, Operation, Timestamp};

use crate::history::History;
use crate::schedule::choose_manager;

/// How long after a change the backup starts, so that one backup covers a series of changes.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// Returns when a backup is due because of the changes since `last` began, if there are any.
pub(crate) fn due_after_changes(
    view: &State,
    history: &History<'_>,
    last: &Operation,
) -> Option<Timestamp> {
    let ended_releases = view.releases().iter().map(|release| release.finished_at);

    // A kit that lacks a new target finds it in the backups on the other ones. Changes of the
    // unlock key, users, tokens, variables and receivers mark the targets as changed too.
    let changed_targets = view.targets().iter().map(|target| target.meta.updated_at);

    // A claim tells where the data is, and which snapshots are its own.
    let backed_up = history.latest.iter().filter(|(_, latest)| latest.success.is_some());
    let changed_claims = backed_up.filter_map(|(repository, _)| {
        let (volume, slot) = &repository.subject;
        view.claim(volume, *slot).map(|claim| claim.meta.updated_at)
    });

    // The first change counts, so that a stream of deploys cannot put the backup off.
    let changes = ended_releases.chain(changed_targets).chain(changed_claims);
    let first = changes.filter(|time| *time > last.meta.created_at).min()?;
    Some(first.plus(SETTLING_TIME))
}

/// Whether scheduled work that any manager can do still waits for an absent one, although another
/// is ready. A restored cluster state has only absent managers at first.
pub(crate) fn awaits_absent_manager(view: &State, operation: &Operation) -> bool {
    let is_check = matches!(operation.work, OperationKind::Verify(Verify::Repository { .. }));
    let is_ready =
        |id: NodeId| view.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Ready);

    operation.phase == Phase::Assigned
        && (is_check || operation.is_scheduled_state_backup())
        && !is_ready(operation.node)
        && choose_manager(view, None).is_some_and(is_ready)
}
