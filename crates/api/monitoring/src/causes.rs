//! Links each problem to its root cause, so that clients can show one problem with its
//! consequences.
//!
//! A problem is identified by its key, `KIND OBJECT_KIND OBJECT_NAME`, such as `node-down node n1`.
//! The cluster has an empty name, so its keys end with a space.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::{NodeId, Service, TaskState};
use wire::swarm::v1::Problem;

use super::problem::key;

/// The longest chain of causes that is followed. It also ends a cycle of dependencies.
const CHAIN_MAX: usize = 16;

/// Sets the `cause` of each problem that follows from another one in the list.
pub(super) fn link(state: &State, problems: &mut [Problem]) {
    let listed: BTreeSet<String> = problems.iter().map(key).collect();
    let outages: BTreeSet<&str> = problems
        .iter()
        .filter(|problem| problem.kind == "replicas-missing" && problem.critical)
        .map(|problem| problem.object_name.as_str())
        .collect();

    let direct_cause = |problem: &Problem| {
        let problem_key = key(problem);
        let mut found = possible_causes(state, problem, &outages).into_iter();
        let cause = found.find(|cause| *cause != problem_key && listed.contains(cause))?;
        Some((problem_key, cause))
    };
    let direct: BTreeMap<String, String> = problems.iter().filter_map(direct_cause).collect();

    // The root is the first cause in the chain that has no cause itself.
    for problem in problems {
        let chain = std::iter::successors(direct.get(&key(problem)), |cause| direct.get(*cause));
        let root = chain.take(CHAIN_MAX).find(|cause| !direct.contains_key(*cause));
        problem.cause = root.cloned().unwrap_or_default();
    }
}

/// Returns the keys of the problems that would explain this one, the most direct first.
fn possible_causes(state: &State, problem: &Problem, outages: &BTreeSet<&str>) -> Vec<String> {
    let name = problem.object_name.as_str();
    let holders_down = |volume: &str| -> Vec<String> {
        let pinned = state.claims_of(volume).filter(|claim| claim.pinned);
        pinned.map(|claim| node_down(state, claim.node)).collect()
    };

    match (problem.object_kind.as_str(), problem.kind.as_str()) {
        ("node", "manager-unreachable") => {
            vec![format!("node-down node {name}"), "no-quorum cluster ".into()]
        }
        ("node", "node-unencrypted" | "proxy-failing") => vec![format!("node-down node {name}")],
        ("volume", "volume-waiting") => holders_down(name),
        ("backup", "backup-overdue") => {
            holders_down(name.split_once('/').map_or("", |(_, rest)| rest))
        }
        ("service", kind @ ("replicas-missing" | "crash-loop")) => {
            let Some(service) = state.services().by_name(name).next() else {
                return Vec::new();
            };

            let mut causes = match kind {
                "replicas-missing" => causes_of_waiting(state, service),
                _ => Vec::new(),
            };
            causes.push(format!("job-failed service {name}"));
            causes.push(format!("update-paused service {name}"));
            causes.push(format!("crash-loop service {name}"));
            for dependency in &service.spec.options.depends_on {
                if outages.contains(dependency.service.as_str()) {
                    causes.push(format!("replicas-missing service {}", dependency.service));
                }
            }
            causes
        }
        _ => Vec::new(),
    }
}

fn node_down(state: &State, node: NodeId) -> String {
    format!("node-down node {}", state.node_name(node))
}

/// Returns the volumes and the lost nodes that a service's tasks wait for. A lost node explains
/// nothing once its tasks have been placed elsewhere.
fn causes_of_waiting(state: &State, service: &Service) -> Vec<String> {
    let tasks = || state.tasks().of_service(service.id);
    let mut causes = Vec::new();
    let mut has_waiting_task = false;

    for task in tasks().filter(|task| task.is_runnable()) {
        if task.status.state == TaskState::Pending || state.is_stranded(task) {
            has_waiting_task = true;
            if let Ok(binding) = scheduler::pinning::binding(state, task)
                && let Some(required) = binding.required
            {
                causes.push(format!("volume-waiting volume {}", required.volume));
            }
        }
    }

    if has_waiting_task {
        let lost_nodes = tasks()
            .filter(|task| task.is_active())
            .filter_map(|task| task.node_id)
            .filter(|node| state.is_node_lost(*node));
        causes.extend(lost_nodes.map(|node| node_down(state, node)));
    }
    causes
}

#[cfg(test)]
mod tests {
    use types::options::Dependency;
    use types::{ServiceId, ServiceSpec, Timestamp};

    use super::*;

    /// Links problems that are given as keys. Only those of `db` are critical.
    fn causes(state: &State, keys: &[&str]) -> Vec<String> {
        let problem = |key: &&str| {
            let words: Vec<_> = key.split(' ').collect();
            Problem {
                kind: words[0].into(),
                object_kind: words[1].into(),
                object_name: words[2].into(),
                critical: words[2] == "db",
                ..<_>::default()
            }
        };
        let mut problems: Vec<_> = keys.iter().map(problem).collect();
        link(state, &mut problems);
        problems.into_iter().map(|one| one.cause).collect()
    }

    #[test]
    fn an_unreachable_manager_belongs_to_its_own_node_or_to_the_lost_quorum() {
        let keys = [
            "no-quorum cluster ",
            "manager-unreachable node m2",
            "manager-unreachable node m3",
            "node-down node m2",
            "node-disk-full node m2",
        ];
        let expected = ["", "node-down node m2", "no-quorum cluster ", "", ""];
        assert_eq!(causes(&State::default(), &keys), expected);
    }

    #[test]
    fn a_chain_of_problems_has_one_root() {
        let mut spec = ServiceSpec::default();
        spec.annotations.name = "web".into();
        spec.options.depends_on =
            vec![Dependency { service: "db".into(), condition: <_>::default() }];
        let cluster = types::Cluster {
            feature_level: types::level::NEWEST,
            ..types::Cluster::new(types::ClusterId::MIN, <_>::default())
        };
        let objects = [cluster.into(), Service::new(ServiceId::MIN, spec).into()];
        let state = test_state::state_with(Timestamp::ZERO, objects);
        let (missing, crashes) = ("replicas-missing service web", "crash-loop service web");
        assert_eq!(causes(&state, &[missing, crashes]), [crashes, ""]);
        let (db, other) = ("replicas-missing service db", "node-down node w1");
        let found = causes(&state, &[missing, crashes, db, other]);
        assert_eq!(found, [db, db, "", ""]);
    }
}
