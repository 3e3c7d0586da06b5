//! Warns of a memory limit that a node would ignore.

use cluster_state::State;
use types::conditions::ENABLE_MEMORY_LIMITS;
use types::{Availability, Node, ServiceSpec};

/// The number of nodes that the warning names.
const NAMES_MAX: usize = 5;

/// Names the nodes on which a task of this service could run without its memory limit.
pub(super) fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    if spec.task.resources.limits.as_ref().is_none_or(|limits| limits.memory_bytes <= 0) {
        return None;
    }

    let constraints = spec.task.placement.as_ref().map_or(&[][..], |rules| &rules.constraints);
    let may_run_task = |node: &Node| {
        node.spec.availability != Availability::Drain && constraint::check_all(constraints, node)
    };
    let nodes = state.nodes().iter().filter(|node| node.conditions().ignores_memory_limits());
    let mut names: Vec<_> = nodes.filter(|node| may_run_task(node)).map(|n| n.hostname()).collect();
    if names.is_empty() {
        return None;
    }

    names.sort_unstable();
    let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
    names.truncate(NAMES_MAX);
    Some(format!(
        "the memory limit has no effect on {}{more}, where the kernel's memory controller is off; \
         {ENABLE_MEMORY_LIMITS}",
        names.join(", ")
    ))
}
