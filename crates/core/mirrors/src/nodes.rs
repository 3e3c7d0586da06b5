//! The orders for a node, and the storing of its report.

use cluster_state::{Action, State};
use types::mirror::{Mirror, MirrorPhase, NodeReport, Order};
use types::{Inventory, NodeId};

use crate::copies::Copies;

/// Returns the orders for a node. Pass a committed state, because nodes act on them for good.
pub fn orders(view: &State, node: NodeId) -> Vec<Order> {
    let confirmed = view.mirrors().iter().filter(|m| m.epoch == view.epoch());
    let order = |mirror: &std::sync::Arc<Mirror>| {
        let spec = &mirror.spec;
        let is_member = spec.involves(node) && spec.phase != MirrorPhase::Deleting;
        let is_addressed = is_member || view.mirror_copy(mirror.id, node).is_some();
        is_addressed.then(|| Order {
            id: mirror.id,
            spec: spec.clone(),
            secret: Some(mirror.secret.clone()).filter(|_| is_member).unwrap_or_default(),
            is_obsolete: !is_member && needs_no_other_copy(view, mirror),
        })
    };
    confirmed.filter_map(order).collect()
}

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
    let known = view.inventories().get(node)?;
    (known.mirrors != report).then(|| {
        let next = Inventory { mirrors: report, ..Inventory::clone(known) };
        Action::Update(next.into())
    })
}
