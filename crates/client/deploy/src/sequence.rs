//! Orders the services whose specs the cluster accepts only after that of another: the owner of a
//! network namespace before its members, and a service that gives up a port before the one that
//! takes it.

use std::collections::BTreeSet;

use docker_cli::spec::mode;
use types::options::DependencyCondition;
use types::shared_network::{LABEL, Role};
use wire::api::ServiceSpec;

use crate::plan::{Plan, container};

/// Returns the name of the service whose network namespace a spec joins.
pub(crate) fn joined(spec: &ServiceSpec) -> Option<&str> {
    match Role::parse(container(spec)?.labels.get(LABEL)?)? {
        Role::Owner => None,
        Role::Member(owner) => Some(owner),
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FixedPort {
    number: u32,
    protocol: i32,
}

/// Returns the ports that a spec publishes under a fixed number.
fn fixed_ports(spec: &ServiceSpec) -> BTreeSet<FixedPort> {
    spec.endpoint
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .filter(|port| port.published_port != 0)
        .map(|port| FixedPort { number: port.published_port, protocol: port.protocol })
        .collect()
}

impl Plan {
    /// Returns the services that must be sent before a service, besides its dependencies.
    pub(crate) fn predecessors(&self, service_index: usize) -> Vec<(usize, DependencyCondition)> {
        let spec = &self.stack.services[service_index].spec;
        let wanted_ports = fixed_ports(spec);
        let gives_up_port = |other: &compose::Service| {
            let deployed = self.services.get(&other.name).and_then(|s| s.spec.as_ref());
            let old_ports = deployed.map(fixed_ports).unwrap_or_default();
            let mut taken = old_ports.intersection(&wanted_ports);
            taken.any(|port| !fixed_ports(&other.spec).contains(port))
        };

        let mut predecessors = Vec::new();
        for (index, other) in self.stack.services.iter().enumerate() {
            let is_owner = joined(spec) == Some(&other.name);
            if is_owner && mode::is_job(spec.mode.as_ref()) {
                // An update of its owner would interrupt a job, so the job waits for its end.
                predecessors.push((index, DependencyCondition::Healthy));
            } else if is_owner || gives_up_port(other) {
                predecessors.push((index, DependencyCondition::Started));
            }
        }
        predecessors
    }

    /// Moves each service behind its predecessors, and otherwise keeps the order of the files.
    pub(crate) fn put_in_sequence(&mut self) {
        let predecessors: Vec<Vec<_>> = (0..self.stack.services.len())
            .map(|index| self.predecessors(index).into_iter().map(|(other, _)| other).collect())
            .collect();
        let order = sort_topologically(&predecessors);

        let mut unsorted: Vec<_> = self.stack.services.drain(..).map(Some).collect();
        self.stack.services =
            order.into_iter().filter_map(|index| unsorted[index].take()).collect();
    }
}

/// Returns all indexes, each after its predecessors. Those in a cycle keep their order, so that the
/// cluster rejects them.
fn sort_topologically(predecessors: &[Vec<usize>]) -> Vec<usize> {
    let mut unsorted: BTreeSet<_> = (0..predecessors.len()).collect();
    let mut sorted = Vec::new();
    loop {
        let is_free = |index: &&usize| {
            predecessors[**index].iter().all(|predecessor| !unsorted.contains(predecessor))
        };
        let Some(next) = unsorted.iter().find(is_free).or(unsorted.first()).copied() else {
            return sorted;
        };
        unsorted.remove(&next);
        sorted.push(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_follow_their_predecessors_and_a_cycle_loses_none() {
        assert_eq!(sort_topologically(&[vec![], vec![], vec![]]), [0, 1, 2]);
        assert_eq!(sort_topologically(&[vec![2], vec![], vec![1]]), [1, 2, 0]);
        assert_eq!(sort_topologically(&[vec![1], vec![0], vec![]]), [2, 0, 1]);
    }
}
