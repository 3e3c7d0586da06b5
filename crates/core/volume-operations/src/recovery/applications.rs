//! Keeps the data of services that depend on each other on one node.
//!
//! An application whose volumes are spread over two nodes fails with either of them. Only data from
//! the lost node counts: a standby database that already runs elsewhere is apart on purpose.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::Phase;
use types::{NodeId, Task};

use crate::moves::tasks_using;
use crate::restore_group::abandoned;

/// The nodes to which a recovery has sent the data of each service.
pub(super) struct Applications<'a> {
    view: &'a State,
    destinations: BTreeMap<String, BTreeSet<NodeId>>,
}

impl<'a> Applications<'a> {
    /// Begins with the restores that an interrupted recovery of this node has started.
    pub(super) fn new(view: &'a State, lost: NodeId) -> Self {
        let mut applications = Self { view, destinations: BTreeMap::new() };
        for restore in view.operations().iter() {
            if abandoned(restore) == Some(lost) && restore.phase != Phase::Failed {
                let claims = [(restore.volume.clone(), restore.slot)].into();
                let tasks: Vec<_> = tasks_using(view, &claims).collect();
                applications.record(&tasks, restore.node);
            }
        }
        applications
    }

    /// Records that the data of these tasks goes to a node.
    pub(super) fn record(&mut self, tasks: &[Task], node: NodeId) {
        for task in tasks {
            let service = task.service_annotations().name.clone();
            self.destinations.entry(service).or_default().insert(node);
        }
    }

    /// Returns the destinations of the other services that `depends_on` connects with these tasks,
    /// in either direction and through any number of services.
    pub(super) fn nodes_of(&self, tasks: &[Task]) -> BTreeSet<NodeId> {
        let mut unvisited: Vec<&str> =
            tasks.iter().map(|task| task.service_annotations().name.as_str()).collect();
        let mut seen: BTreeSet<&str> = unvisited.iter().copied().collect();
        let mut nodes = BTreeSet::new();

        while let Some(service) = unvisited.pop() {
            for neighbor in self.neighbors_of(service) {
                if seen.insert(neighbor) {
                    nodes.extend(self.destinations.get(neighbor).into_iter().flatten());
                    unvisited.push(neighbor);
                }
            }
        }
        nodes
    }

    fn neighbors_of(&self, name: &str) -> Vec<&'a str> {
        let mut neighbors = Vec::new();
        for service in self.view.services().iter() {
            let dependent = service.spec.annotations.name.as_str();
            for dependency in &service.spec.options.depends_on {
                if dependent == name {
                    neighbors.push(dependency.service.as_str());
                } else if dependency.service == name {
                    neighbors.push(dependent);
                }
            }
        }
        neighbors
    }
}
