//! The orders for a node, and the storing of its report.

use cluster_state::{Action, State};
use types::mirror::{Mirror, MirrorPhase, NodeReport, Order};
use types::{Inventory, NodeId, SecretBytes};

use crate::copies::Copies;

/// Returns the orders for a node. Pass a committed state, because nodes cannot undo an order.
pub fn orders(view: &State, node: NodeId) -> Vec<Order> {
    view.mirrors()
        .iter()
        .filter(|mirror| mirror.epoch == view.epoch())
        .filter_map(|mirror| order_for(view, mirror, node))
        .collect()
}

/// Returns the order for a node that belongs to the mirror, or that still has a copy of it.
fn order_for(view: &State, mirror: &Mirror, node: NodeId) -> Option<Order> {
    let spec = &mirror.spec;
    let is_in_pair = spec.involves(node) && spec.phase != MirrorPhase::Deleting;
    if !is_in_pair && view.mirror_copy(mirror.id, node).is_none() {
        return None;
    }

    Some(Order {
        id: mirror.id,
        spec: spec.clone(),
        secret: if is_in_pair { mirror.secret.clone() } else { SecretBytes::default() },
        is_obsolete: !is_in_pair && needs_no_other_copy(view, mirror),
    })
}

/// Whether the copies on former nodes of the mirror can be deleted without risk.
fn needs_no_other_copy(view: &State, mirror: &Mirror) -> bool {
    match mirror.spec.phase {
        MirrorPhase::Deleting => true,
        MirrorPhase::Paired => Copies::of(view, mirror).are_in_sync(),
        _ => false,
    }
}

/// Returns the action that stores a node's report. Returns `None` if the report is unchanged, or if
/// the node has no inventory yet.
pub fn report(view: &State, node: NodeId, mut report: NodeReport) -> Option<Action> {
    report.epoch = view.epoch();
    let inventory = view.inventories().get(node)?;
    if inventory.mirrors == report {
        return None;
    }

    let next = Inventory { mirrors: report, ..Inventory::clone(inventory) };
    Some(Action::Update(next.into()))
}
