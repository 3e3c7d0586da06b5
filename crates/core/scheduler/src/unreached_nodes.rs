//! Finds the nodes that a task with routes avoids, because entry nodes cannot reach them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::{NodeId, NodeState};

use crate::requirements::Requirements;

/// Returns the nodes that more entry nodes fail to reach than the best node.
///
/// An entry node that is cut off itself reports all other nodes. Comparing the counts keeps its
/// reports from sending every task to it.
pub(crate) fn find(view: &State) -> BTreeSet<NodeId> {
    let mut reports = BTreeMap::<NodeId, usize>::new();
    if view.enabled_ingress().is_some() {
        for node in view.nodes().iter().flat_map(|entry| entry.unreached_proxies()) {
            *reports.entry(node).or_default() += 1;
        }
    }
    if reports.is_empty() {
        return BTreeSet::new();
    }

    let fewest = (view.nodes().iter())
        .filter(|node| node.status.state == NodeState::Ready && view.proxies().contains(node.id))
        .map(|node| reports.get(&node.id).copied().unwrap_or(0))
        .min()
        .unwrap_or(0);
    reports.into_iter().filter(|(_, count)| *count > fewest).map(|(node, _)| node).collect()
}

/// Returns the nodes that a task with these requirements avoids.
pub(crate) fn avoided_by(requirements: &Requirements, view: &State) -> BTreeSet<NodeId> {
    if requirements.has_routes() { find(view) } else { BTreeSet::new() }
}
