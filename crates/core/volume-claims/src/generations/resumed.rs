//! Protects the copies that were used after a recovery from the next recovery.
//!
//! A copy that is confirmed after a recovery is *resumed*. If the node with a newer copy was away
//! then, each copy has data that the other lacks, and their numbers do not say which one to keep.

use cluster_state::State;
use types::generation::{CopyRecord, Generation};
use types::{Claim, Inventory, NodeId};

use super::{NewerCopy, has_rejoined_with_copy, is_stale, newer_copy, record_on};

/// The epoch of a cluster that was never recovered.
const FIRST_EPOCH: u64 = 1;

/// Returns the [`CopyRecord::resumed_in`] of the claimed copy.
pub(super) fn epoch_to_record(claim: &Claim) -> u64 {
    let epoch = claim.generation.epoch;
    if epoch > FIRST_EPOCH { epoch } else { 0 }
}

/// Whether only an operator may give up a resumed copy. The replication group decides for a
/// replicated volume.
pub(super) fn needs_operator(view: &State, claim: &Claim) -> bool {
    claim.pinned && view.replication_group_of(&claim.volume).is_none()
}

/// Whether the claimed copy was resumed, and its node has not heard of a newer copy elsewhere.
pub(super) fn is_claimed_copy_contested(view: &State, claim: &Claim, newer: NewerCopy<'_>) -> bool {
    let has_heard = record_on(view, claim, claim.node)
        .is_some_and(|record| record.generation >= newer.record.generation);
    claim.generation.epoch > FIRST_EPOCH && !has_heard && needs_operator(view, claim)
}

/// Whether a copy was resumed after a recovery that an unconfirmed claim knows nothing of, as when
/// one backup is restored twice.
pub(super) fn is_unnoticed(view: &State, claim: &Claim, record: &CopyRecord) -> bool {
    record.resumed_in > claim.generation.epoch
        && claim.generation.epoch != view.epoch()
        && needs_operator(view, claim)
}

fn has_unnoticed_copy(view: &State, claim: &Claim, node: NodeId) -> bool {
    record_on(view, claim, node).is_some_and(|record| is_unnoticed(view, claim, record))
}

/// Returns a node other than `holder` whose copy was resumed without the claim's knowledge.
pub(super) fn rival_of(view: &State, claim: &Claim, holder: NodeId) -> Option<NodeId> {
    let mut nodes = view.inventories().iter().map(|inventory| inventory.id);
    nodes.find(|node| *node != holder && has_unnoticed_copy(view, claim, *node))
}

/// Whether a node has a resumed copy that an operator may still choose.
pub(super) fn is_contested(view: &State, claim: &Claim, node: NodeId) -> bool {
    // The claimed data may have moved on in a change that the cluster state has lost.
    let has_claimed_data = match record_on(view, claim, node) {
        Some(record) if record.generation > claim.generation.number => record.is_current,
        _ => node == claim.node || has_rejoined_with_copy(view, claim, node),
    };
    let contests = |newer| is_claimed_copy_contested(view, claim, newer);

    has_unnoticed_copy(view, claim, node)
        || (has_claimed_data && newer_copy(view, claim).is_some_and(contests))
}

/// Returns the claims that lose their confirmation because of a node's first report after a
/// recovery. They are on other nodes, and the report shows a use of this node's copy that the
/// cluster state has lost. Store them with the report, before its answer replaces the evidence.
pub fn reopened_claims(view: &State, report: &Inventory) -> Vec<Claim> {
    let stored = view.inventories().get(report.id);
    let Some(stored) = stored.filter(|stored| view.recoveries() > 0 && is_stale(view, stored))
    else {
        return Vec::new();
    };

    let mut reopened = Vec::new();
    for ((volume, slot), record) in &report.generations.records {
        let is_news =
            record.resumed_in > 0 && stored.generations.get(volume, *slot) != Some(record);
        let Some(claim) = view.claim(volume, *slot).filter(|_| is_news) else {
            continue;
        };

        // A newer copy is an obstacle already.
        let is_passed_over = claim.node != report.id && record.generation < claim.generation.number;
        if is_passed_over && claim.generation.epoch > FIRST_EPOCH && needs_operator(view, claim) {
            let generation = Generation { epoch: FIRST_EPOCH, ..claim.generation.clone() };
            reopened.push(Claim { generation, ..Claim::clone(claim) });
        }
    }
    reopened
}
