//! Keeps backups and moves away from superseded copies, and numbers restored ones.

use cluster_state::State;
use types::claim::AbandonedCopy;
use types::generation::Generation;
use types::operation::OperationOutcome;
use types::{Claim, NodeId, Operation, Refusal};
use volume_claims::{
    Data, Obstacle, has_rejoined_with_copy, is_current_copy, next_generation, obstacle,
    superseding_node,
};

use crate::request::Result;

/// Maximum number of abandoned copies that a restore keeps. The machine of a removed node may join
/// again at any time, so nothing else limits them.
pub(crate) const ABANDONED_COPIES_MAX: usize = 64;

/// Refuses to read a copy that may be superseded. Its backup or its move would look like the newest
/// data.
pub(crate) fn check_current(view: &State, claim: &Claim) -> Result<()> {
    let hint = "`swarmctl volume ls` shows the copies, and how to continue";
    match obstacle(view, claim) {
        Some(found) => Err(Refusal::new(found.describe(view, claim), hint)),
        None => Ok(()),
    }
}

/// Describes a copy that supersedes the claimed one. An operation that has begun before that was
/// known must fail, because its commit would give the claim a generation that outranks that copy.
pub(crate) fn describe_rival(view: &State, claim: &Claim) -> Option<String> {
    let rival = superseding_node(view, claim)?;
    Some(Obstacle::Superseded(rival).describe(view, claim))
}

/// Returns the generation of a claim whose data a restore has replaced.
pub(crate) fn after_restore(view: &State, claim: &Claim, outcome: &OperationOutcome) -> Generation {
    let mut origins = outcome.snapshots.iter().map(|snapshot| &snapshot.origin);
    // Stored by 0.3.0, whose snapshots name no origin.
    let is_own = origins.all(|origin| origin.is_empty() || *origin == claim.origin());
    let mut next = next_generation(view, claim, if is_own { Data::Same } else { Data::Restored });

    // The repository may know a later generation than a restored cluster state does.
    next.number = next.number.max(outcome.history.position.generation);
    next
}

/// Returns the copies on other nodes that may have writes which the restored data lacks, from this
/// restore or from an earlier one.
pub(crate) fn abandoned_copies(
    view: &State,
    claim: &Claim,
    restore: &Operation,
) -> Vec<AbandonedCopy> {
    let mut copies = claim.abandoned.clone();
    copies.retain(|copy| copy.node != restore.node);

    let mut added = Vec::new();
    if let Some(backup) = restore.outcome.snapshots.first() {
        let replaced = |node| AbandonedCopy { node, backup_time: backup.time };
        added.extend(nodes_with_claimed_copy(view, claim).map(replaced));
    }
    added.extend(passed_over_nodes(view, claim).into_iter().map(AbandonedCopy::diverged));

    for copy in added.into_iter().filter(|copy| copy.node != restore.node) {
        copies.retain(|earlier| earlier.node != copy.node);
        copies.push(copy);
    }
    copies.split_off(copies.len().saturating_sub(ABANDONED_COPIES_MAX))
}

/// Returns the claim's node, and the ID under which its machine may have joined again.
fn nodes_with_claimed_copy(view: &State, claim: &Claim) -> impl Iterator<Item = NodeId> {
    let others = view.inventories().iter().map(|inventory| inventory.id);
    let rejoined =
        others.filter(|node| *node != claim.node && has_rejoined_with_copy(view, claim, *node));
    std::iter::once(claim.node).chain(rejoined)
}

/// Returns the nodes with the copies among which an operator had yet to choose. The time of a
/// backup of one says nothing about the writes to another.
fn passed_over_nodes(view: &State, claim: &Claim) -> Vec<NodeId> {
    // The replication group decides for a replicated volume.
    let is_replicated = view.replication_group_of(&claim.volume).is_some();
    let Some(rival) = superseding_node(view, claim).filter(|_| !is_replicated) else {
        return Vec::new();
    };

    // A claimed copy that is merely older has no writes of its own.
    let is_candidate = |node: &NodeId| is_current_copy(view, claim, *node) == Some(true);
    nodes_with_claimed_copy(view, claim).filter(is_candidate).chain([rival]).collect()
}
