//! Orders the services whose specs the cluster accepts only after that of another: the owner of a
//! network namespace before its members, and a service that gives up a port before the one that
//! takes it.

use std::collections::BTreeSet;

use compose::Stack;
use docker_cli::spec::mode;
use types::options::DependencyCondition;
use types::shared_network::{LABEL, Role};
use wire::api::ServiceSpec;

use crate::existing::Existing;
use crate::spec::container;

/// Returns the name of the service whose network namespace a spec joins.
pub fn joined(spec: &ServiceSpec) -> Option<&str> {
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

/// Returns the positions of the services that must be sent before one, besides its dependencies.
pub(crate) fn predecessors(
    stack: &Stack,
    existing: &Existing,
    service: &compose::Service,
) -> Vec<(usize, DependencyCondition)> {
    let spec = &service.spec;
    let wanted_ports = fixed_ports(spec);
    let gives_up_port = |other: &compose::Service| {
        let old_ports = existing.spec(&other.name).map(fixed_ports).unwrap_or_default();
        let mut taken = old_ports.intersection(&wanted_ports);
        taken.any(|port| !fixed_ports(&other.spec).contains(port))
    };

    let mut predecessors = Vec::new();
    for (index, other) in stack.services.iter().enumerate() {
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
pub(crate) fn sort(stack: &mut Stack, existing: &Existing) {
    let positions = |service: &compose::Service| -> Vec<usize> {
        predecessors(stack, existing, service).into_iter().map(|(other, _)| other).collect()
    };
    let order = sort_topologically(&stack.services.iter().map(positions).collect::<Vec<_>>());

    let mut unsorted: Vec<_> = stack.services.drain(..).map(Some).collect();
    stack.services = order.into_iter().filter_map(|index| unsorted[index].take()).collect();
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
