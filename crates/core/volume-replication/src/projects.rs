//! Keeps the replication groups of a project on one pair of nodes.
//!
//! A project whose groups have different primaries is interrupted by the loss of any of them. The
//! choice is only a preference, and does not apply to services that are spread on purpose.

use std::collections::BTreeMap;

use cluster_state::State;
use types::members::stack_of;
use types::replication::ReplicationGroup;
use types::{Node, NodeId};
use volume_claims::Group;
use volume_claims::peers::is_spread;

use crate::demand;

/// A new group, and the rest of its project.
pub(crate) struct Project<'a> {
    view: &'a State,
    /// The claims and tasks of the new group.
    colocated: &'a Group,
    /// The other groups.
    siblings: Vec<&'a ReplicationGroup>,
}

impl<'a> Project<'a> {
    pub(crate) fn of(view: &'a State, colocated: &'a Group) -> Self {
        let stack = colocated.tasks.first().and_then(|task| stack_of(&task.service_spec));
        let is_apart = colocated.members().any(|task| is_spread(view, &task.service_spec));
        let siblings = match stack {
            Some(stack) if !is_apart => groups_of(view, stack),
            _ => Vec::new(),
        };
        Self { view, colocated, siblings }
    }

    /// Returns the primaries of the other groups, and then the node that the deploy has chosen.
    pub(crate) fn primaries(&self) -> Vec<NodeId> {
        let mut nodes: Vec<_> = self.siblings.iter().map(|group| group.spec.primary).collect();
        for task in self.colocated.members() {
            let volumes = volume_claims::uses(self.view, task);
            nodes.extend(volume_claims::planned_nodes(self.view, &volumes));
        }

        nodes.dedup();
        nodes
    }

    /// Returns the standbys of the other groups that have this primary.
    pub(crate) fn standbys(&self, primary: NodeId) -> Vec<NodeId> {
        let beside = self.siblings.iter().filter(|group| group.spec.primary == primary);
        let mut nodes: Vec<_> = beside.filter_map(|group| group.spec.standby).collect();

        nodes.dedup();
        nodes
    }

    /// Whether a node could run the new group together with the others of which it has a copy.
    /// Their tasks may not have been placed yet.
    pub(crate) fn fits_on(&self, node: &Node) -> bool {
        let beside = self.siblings.iter().filter(|group| group.spec.involves(node.id));
        let volumes = beside.flat_map(|group| group.spec.volumes.keys()).map(String::as_str);
        let mut whole = Group::around_all(self.view, volumes);
        whole.tasks.extend(self.colocated.tasks.iter().cloned());

        !self.view.is_avoided(node) && scheduler::groups::has_room(self.view, &whole, node)
    }
}

/// Returns the groups of a stack. Their indexes order them, so that the earlier ones decide.
fn groups_of<'a>(view: &'a State, stack: &str) -> Vec<&'a ReplicationGroup> {
    let by_index: BTreeMap<_, _> = view
        .services()
        .iter()
        .filter(|service| stack_of(&service.spec) == Some(stack))
        .flat_map(|service| demand::wishes_of(view, service))
        .filter_map(|wish| view.replication_group_of(&wish.volume))
        .map(|group| (group.spec.index, &**group))
        .collect();
    by_index.into_values().collect()
}
