//! The order in which the services of a stack are sent to the cluster.
//!
//! The cluster enforces dependencies only for the first tasks of a service, not for updates. If an
//! update depends on a job, such as a database migration, the client must therefore send the update
//! after that job has completed.

use std::collections::BTreeSet;

use types::options::DependencyCondition;

use crate::Action;

/// A service in the dependency graph. Services are identified by their index.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub action: Action,
    pub dependencies: Vec<(usize, DependencyCondition)>,
}

/// One round of a deployment. The services in `send` are sent together, and the services in `wait`
/// must converge before the next wave starts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Wave {
    /// The positions of the services to send.
    pub send: Vec<usize>,
    /// The positions of the services to wait for.
    pub wait: Vec<usize>,
}

/// Assigns each service to exactly one wave. Jobs are always awaited. Changed dependencies that
/// must be healthy are awaited only with `waits_for_health`.
pub(crate) fn waves(nodes: &[Node], waits_for_health: bool) -> Vec<Wave> {
    let mut unsent: BTreeSet<_> = (0..nodes.len()).collect();
    let mut converged = BTreeSet::new();
    let mut waves = Vec::new();

    while !unsent.is_empty() {
        // A gate is a dependency that must converge before its dependent is sent.
        let is_gate = |dependency: usize, condition: DependencyCondition| {
            let is_awaited = match condition {
                DependencyCondition::Completed => true,
                DependencyCondition::Healthy => {
                    waits_for_health && nodes[dependency].action != Action::Keep
                }
                DependencyCondition::Started => false,
            };
            is_awaited && !converged.contains(&dependency)
        };

        let blocked = blocked_services(nodes, &unsent, is_gate);
        let mut send: Vec<_> = unsent.difference(&blocked).copied().collect();

        let gates = blocked
            .iter()
            .flat_map(|index| &nodes[*index].dependencies)
            .filter(|(dependency, condition)| is_gate(*dependency, *condition))
            .map(|(dependency, _)| *dependency)
            .filter(|dependency| !blocked.contains(dependency));
        // Also watch transitive dependencies, or their failure would go unnoticed.
        let mut wait = with_dependencies(nodes, gates.collect());
        wait.retain(|index| !blocked.contains(index) && !converged.contains(index));

        if send.is_empty() && wait.is_empty() {
            // The dependencies form a cycle. Send the remaining services, so the cluster rejects
            // it.
            send.extend(blocked);
        }

        unsent.retain(|index| !send.contains(index));
        converged.extend(wait.iter().copied());
        waves.push(Wave { send, wait: wait.into_iter().collect() });
    }
    waves
}

/// Returns the services that cannot be sent yet: those behind a gate, and all that depend on them.
fn blocked_services(
    nodes: &[Node],
    unsent: &BTreeSet<usize>,
    is_gate: impl Fn(usize, DependencyCondition) -> bool,
) -> BTreeSet<usize> {
    let mut blocked = BTreeSet::new();
    loop {
        let must_wait = |index: &usize| {
            let node = &nodes[*index];
            node.dependencies.iter().any(|&(dependency, condition)| {
                // If both services are new, the cluster enforces the dependency itself.
                let both_are_new =
                    node.action == Action::Create && nodes[dependency].action == Action::Create;
                let is_gated =
                    node.action != Action::Keep && !both_are_new && is_gate(dependency, condition);
                is_gated || blocked.contains(&dependency)
            })
        };

        let found: BTreeSet<_> = unsent.iter().copied().filter(must_wait).collect();
        if found == blocked {
            return blocked;
        }
        blocked = found;
    }
}

fn with_dependencies(nodes: &[Node], mut unvisited: Vec<usize>) -> BTreeSet<usize> {
    let mut reached = BTreeSet::new();
    while let Some(index) = unvisited.pop() {
        if reached.insert(index) {
            unvisited.extend(nodes[index].dependencies.iter().map(|(dependency, _)| *dependency));
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use DependencyCondition::{Completed, Healthy, Started};
    use types::entropy::{Entropy, SeededEntropy};

    use super::*;

    /// A proxy, an application, its migration and their database.
    fn shop(actions: [Action; 4]) -> Vec<Node> {
        let edges = [vec![(1, Started)], vec![(2, Completed)], vec![(3, Healthy)], vec![]];
        let node = |(action, dependencies)| Node { action, dependencies };
        actions.into_iter().zip(edges).map(node).collect()
    }

    fn sent(nodes: &[Node], waits_for_health: bool) -> Vec<Vec<usize>> {
        waves(nodes, waits_for_health).into_iter().map(|wave| wave.send).collect()
    }

    #[test]
    fn updates_wait_only_for_jobs_and_changed_dependencies() {
        use Action::{Create, Keep, Update};
        assert_eq!(sent(&shop([Create; 4]), true), [vec![0, 1, 2, 3]]);
        assert_eq!(sent(&shop([Keep, Keep, Update, Keep]), true), [vec![0, 1, 2, 3]]);
        assert_eq!(sent(&shop([Update, Update, Update, Keep]), true), [vec![2, 3], vec![0, 1]]);
        assert_eq!(sent(&shop([Update; 4]), true), [vec![3], vec![2], vec![0, 1]]);
        assert_eq!(sent(&shop([Update; 4]), false), [vec![2, 3], vec![0, 1]]);
    }

    #[test]
    fn every_service_is_sent_once_and_no_update_before_its_job_has_completed() {
        for seed in 0..2_000 {
            let mut random = SeededEntropy::new(seed);
            let mut below = |bound: usize| random.below(bound as u64) as usize;
            let mut nodes = Vec::new();
            for at in 0..=below(7) {
                let edges = (0..below(3).min(at))
                    .map(|_| (below(at), [Started, Healthy, Completed][below(3)]));
                let dependencies = edges.collect();
                let action = [Action::Create, Action::Update, Action::Keep][below(3)];
                nodes.push(Node { action, dependencies });
            }
            let (mut sent, mut converged) = (BTreeSet::new(), BTreeSet::new());
            for wave in waves(&nodes, seed % 2 == 0) {
                for at in wave.send {
                    assert!(sent.insert(at), "seed {seed}");
                    let mut jobs = nodes[at].dependencies.iter().filter(|edge| edge.1 == Completed);
                    let is_safe = jobs.all(|edge| converged.contains(&edge.0));
                    assert!(is_safe || nodes[at].action != Action::Update, "seed {seed}");
                }
                // A wait would never end for a service whose new dependency is not sent.
                for at in with_dependencies(&nodes, wave.wait.clone()) {
                    let is_there = sent.contains(&at) || nodes[at].action != Action::Create;
                    assert!(is_there, "seed {seed}");
                }
                assert!(wave.wait.iter().all(|at| sent.contains(at)), "seed {seed}");
                converged.extend(wave.wait);
            }
            assert_eq!(sent.len(), nodes.len(), "seed {seed}");
        }
    }
}
