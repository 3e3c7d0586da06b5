//! The problems of member sets.

use cluster_state::State;
use control::member_sets::{first_fault, waits_of_drain};
use members::{Health, Set};
use types::Timestamp;
use wire::swarm::v1::Problem;

use super::problem::problem;

/// Reports the sets without a majority, and the drains that wait for a member that is away.
pub(super) fn problems(state: &State, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();
    for set in Set::all(state) {
        let up = set.members.iter().filter(|member| member.health(state, now).is_up()).count();
        if up < set.majority()
            && let Some(fault) = first_fault(state, &set, now)
            && let Some(first) = set.members.first()
        {
            let text = format!(
                "only {up} of {} members of {} are healthy: {fault}\nhint: bring the members \
                 back, or deploy a correction",
                set.members.len(),
                set.id.name
            );
            let service = ("service", first.service.spec.annotations.name.as_str());
            problems.push(problem("members-no-majority", true, service, &text));
        }
    }

    for node in state.nodes().iter() {
        let waits = waits_of_drain(state, node, now);
        if let Some(wait) = waits.iter().find(|wait| matches!(wait.health, Health::Away(_))) {
            let name = state.node_name(node.id);
            let text = format!(
                "the drain of node {name} {wait}\nhint: bring that member back, or drain the node \
                 with --ignore-members"
            );
            problems.push(problem("drain-waiting", false, ("node", &name), &text));
        }
    }
    problems
}
