//! The rules that keep restores from separating volumes that must be on one node.
//!
//! The restores that one transaction has started on one node form a *batch*. None of them replaces
//! data before all of them have downloaded theirs, and until then they fail together. A batch needs
//! no stored form, because no two transactions have the same time.

use std::collections::BTreeSet;

use cluster_state::State;
use types::backup_failure::FailureCause;
use types::operation::{OperationKind, Phase};
use types::{Claim, NodeId, NodeState, Operation};
use volume_claims::Group;

use crate::request::{OperationRequest, RequestKind, slot_of};
use crate::schedule::Subject;

/// The operations that advance together with this one, including itself, by ID.
pub(crate) fn batch<'a>(view: &'a State, operation: &'a Operation) -> Vec<&'a Operation> {
    if let Some(restore) = operation.as_snapshot_restore() {
        return view.snapshot_restores(restore.release).collect();
    }

    let is_restore = |other: &Operation| {
        matches!(other.work, OperationKind::Restore(_) | OperationKind::Undelete(_))
    };
    if !is_restore(operation) {
        return vec![operation];
    }
    let batch_key = |other: &Operation| (other.node, other.meta.created_at);
    let operations = view.operations().iter().map(|other| &**other);
    operations
        .filter(|other| is_restore(other) && batch_key(other) == batch_key(operation))
        .collect()
}

/// The node that the operator has declared to be off.
pub(crate) fn abandoned(operation: &Operation) -> Option<NodeId> {
    match &operation.work {
        OperationKind::Restore(restore) => restore.abandoned,
        _ => None,
    }
}

/// Whether a node is removed, down, or has not been heard from by this leader.
pub fn is_silent(view: &State, node: NodeId) -> bool {
    let node = view.nodes().get(node);
    node.is_none_or(|node| matches!(node.status.state, NodeState::Down | NodeState::Unknown))
}

/// Why a restore that has not begun to replace data must not continue.
pub(crate) fn failure_reason(view: &State, operation: &Operation) -> Option<String> {
    let abandoned_node = abandoned(operation).and_then(|id| view.nodes().get(id));
    // A node that was switched off a moment before the restore still counts as ready. Only a later
    // change of its record shows that it runs.
    let returned = abandoned_node.filter(|node| {
        !is_silent(view, node.id) && node.meta.updated_at > operation.meta.created_at
    });
    if let Some(node) = returned {
        let name = view.node_name(node.id);
        return Some(format!(
            "node {name} is back, and its data is newer than the backup; nothing was replaced"
        ));
    }

    let mut others = batch(view, operation).into_iter();
    let failed = others.find(|other| other.phase == Phase::Failed)?;
    let volume = &failed.volume;
    let cause = FailureCause::of(&failed.outcome.message);
    let cause = cause.map(|cause| format!(": {}", cause.describe())).unwrap_or_default();
    Some(format!("volume {volume:?} must be on the same node, and its restore has failed{cause}"))
}

/// The other claims that must be on the same node as these, and whose nodes are up.
pub(crate) fn companions<'a>(view: &'a State, claims: &BTreeSet<Subject>) -> Vec<&'a Claim> {
    let mut connected = BTreeSet::new();
    for subject @ (volume, slot) in claims {
        if !connected.contains(subject) {
            connected.extend(Group::around(view, volume, *slot).claims);
        }
    }

    connected
        .difference(claims)
        .filter_map(|(volume, slot)| Some(&**view.claim(volume, *slot)?))
        .filter(|claim| !is_silent(view, claim.node))
        .collect()
}

/// Returns a claim that a restore would leave behind on a node that is up, so that no node could
/// run the tasks that need both.
pub fn separated_by<'a>(view: &'a State, request: &OperationRequest) -> Option<&'a Claim> {
    let RequestKind::Restore(restore) = &request.kind else {
        return None;
    };
    if restore.new_name.is_some() {
        return None;
    }

    let to = restore.node?;
    let slot = slot_of(view, &request.volume, request.slot).ok()?;
    let claim = view.claim(&request.volume, slot)?;
    if claim.node == to {
        return None;
    }

    // Such a member leaves one volume at a time, because a move would take the other member along.
    if crate::member_sets::is_shared_by_members(view, claim) {
        return None;
    }

    // A restore that brings a volume to others of its group repairs a split.
    let others = companions(view, &[(request.volume.clone(), slot)].into());
    if others.iter().any(|claim| claim.node == to) {
        return None;
    }
    others.into_iter().find(|claim| Some(claim.node) != restore.abandoned)
}
