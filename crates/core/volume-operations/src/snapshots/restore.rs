//! Restores local snapshots, for a rollback with data.
//!
//! Each volume gets an operation with the phases of any restore. Those of one rollback form a
//! batch, even across nodes, so none replaces data before all have their copies ready.

use cluster_state::{Action, State};
use types::id::ReleaseId;
use types::local_snapshot::SnapshotRestore;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::release::MemberState;
use types::{Entropy, Meta, NodeId, Operation, OperationId, Refusal};

use super::{Part, Snapshot};
use crate::history::History;
use crate::request::{Result, busy, check_node};
use crate::schedule::Subject;

/// Returns the actions that start to restore a finished snapshot, as part of a rollback.
///
/// # Errors
/// If a volume is no longer on the node of the snapshot, or cannot be replaced now.
pub fn start_restores(
    view: &State,
    snapshot: &Snapshot<'_>,
    release: ReleaseId,
    entropy: &mut dyn Entropy,
) -> Result<Vec<Action>> {
    let history = History::of(view);
    let mut actions = Vec::new();

    for Part { operation, work } in &snapshot.parts {
        for subject in work.volumes.clone() {
            check_location(view, &subject, operation.node)?;
            if let Some(other) = history.active.get(&subject) {
                let Refusal { cause, hint } = busy(other);
                return Err(Refusal::new(format!("volume {:?}: {cause}", subject.0), hint));
            }

            let (volume, slot) = subject;
            let restore = Operation {
                id: OperationId::random(entropy),
                meta: Meta::default(),
                volume,
                slot,
                node: operation.node,
                target: String::new(),
                work: OperationKind::SnapshotRestore(SnapshotRestore {
                    release,
                    snapshot: operation.id,
                }),
                phase: Phase::Assigned,
                outcome: OperationOutcome::default(),
            };
            actions.push(Action::Create(restore.into()));
        }
    }
    Ok(actions)
}

/// Checks that `node`, which has the snapshot, also has the current data of a volume.
fn check_location(view: &State, (volume, slot): &Subject, node: NodeId) -> Result<()> {
    let Some(claim) = view.claim(volume, *slot) else {
        return Err(Refusal::new(format!("volume {volume:?} was removed"), "restore a backup"));
    };

    if claim.node != node {
        let current = view.node_name(claim.node);
        let node = view.node_name(node);
        let hint = if view.replication_group_of(volume).is_some() {
            format!("promote node {node} to its primary first")
        } else {
            format!("move it back with `swarmctl volume move {volume} {node}`")
        };
        return Err(Refusal::new(
            format!(
                "volume {volume:?} is on node {current} now, but its snapshot is on node {node}"
            ),
            hint,
        ));
    }

    check_node(view, node, "bring the node back, or restore a backup")?;
    crate::generations::check_current(view, claim)?;
    crate::replicated::check_access(view, volume, node)
}

/// Whether an active restore needs this part of a snapshot.
pub(crate) fn reads(view: &State, part: &Operation) -> bool {
    view.operations().iter().any(|other| {
        other.is_active()
            && other.as_snapshot_restore().is_some_and(|restore| restore.snapshot == part.id)
    })
}

/// Returns why a restore of a snapshot that has not begun to replace data must not continue.
pub(crate) fn failure_reason(view: &State, operation: &Operation) -> Option<String> {
    let release = operation.as_snapshot_restore()?.release;
    let claim = view.claim(&operation.volume, operation.slot);
    if let Some(why) = claim.and_then(|claim| crate::generations::describe_rival(view, claim)) {
        return Some(why);
    }

    if let Some(failed) = view.snapshot_restores(release).find(|other| other.phase == Phase::Failed)
    {
        return Some(format!("the restore of volume {:?} has failed", failed.volume));
    }
    if !view.releases().get(release).is_some_and(|release| release.is_active()) {
        return Some("its rollback was interrupted".to_owned());
    }

    claim
        .is_none_or(|claim| claim.node != operation.node)
        .then(|| "the volume has left the node of its snapshot".to_owned())
}

/// Whether a service that the operation's rollback will change can still run its newer version,
/// which would upgrade the restored data again. That includes clients, which mount no volume.
pub(crate) fn awaits_services(view: &State, operation: &Operation) -> bool {
    let Some(release) = operation.release().and_then(|id| view.releases().get(id)) else {
        return false;
    };

    let has_live_task = |service| {
        view.tasks().of_service(service).any(|task| {
            task.is_active() && task.node_id.is_some_and(|node| !view.is_node_lost(node))
        })
    };
    release.members.iter().any(|member| {
        view.services().by_name(&member.name).any(|service| match member.state {
            _ if types::members::is_member(&service.spec) => false,
            MemberState::Waiting => {
                service.spec.options.stopped.is_none() || has_live_task(service.id)
            }
            MemberState::KeptJob => has_live_task(service.id),
            _ => false,
        })
    })
}
