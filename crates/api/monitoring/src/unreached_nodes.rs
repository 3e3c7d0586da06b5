//! The problem of a node that is up, but that an entry node cannot reach.

use cluster_state::State;
use ingress_rules::reach;
use types::NodeId;
use wire::swarm::v1::Problem;

use super::problem::problem;

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (node, unreached) in reach::unreached(state) {
        // `proxy-failing` reports a proxy that has a problem of its own.
        if state.proxies().get(node).is_some_and(|proxy| !proxy.problems.is_empty()) {
            continue;
        }

        let is_critical = has_routed_task(state, node) && reach::is_cut_off(state, &unreached);
        let text = format!("{}\nhint: {}", unreached.describe(state), unreached.remedy(state));
        let name = state.node_name(node);
        problems.push(problem("proxy-unreachable", is_critical, ("node", &name), &text));
    }
    problems
}

fn has_routed_task(state: &State, node: NodeId) -> bool {
    let mut tasks = state.tasks().on_node(node);
    tasks.any(|task| task.is_runnable() && !task.service_spec.options.routes.is_empty())
}
