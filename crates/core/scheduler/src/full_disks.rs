//! Tracks the nodes whose disks are almost full, which get a task only if no other node fits.

use std::collections::BTreeSet;

use cluster_state::{Change, State};
use types::NodeId;

/// A cache of [`State::has_full_disk`], so that a plan need not visit every node.
#[derive(Debug, Default)]
pub(crate) struct FullDisks {
    nodes: BTreeSet<NodeId>,
    changed: BTreeSet<NodeId>,
}

impl FullDisks {
    pub(crate) fn new(view: &State) -> Self {
        let full = view.nodes().iter().filter(|node| view.has_full_disk(node));
        Self { nodes: full.map(|node| node.id).collect(), changed: BTreeSet::new() }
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
            if view.nodes().get(id).is_some_and(|node| view.has_full_disk(node)) {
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
