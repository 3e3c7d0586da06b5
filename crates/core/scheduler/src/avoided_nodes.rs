//! Tracks the nodes that are impaired or whose disks are almost full. They get a task only if no
//! other node fits.

use std::collections::BTreeSet;

use cluster_state::{Change, State};
use types::NodeId;

/// A cache of [`State::is_avoided`], so that a plan need not visit every node.
#[derive(Debug, Default)]
pub(crate) struct AvoidedNodes {
    nodes: BTreeSet<NodeId>,
    changed: BTreeSet<NodeId>,
}

impl AvoidedNodes {
    pub(crate) fn new(view: &State) -> Self {
        let avoided = view.nodes().iter().filter(|node| view.is_avoided(node));
        Self { nodes: avoided.map(|node| node.id).collect(), changed: BTreeSet::new() }
    }

    pub(crate) fn observe(&mut self, change: &Change) {
        match change {
            Change::Node(diff) => _ = self.changed.insert(diff.latest().id),
            Change::Inventory(diff) => _ = self.changed.insert(diff.latest().id),
            _ => {}
        }
    }

    /// Applies the observed changes.
    pub(crate) fn refresh(&mut self, view: &State) {
        for id in std::mem::take(&mut self.changed) {
            if view.nodes().get(id).is_some_and(|node| view.is_avoided(node)) {
                self.nodes.insert(id);
            } else {
                self.nodes.remove(&id);
            }
        }
    }

    pub(crate) fn nodes(&self) -> &BTreeSet<NodeId> {
        &self.nodes
    }
}
