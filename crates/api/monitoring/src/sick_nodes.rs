//! The problems of nodes that are up: they are impaired, or have run out of memory.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use types::naming::task_name;
use types::{NodeId, Task, Timestamp};
use wire::swarm::v1::Problem;

use super::census::Census;
use super::problem::problem;
use super::problems::DOCTOR;

/// How long it is reported that a node ran out of memory.
const OUT_OF_MEMORY_TIME: Duration = Duration::from_secs(60 * 60);

pub(super) fn problems(state: &State, census: &Census<'_>, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();

    for node in state.nodes().iter() {
        if let Some(reason) = node.impairment() {
            let name = state.node_name(node.id);
            let text = format!("node {name} is impaired: {reason}\nhint: {DOCTOR}");
            problems.push(problem("node-impaired", false, ("node", &name), &text));
        }
    }

    for (node, task) in latest_memory_kills(census, now) {
        let name = state.node_name(node);
        let service = &task.service_annotations().name;
        let text = format!(
            "node {name} ran out of memory, and the kernel killed task {}, which has no limit\n\
             hint: `swarmctl service update --limit-memory SIZE {service}` sets one",
            task_name(task)
        );
        problems.push(problem("node-out-of-memory", false, ("node", &name), &text));
    }
    problems
}

/// Returns the last task that each node has recently lost for lack of memory. The kernel kills the
/// process that uses the most, so that task is the likely cause.
fn latest_memory_kills<'a>(census: &Census<'a>, now: Timestamp) -> BTreeMap<NodeId, &'a Task> {
    let mut killed: Vec<&Task> = census
        .services
        .values()
        .flat_map(|tasks| tasks.failed.iter().copied())
        .filter(|task| task.status.has_exhausted_node_memory())
        .filter(|task| now.since(task.meta.updated_at) < OUT_OF_MEMORY_TIME)
        .collect();

    killed.sort_by_key(|task| task.meta.updated_at);
    killed.into_iter().filter_map(|task| Some((task.node_id?, task))).collect()
}

#[cfg(test)]
mod tests {
    use types::{Node, NodeSpec, NodeState};

    use super::*;

    #[test]
    fn a_node_that_flaps_is_reported_only_while_it_is_up() {
        let kinds = |node_state| {
            let cluster = types::Cluster {
                feature_level: types::level::NEWEST,
                ..types::Cluster::new(types::ClusterId::MIN, <_>::default())
            };
            let mut node = Node::new(NodeId::MIN, NodeSpec::default());
            node.status.state = node_state;
            node.outages.flapping_since = Some(Timestamp::from_secs(1));

            let state = test_state::state_with(Timestamp::ZERO, [cluster.into(), node.into()]);
            let found = problems(&state, &Census::of(&state), Timestamp::ZERO);
            found.into_iter().map(|problem| problem.kind).collect::<Vec<_>>()
        };

        assert_eq!(kinds(NodeState::Ready), ["node-impaired"]);
        assert!(kinds(NodeState::Down).is_empty());
    }
}
