//! Notices the superseded copies of a machine that has joined again under a new node ID.

use cluster_state::State;
use types::claim::AbandonedCopy;
use types::generation::CopyRecord;
use types::{Claim, Inventory, NodeId};

use super::resumed;

/// Returns the claims that gain an abandoned copy from a node's report, so that the writes to that
/// copy are reported. Store them with the report, before its answer replaces the evidence.
pub fn claims_with_rejoined_copies(view: &State, report: &Inventory) -> Vec<Claim> {
    let stored = view.inventories().get(report.id);

    let mut claims = Vec::new();
    for ((volume, slot), record) in &report.generations.records {
        let is_under_new_id = record.is_current && record.holder != report.id;
        let is_news = || stored.and_then(|old| old.generations.get(volume, *slot)) != Some(record);
        let Some(claim) = view.claim(volume, *slot).filter(|_| is_under_new_id && is_news()) else {
            continue;
        };

        if let Some(copy) = abandoned_copy(view, claim, report.id, record) {
            let mut next = Claim::clone(claim);
            next.abandoned.retain(|other| other.node != copy.node);
            next.abandoned.push(copy);
            claims.push(next);
        }
    }
    claims
}

/// Describes a copy that was current when its machine left, if it may have writes of its own.
fn abandoned_copy(
    view: &State,
    claim: &Claim,
    node: NodeId,
    record: &CopyRecord,
) -> Option<AbandonedCopy> {
    // A copy that an operator may still choose is an obstacle instead.
    let is_superseded = claim.node != node && record.generation < claim.generation.number;
    if !is_superseded || resumed::is_unnoticed(view, claim, record) {
        return None;
    }

    if let Some(known) = claim.abandoned.iter().find(|copy| copy.node == record.holder) {
        return Some(AbandonedCopy { node, ..*known });
    }
    let was_resumed = record.resumed_in > 0 && resumed::needs_operator(view, claim);
    was_resumed.then(|| AbandonedCopy::diverged(node))
}
