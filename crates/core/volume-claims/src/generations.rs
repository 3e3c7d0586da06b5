//! Decides which copy of a volume is the current one.
//!
//! A restored or forced cluster state can be older than the disks. So each node stores the newest
//! claim that it has seen beside its copy, and reports these records. The highest generation wins,
//! whether a claim or a record has it.

mod keeper;
#[cfg(test)]
mod tests;

use cluster_state::State;
use types::generation::{CopyRecord, CopyRecords, Generation};
use types::level::COPY_GENERATIONS;
use types::{Claim, Inventory, Node, NodeId};

pub use self::keeper::GenerationKeeper;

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
    /// This node has a newer copy.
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
        let (volume, here) = (&claim.volume, view.node_name(claim.node));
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
    if view.feature_level() < COPY_GENERATIONS {
        return Generation::default();
    }
    let newer = newer_copy(view, claim).map(|newer| newer.record.generation);
    let known = newer.unwrap_or(claim.generation.number);
    // Use the time, so that the number also exceeds those on nodes that are away, and that the
    // cluster state has forgotten. A clock that is behind causes an obstacle, and no data loss.
    let number = (view.time().0 / NANOS_PER_MILLI).max(known.saturating_add(1));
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
    let is_up_to_date = |record: &&CopyRecord| record.generation >= claim.generation.number;
    let record = record_on(view, claim, node).filter(is_up_to_date);
    let origin = match record {
        _ if is_empty => None,
        Some(record) => record.is_current.then(|| record.origin.clone()),
        None => (node == claim.node).then(|| claim.generation.origin.clone()),
    };
    let is_older = newer_copy(view, claim).is_some_and(|newer| newer.node != node);
    let next = next_generation(view, claim, Data::Other);
    match origin.filter(|_| !is_older) {
        Some(origin) => Generation { origin, ..next },
        None => next,
    }
}

/// Returns why no task, backup or move may start on a claimed copy now.
pub fn obstacle(view: &State, claim: &Claim) -> Option<Obstacle> {
    if let Some(newer) = newer_copy(view, claim).filter(|newer| newer.node != claim.node) {
        return Some(Obstacle::Superseded(newer.node));
    }
    // Without a recovery, a claim is unconfirmed only because it is new, and nothing was lost.
    let awaited = awaited_node(view, claim).filter(|_| view.recoveries() > 0);
    awaited.map(Obstacle::Unconfirmed)
}

/// Returns why a task must not start on the claimed copy. `stored` is the record that the claim's
/// node has read from its disk just now.
pub fn start_obstacle(
    view: &State,
    claim: &Claim,
    stored: Option<&CopyRecord>,
) -> Option<Obstacle> {
    let superseding = stored.filter(|record| is_superseded_by(claim, record));
    let found = superseding.map(|record| Obstacle::Superseded(record.holder));
    // A task that may fail over to an empty volume waits only for the keeper to update its claim.
    found.or_else(|| obstacle(view, claim)).filter(|found| {
        let has_keeper = view.feature_level() >= COPY_GENERATIONS;
        is_protected(view, claim) || (has_keeper && matches!(found, Obstacle::Superseded(_)))
    })
}

/// Returns the records that a node must store for these claims, given those that it has.
pub fn record_updates<'a>(
    claims: impl Iterator<Item = &'a Claim>,
    node: NodeId,
    stored: &CopyRecords,
) -> CopyRecords {
    let update = |claim: &Claim| {
        let key = (claim.volume.clone(), claim.slot);
        let (generation, is_current) = (claim.generation.number, claim.node == node);
        let is_due = match stored.get(&key) {
            // A copy that was never claimed has no generation.
            None => is_current && generation > 0,
            Some(old) if old.generation == generation => old.holder != claim.node,
            Some(old) => old.generation < generation,
        };
        let record =
            || CopyRecord { generation, holder: claim.node, is_current, origin: claim.origin() };
        is_due.then(|| (key, record()))
    };
    claims.filter_map(update).collect()
}

/// Whether a node's copy of a claimed volume is the current one. Returns `None` for a copy without
/// a generation, unless it is the claimed one.
pub fn is_current_copy(view: &State, claim: &Claim, node: NodeId) -> Option<bool> {
    let record = record_on(view, claim, node);
    match newer_copy(view, claim) {
        Some(newer) if newer.node == node => Some(true),
        Some(_) => (record.is_some() || node == claim.node).then_some(false),
        None if node == claim.node => Some(true),
        // The record of a machine that has joined again names the node ID that it had before.
        None => record.map(|record| {
            record.is_current
                && (record.generation, record.holder) == (claim.generation.number, claim.node)
        }),
    }
}

/// Whether the tasks of a claim never start without its data.
fn is_protected(view: &State, claim: &Claim) -> bool {
    claim.pinned && view.pins_volumes()
}

/// Whether a record of the claim's own node says that its copy was superseded later.
fn is_superseded_by(claim: &Claim, record: &CopyRecord) -> bool {
    record.generation > claim.generation.number && !record.is_current
}

fn record_on<'a>(view: &'a State, claim: &Claim, node: NodeId) -> Option<&'a CopyRecord> {
    let inventory = view.inventories().get(node)?;
    inventory.generations.get(&claim.volume, claim.slot)
}

fn newer_copy<'a>(view: &'a State, claim: &Claim) -> Option<NewerCopy<'a>> {
    let key = (claim.volume.clone(), claim.slot);
    let reported = view.inventories().iter().filter_map(|inventory| {
        let record = inventory.generations.records.get(&key)?;
        let node = if record.is_current { inventory.id } else { record.holder };
        (record.generation > claim.generation.number).then_some(NewerCopy { node, record })
    });
    reported.max_by_key(|newer| (newer.record.generation, newer.record.is_current))
}

fn is_stale(view: &State, inventory: &Inventory) -> bool {
    inventory.generations.epoch != view.epoch()
}

/// Whether a node's machine has reported under a new ID, as a manager does that was rebuilt.
fn is_replaced(view: &State, node: &Node) -> bool {
    let fresh = view.inventories().iter().filter(|i| !is_stale(view, i));
    let mut reported = fresh.filter_map(|inventory| view.nodes().get(inventory.id));
    !node.status.addr.is_empty()
        && reported
            .any(|new| new.hostname() == node.hostname() && new.status.addr == node.status.addr)
}

/// Returns a node that must report before a claim is confirmed, preferring one that is not down.
fn awaited_node(view: &State, claim: &Claim) -> Option<NodeId> {
    if claim.generation.epoch == view.epoch() {
        return None;
    }
    // A node that is down holds back neither a new volume nor a task that may fail over. Nor does
    // it hold back a copy that a task has been writing to, where a successor does no more harm.
    let own = view.inventories().get(claim.node);
    let own = own.filter(|inventory| !is_stale(view, inventory));
    let was_in_use = own.is_some_and(|i| i.generations.in_use.contains(&claim.volume));
    let awaits_all = claim.generation.number > 0 && is_protected(view, claim) && !was_in_use;
    let stale = view.inventories().iter().filter(|i| is_stale(view, i));
    let nodes = stale.filter_map(|inventory| view.nodes().get(inventory.id));
    let nodes = nodes.filter(|node| !is_replaced(view, node)).map(|node| node.id);
    let awaited = nodes.filter(|id| awaits_all || !view.is_node_lost(*id));
    awaited.min_by_key(|id| view.is_node_lost(*id))
}
