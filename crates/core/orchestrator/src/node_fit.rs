//! The node checks that the orchestrator needs. The scheduler applies all other filters.

pub(crate) use constraint::constraints_hold;
use types::node::Membership;
use types::{Availability, Node, NodeState, TaskSpec};

/// Whether a global service runs a task on this node.
pub(crate) fn keeps_task(node: &Node, spec: &TaskSpec) -> bool {
    node.status.state != NodeState::Down && wants_task(node, spec)
}

/// Like [`keeps_task`], whether or not the node is down.
pub(crate) fn wants_task(node: &Node, spec: &TaskSpec) -> bool {
    node.effective_availability() != Availability::Drain
        && node.spec.membership == Membership::Accepted
        && constraints_hold(node, spec)
}

/// Whether any node that is not down accepts new tasks and satisfies the constraints.
pub(crate) fn has_available_node(view: &cluster_state::State, spec: &TaskSpec) -> bool {
    view.nodes().iter().any(|node| is_available(node, spec))
}

/// Whether a node is not down, accepts new tasks and satisfies the constraints.
pub(crate) fn is_available(node: &Node, spec: &TaskSpec) -> bool {
    node.effective_availability() == Availability::Active && keeps_task(node, spec)
}
