//! The orders for a node, and the storing of its report.

use cluster_state::{Action, State};
use types::id::ReplicationGroupId;
use types::level::{FILE_SYSTEM_REPORTS, PROVEN_COPIES};
use types::replication::{GroupPhase, NodeReport, Order, ReplicationGroup};
use types::{Inventory, NodeId, SecretBytes};

use crate::copies::Copies;
use crate::{phases, previous};

/// Returns the orders for a node. Pass a committed state, because nodes cannot undo an order.
pub fn orders(view: &State, node: NodeId) -> Vec<Order> {
    view.replication_groups()
        .iter()
        .filter(|group| group.epoch == view.epoch())
        .filter_map(|group| order_for(view, group, node))
        .collect()
}

/// Returns the order for a node that belongs to the replication group, or that still has a copy of
/// it.
fn order_for(view: &State, group: &ReplicationGroup, node: NodeId) -> Option<Order> {
    let spec = &group.spec;
    let is_in_pair = spec.involves(node) && spec.phase != GroupPhase::Deleting;
    if !is_in_pair && view.replicated_copy(group.id, node).is_none() {
        return None;
    }

    Some(Order {
        id: group.id,
        spec: spec.clone(),
        secret: if is_in_pair { group.secret.clone() } else { SecretBytes::default() },
        is_obsolete: !is_in_pair && needs_no_other_copy(view, group),
        known_sequence: known_sequence(view, group.id, node),
        must_invalidate: spec.primary == node && phases::must_invalidate_primary(view, group),
    })
}

/// The highest sequence number that a node has reported for its copy, in any epoch.
fn known_sequence(view: &State, group: ReplicationGroupId, node: NodeId) -> u64 {
    let inventory = view.inventories().get(node);
    let copy = inventory.and_then(|inventory| inventory.replication.copies.get(&group));
    copy.map_or(0, |copy| copy.sequence)
}

/// Whether the copies on former nodes of the group can be deleted without risk.
fn needs_no_other_copy(view: &State, group: &ReplicationGroup) -> bool {
    match group.spec.phase {
        GroupPhase::Deleting => true,
        GroupPhase::Paired => Copies::of(view, group).are_in_sync(),
        _ => false,
    }
}

/// Returns the action that stores a node's report. Returns `None` if the report is unchanged, or if
/// the node has no inventory yet.
pub fn report(view: &State, node: NodeId, mut report: NodeReport) -> Option<Action> {
    report.epoch = view.epoch();
    for (group, copy) in &mut report.copies {
        if view.feature_level() < FILE_SYSTEM_REPORTS {
            (copy.is_damaged, copy.usage.rise) = (false, 0);
        }

        if view.feature_level() < PROVEN_COPIES {
            (copy.sequence, copy.is_restored) = (0, false);
        } else if !previous::is_unnumbered(copy) {
            // Only the node can tell an older disk from a report that a newer one has overtaken.
            copy.sequence = copy.sequence.max(known_sequence(view, *group, node));
        }
    }

    let inventory = view.inventories().get(node)?;
    if inventory.replication == report {
        return None;
    }

    let next = Inventory { replication: report, ..Inventory::clone(inventory) };
    Some(Action::Update(next.into()))
}
