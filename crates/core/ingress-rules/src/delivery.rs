//! Names the entry nodes that a changed protection cannot reach.
//!
//! A proxy outlives its daemon and its connection to the managers, and keeps its last routes.

use std::collections::BTreeSet;

use cluster_state::State;
use ingress_entry::eligibility::is_entry;
use types::{Node, NodeId, NodeState, ServiceSpec};

use super::task_routes::has_protection;
use super::traefik_specs;

/// Warns of the entry nodes that may serve a service's routes, or those that use its middleware,
/// with an earlier protection. `disconnected` has the nodes that do not watch their routing table.
pub fn warnings(state: &State, spec: &ServiceSpec, disconnected: &BTreeSet<NodeId>) -> Vec<String> {
    let Some(ingress) = state.enabled_ingress() else {
        return Vec::new();
    };
    if !has_protection(spec) && !traefik_specs::labels_of(spec).has_middlewares() {
        return Vec::new();
    }

    let is_unreachable =
        |node: &Node| node.status.state == NodeState::Down || disconnected.contains(&node.id);
    let nodes = state.proxies().iter().filter_map(|proxy| state.nodes().get(proxy.id));
    nodes
        .filter(|node| is_entry(ingress, node) && is_unreachable(node))
        .map(|node| {
            format!(
                "entry node {} is not connected; if its proxy still runs, it serves its last \
                 routes, without new logins or allow lists, until the node returns",
                state.node_name(node.id)
            )
        })
        .collect()
}
