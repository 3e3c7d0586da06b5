//! Names the nodes that are [impaired](types::impairment), with their reasons.

use cluster_state::State;
use types::{Node, Task};
use wire::swarm::v1::ImpairedNode;

/// The maximum number of nodes in a status.
const LISTED_MAX: usize = 100;

/// The maximum number of nodes in the explanation of a task.
const HINTS_MAX: usize = 3;

/// Returns the impaired nodes for the cluster's status.
pub fn nodes(state: &State) -> Vec<ImpairedNode> {
    let describe = |node: &Node| {
        Some(ImpairedNode {
            reason: node.impairment()?,
            node_id: node.id.to_string(),
            name: state.node_name(node.id),
        })
    };
    state.nodes().iter().filter_map(|node| describe(node)).take(LISTED_MAX).collect()
}

/// Returns the hints for a task: its own node if that is impaired, and otherwise those it avoids.
pub(crate) fn hints(state: &State, task: &Task) -> Vec<String> {
    let hint = |node: &Node| {
        let reason = node.impairment()?;
        Some(format!("node {} is impaired: {reason}", state.node_name(node.id)))
    };

    let own_node = task.node_id.and_then(|id| state.nodes().get(id));
    if let Some(own) = own_node.and_then(|node| hint(node)) {
        return vec![own];
    }
    if task.status.state.is_terminal() {
        return Vec::new();
    }
    state.nodes().iter().filter_map(|node| hint(node)).take(HINTS_MAX).collect()
}
