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

/// The numbers and protocols of the ports that a spec publishes under a fixed number.
fn fixed_ports(spec: &ServiceSpec) -> BTreeSet<(u32, i32)> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let fixed = ports.filter(|port| port.published_port != 0);
    fixed.map(|p| (p.published_port, p.protocol)).collect()
}

impl Plan {
    /// Returns the services that must be sent before the one at `at`, besides its dependencies.
    pub(crate) fn predecessors(&self, at: usize) -> Vec<(usize, DependencyCondition)> {
        let spec = &self.stack.services[at].spec;
        let wanted = fixed_ports(spec);
        let gives_up_port = |other: &compose::Service| {
            let deployed = self.services.get(&other.name).and_then(|s| s.spec.as_ref());
            let had = deployed.map(fixed_ports).unwrap_or_default();
            let mut taken = had.intersection(&wanted);
            taken.any(|port| !fixed_ports(&other.spec).contains(port))
        };
        let others = self.stack.services.iter().enumerate();
        let edges = others.filter_map(|(index, other)| {
            let is_owner = joined(spec) == Some(&other.name);
            // An update of its owner would interrupt a job, so the job waits until that is over.
            let condition = if is_owner && mode::is_job(spec.mode.as_ref()) {
                DependencyCondition::Healthy
            } else {
                DependencyCondition::Started
            };
            (is_owner || gives_up_port(other)).then_some((index, condition))
        });
        edges.collect()
    }

    /// Moves each service behind its predecessors, and otherwise keeps the order of the files.
    pub(crate) fn put_in_sequence(&mut self) {
        let indexes = |at| self.predecessors(at).into_iter().map(|edge| edge.0);
        let all = 0..self.stack.services.len();
        let edges: Vec<Vec<_>> = all.map(|at| indexes(at).collect()).collect();
        let services = std::mem::take(&mut self.stack.services);
        let mut services: Vec<_> = services.into_iter().map(Some).collect();
        let sorted = sequence(&edges).into_iter();
        self.stack.services = sorted.filter_map(|at| services[at].take()).collect();
    }
}

/// Returns all indexes, each after its predecessors. Those in a cycle keep their order, so that the
/// cluster rejects them.
fn sequence(predecessors: &[Vec<usize>]) -> Vec<usize> {
    let mut open: BTreeSet<_> = (0..predecessors.len()).collect();
    let mut sorted = Vec::new();
    loop {
        let is_free = |at: &&usize| predecessors[**at].iter().all(|p| !open.contains(p));
        let Some(next) = open.iter().find(is_free).or(open.first()).copied() else {
            return sorted;
        };
        open.remove(&next);
        sorted.push(next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_follow_their_predecessors_and_a_cycle_loses_none() {
        assert_eq!(sequence(&[vec![], vec![], vec![]]), [0, 1, 2]);
        assert_eq!(sequence(&[vec![2], vec![], vec![1]]), [1, 2, 0]);
        assert_eq!(sequence(&[vec![1], vec![0], vec![]]), [2, 0, 1]);
    }
}
