//! The node checks that the orchestrator needs. The scheduler applies all other filters.

use types::node::Membership;
use types::{Availability, Node, NodeState, TaskSpec};

/// Whether the node satisfies all placement constraints. An invalid constraint never matches, but
/// validation rejects those.
pub(crate) fn constraints_hold(node: &Node, spec: &TaskSpec) -> bool {
    let placement = spec.placement.as_ref();
    placement.is_none_or(|placement| constraint::check_all(&placement.constraints, node))
}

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
    let mut nodes = view.nodes().iter();
    nodes
        .any(|node| node.effective_availability() == Availability::Active && keeps_task(node, spec))
}
