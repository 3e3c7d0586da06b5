//! Decides which copy of a volume is the current one.
//!
//! A restored or forced cluster state can be older than the disks. So each node stores the newest
//! claim that it has seen beside its copy, and reports these records. The highest generation wins,
//! whether a claim or a record has it.
//!
//! A [`Generation`] has three parts:
//!
//! - The *number* rises whenever the claim names another copy.
//! - The *origin* identifies the data, and stays the same when that data is moved.
//! - The *epoch* is the one in which the claim was last confirmed. Each recovery of the cluster
//!   state begins a new epoch, in which the nodes must report again.
//!
//! [`obstacle`] keeps work off a copy that may be stale, and [`GenerationKeeper`] corrects the
//! claims. See `design/volumes.md`.

mod keeper;
mod rejoined;
mod resumed;
#[cfg(test)]
mod tests;

use cluster_state::State;
use types::generation::{CopyRecord, CopyRecords, Generation};
use types::{Claim, Inventory, Node, NodeId};

pub use self::keeper::GenerationKeeper;
pub use self::rejoined::claims_with_rejoined_copies;
pub use self::resumed::reopened_claims;

const NANOS_PER_MILLI: u64 = 1_000_000;

/// What the next generation of a claim holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The same data, which was moved, or restored from one of its own backups.
    Same,
    /// An empty, older or unrelated copy.
    Other,
    /// A backup of other data.
    Restored,
}

/// Why a claimed copy must not be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// This node has a newer copy, or one that was resumed after an earlier recovery.
    Superseded(NodeId),
    /// This node has not reported since a recovery, so a newer copy may exist.
    Unconfirmed(NodeId),
}

/// A generation that a node has reported, and that is newer than the claim's.
#[derive(Debug, Clone, Copy)]
struct NewerCopy<'a> {
    node: NodeId,
    record: &'a CopyRecord,
}

impl Obstacle {
    /// Describes the obstacle for a task's status message.
    pub fn describe(self, view: &State, claim: &Claim) -> String {
        let volume = &claim.volume;
        let here = view.node_name(claim.node);

        match self {
            Self::Superseded(node) => format!(
                "the copy of volume {volume:?} on node {here} was superseded by one on node {}",
                view.node_name(node)
            ),
            Self::Unconfirmed(node) => format!(
                "volume {volume:?} may have moved, because node {} has not reported its volumes \
                 since the cluster was recovered",
                view.node_name(node)
            ),
        }
    }
}

/// Returns the generation that makes a claim supersede all other copies.
pub fn next_generation(view: &State, claim: &Claim, data: Data) -> Generation {
    let highest_known = match newer_copy(view, claim) {
        Some(newer) => newer.record.generation,
        None => claim.generation.number,
    };

    // Use the time, so that the number also exceeds those on nodes that are away, and that the
    // cluster state has forgotten. If that fails, an operator must choose: see `resumed`.
    let number = (view.time().0 / NANOS_PER_MILLI).max(highest_known.saturating_add(1));
    Generation {
        number,
        origin: match data {
            Data::Same => claim.generation.origin.clone(),
            Data::Other | Data::Restored => claim.new_origin(number, data == Data::Restored),
        },
        epoch: view.epoch(),
    }
}

/// Returns the generation of a claim that an operator pins to `node`. `is_empty` is whether the
/// operator accepts an empty volume.
pub fn pinned_generation(view: &State, claim: &Claim, node: NodeId, is_empty: bool) -> Generation {
    let next = next_generation(view, claim, Data::Other);
    let is_superseded = newer_copy(view, claim).is_some_and(|newer| newer.node != node);
    if is_empty || is_superseded {
        return next;
    }

    // The origin stays if the node has the current data.
    let record =
        record_on(view, claim, node).filter(|record| record.generation >= claim.generation.number);
    match record {
        Some(record) if record.is_current => Generation { origin: record.origin.clone(), ..next },
        None if node == claim.node => {
            Generation { origin: claim.generation.origin.clone(), ..next }
        }
        _ => next,
    }
}

/// Returns why no task, backup or move may start on a claimed copy now.
pub fn obstacle(view: &State, claim: &Claim) -> Option<Obstacle> {
    if let Some(newer) = newer_copy(view, claim).filter(|newer| newer.node != claim.node) {
        // The claim's own node can still report that the two copies have not diverged.
        let may_clear = is_report_due(view, claim.node) && !view.is_node_lost(claim.node);
        if may_clear && resumed::is_claimed_copy_contested(view, claim, newer) {
            return Some(Obstacle::Unconfirmed(claim.node));
        }
        return Some(Obstacle::Superseded(newer.node));
    }

    // Without a recovery, a claim is unconfirmed only because it is new, and nothing was lost.
    if view.recoveries() == 0 || claim.generation.epoch == view.epoch() {
        return None;
    }

    if let Some(node) = resumed::rival_of(view, claim, claim.node) {
        return Some(Obstacle::Superseded(node));
    }
    awaited_node(view, claim).map(Obstacle::Unconfirmed)
}

/// Returns the node whose copy supersedes the claimed one. A new generation would outrank it.
pub fn superseding_node(view: &State, claim: &Claim) -> Option<NodeId> {
    match obstacle(view, claim)? {
        Obstacle::Superseded(node) => Some(node),
        Obstacle::Unconfirmed(_) => None,
    }
}

/// Returns why a task must not start on the claimed copy. `stored` is the record that the claim's
/// node has read from its disk just now.
pub fn start_obstacle(
    view: &State,
    claim: &Claim,
    stored: Option<&CopyRecord>,
) -> Option<Obstacle> {
    let found = match stored {
        Some(record) if is_superseded_by(claim, record) => Obstacle::Superseded(record.holder),
        _ => obstacle(view, claim)?,
    };
    if claim.pinned {
        return Some(found);
    }

    // A task that may fail over to an empty volume waits only for the keeper to update its claim.
    matches!(found, Obstacle::Superseded(_)).then_some(found)
}

/// Returns the records that a node must store for these claims, given those that it has.
pub fn record_updates<'a>(
    view: &State,
    claims: impl Iterator<Item = &'a Claim>,
    node: NodeId,
    stored: &CopyRecords,
) -> CopyRecords {
    let mut updates = CopyRecords::new();
    for claim in claims {
        let key = (claim.volume.clone(), claim.slot);
        let generation = claim.generation.number;
        let is_current = claim.node == node;
        let resumed_in = if is_current { resumed::epoch_to_record(claim) } else { 0 };

        let is_due = match stored.get(&key) {
            // A copy that was never claimed has no generation.
            None => is_current && generation > 0,
            // It is the only evidence of that use, so it stays until the claim is confirmed.
            Some(old) if resumed::is_unnoticed(view, claim, old) => false,
            Some(old) if old.generation == generation => {
                old.holder != claim.node || old.resumed_in < resumed_in
            }
            Some(old) => old.generation < generation,
        };
        if is_due {
            let (holder, origin) = (claim.node, claim.origin());
            updates.insert(key, CopyRecord { generation, holder, is_current, origin, resumed_in });
        }
    }
    updates
}

/// Whether a node's copy of a claimed volume is the current one. Returns `None` for a copy without
/// a generation, unless it is the claimed one. While an operator must choose between a resumed
/// copy and another, both are current.
pub fn is_current_copy(view: &State, claim: &Claim, node: NodeId) -> Option<bool> {
    if resumed::is_contested(view, claim, node) {
        return Some(true);
    }

    let record = record_on(view, claim, node);
    if let Some(newer) = newer_copy(view, claim) {
        if newer.node == node {
            return Some(true);
        }
        let has_older_copy = record.is_some() || node == claim.node;
        return has_older_copy.then_some(false);
    }
    if node == claim.node {
        return Some(true);
    }

    record.map(|record| describes_claimed_copy(claim, record))
}

/// Whether a node has the claimed copy under a new ID, because its machine has joined again.
pub fn has_rejoined_with_copy(view: &State, claim: &Claim, node: NodeId) -> bool {
    record_on(view, claim, node).is_some_and(|record| describes_claimed_copy(claim, record))
}

/// The record of a machine that has joined again names the node ID that it had before.
fn describes_claimed_copy(claim: &Claim, record: &CopyRecord) -> bool {
    record.is_current && record.generation == claim.generation.number && record.holder == claim.node
}

/// Whether a record of the claim's own node says that its copy was superseded later.
fn is_superseded_by(claim: &Claim, record: &CopyRecord) -> bool {
    record.generation > claim.generation.number && !record.is_current
}

fn record_on<'a>(view: &'a State, claim: &Claim, node: NodeId) -> Option<&'a CopyRecord> {
    let inventory = view.inventories().get(node)?;
    inventory.generations.get(&claim.volume, claim.slot)
}

/// Returns the newest copy that any node knows of, if it is newer than the claim.
fn newer_copy<'a>(view: &'a State, claim: &Claim) -> Option<NewerCopy<'a>> {
    let key = (claim.volume.clone(), claim.slot);
    let reported = view.inventories().iter().filter_map(|inventory| {
        let record = inventory.generations.records.get(&key)?;
        let node = if record.is_current { inventory.id } else { record.holder };
        (record.generation > claim.generation.number).then_some(NewerCopy { node, record })
    });
    reported.max_by_key(|newer| (newer.record.generation, newer.record.is_current))
}

/// Whether a node has yet to report the records of its copies, for the first time or again.
pub fn is_report_due(view: &State, node: NodeId) -> bool {
    if let Some(inventory) = view.inventories().get(node) {
        return is_stale(view, inventory);
    }

    let description = view.nodes().get(node).and_then(|node| node.description.as_ref());
    description.is_some_and(|description| description.reports_volumes())
}

/// Whether a report is older than the last recovery, or was stored without an epoch.
fn is_stale(view: &State, inventory: &Inventory) -> bool {
    inventory.generations.epoch != view.epoch()
}

/// Whether a node's machine has reported under a new ID, as a manager does that was rebuilt.
fn is_replaced(view: &State, node: &Node) -> bool {
    if node.status.addr.is_empty() {
        return false;
    }

    view.inventories()
        .iter()
        .filter(|inventory| !is_stale(view, inventory))
        .filter_map(|inventory| view.nodes().get(inventory.id))
        .any(|new| new.hostname() == node.hostname() && new.status.addr == node.status.addr)
}

/// Returns a node that must report before a claim is confirmed, preferring one that is not down.
fn awaited_node(view: &State, claim: &Claim) -> Option<NodeId> {
    if claim.generation.epoch == view.epoch() {
        return None;
    }

    // A node that is down holds back neither a new volume nor a task that may fail over. Nor does
    // it hold back a copy that a task has been writing to, where a successor does no more harm.
    let was_in_use = view.inventories().get(claim.node).is_some_and(|inventory| {
        !is_stale(view, inventory) && inventory.generations.in_use.contains(&claim.volume)
    });
    let awaits_lost_nodes = claim.generation.number > 0 && claim.pinned && !was_in_use;

    view.inventories()
        .iter()
        .filter(|inventory| is_stale(view, inventory))
        .filter_map(|inventory| view.nodes().get(inventory.id))
        .filter(|node| !is_replaced(view, node))
        .map(|node| node.id)
        .filter(|id| awaits_lost_nodes || !view.is_node_lost(*id))
        .min_by_key(|id| view.is_node_lost(*id))
}
