//! Hints about a task's networks and published ports, for `task explain`.

use cluster_state::State;
use types::service::PublishMode;
use types::{Node, NodeState, Task};

/// Maximum number of nodes that the hints name.
const NODES_MAX: usize = 3;

/// Returns the network problems of the task's node or, if it is unassigned, of the nodes that do
/// not support networks.
pub(crate) fn hints(view: &State, task: &Task) -> Vec<String> {
    let mut ports = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let is_published = ports.any(|port| port.publish_mode == PublishMode::Ingress);
    let is_attached = !task.networks.is_empty();
    if task.status.state.is_terminal() || !(is_published || is_attached) {
        return Vec::new();
    }

    let is_relevant = |node: &Node| match task.node_id {
        Some(assigned) => node.id == assigned,
        None => !node.carries_networks(),
    };
    let nodes = view
        .nodes()
        .iter()
        .filter(|node| node.status.state != NodeState::Down && is_relevant(node));
    let problems = nodes.filter_map(|node| {
        let problem = node.conditions().network_problem()?;
        Some(format!("node {}: {problem}", node.hostname()))
    });
    let mut hints: Vec<_> = problems.take(NODES_MAX).collect();

    let has_only_internal =
        is_attached && task.networks.iter().all(|attachment| attachment.network.spec.internal);
    if is_published && has_only_internal {
        let hint = "its published ports cannot be reached, since all its networks are internal: \
                    add one that is not with --network-add";
        hints.push(hint.to_owned());
    }
    hints
}
