//! Keeps the tasks that share a network namespace on one node. This is a part of the enforcer.
//!
//! - A member is evicted from a node on which no task of its owner is meant to run. Its
//!   replacement waits for the owner, through an affinity.
//! - An owner is evicted if a member waits for a node, and another node suits all of them.
//!
//! An owner that is replaced on the same node needs no eviction: the node stops the members of a
//! container before the container itself. See `design/shared-networks.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Change, State};
use types::shared_network::{self, Role};
use types::task::RestartCondition;
use types::{Node, NodeId, Task, TaskId, TaskReason};

use crate::enforcer::eligibility_changed;
use crate::node_fit::constraints_hold;

/// The error of an evicted task while it stops.
pub(crate) const SEPARATED: &str = "it follows a service that shares its network namespace";

/// The tasks that have a role in a shared network namespace, and are meant to run.
#[derive(Debug, Default)]
pub(crate) struct SharedNetworks {
    tasks: BTreeSet<TaskId>,
    is_dirty: bool,
}

fn takes_part(task: &Task) -> bool {
    task.is_runnable() && task.service_id.is_some() && Role::of(&task.service_spec).is_some()
}

/// Whether a member was stopped for the sake of its owner. It is replaced under any restart policy,
/// because Docker Compose creates it again too. A job is not, because it must not run twice.
pub(crate) fn was_interrupted(task: &Task) -> bool {
    let spec = &task.service_spec;
    let is_stopped =
        task.eviction.is_some() || task.status.reason() == Some(TaskReason::Interrupted);
    is_stopped && !spec.mode.is_job() && shared_network::joined(spec).is_some()
}

impl SharedNetworks {
    pub(crate) fn new(view: &State) -> Self {
        let tasks = view.tasks().iter().filter(|task| takes_part(task));
        Self { tasks: tasks.map(|task| task.id).collect(), is_dirty: true }
    }

    pub(crate) fn observe(&mut self, change: &Change) {
        self.is_dirty |= match change {
            Change::Task(diff) if diff.new.as_deref().is_some_and(takes_part) => {
                self.tasks.insert(diff.latest().id);
                true
            }
            Change::Task(diff) => self.tasks.remove(&diff.latest().id),
            Change::Node(diff) => diff.old.iter().zip(&diff.new).all(|(old, new)| {
                eligibility_changed(old, new) || old.status.state != new.status.state
            }),
            Change::Service(_) | Change::Claim(_) | Change::Inventory(_) => true,
            _ => false,
        };
    }

    /// Returns the tasks to evict, with their nodes.
    pub(crate) fn misplaced<'a>(&mut self, view: &'a State) -> Vec<(&'a Arc<Task>, &'a Node)> {
        if !self.is_dirty {
            return Vec::new();
        }
        let tasks = || self.tasks.iter().filter_map(|id| view.tasks().get(*id));

        // These owners have a member that finds no node.
        let awaited_owners: BTreeSet<_> = tasks()
            .filter(|task| task.status.reason() == Some(TaskReason::Unplaceable))
            .filter_map(|task| shared_network::joined(&task.service_spec))
            .collect();

        let is_misplaced = |task: &Task| match shared_network::joined(&task.service_spec) {
            Some(owner) => !has_owner_task(view, owner, task.node_id),
            // The task is an owner.
            None => {
                awaited_owners.contains(task.service_annotations().name.as_str())
                    && must_make_way(view, task)
            }
        };
        let misplaced: Vec<_> = tasks()
            .filter(|task| task.is_active() && is_misplaced(task))
            .filter_map(|task| Some((task, &**view.nodes().get(task.node_id?)?)))
            .collect();

        // An eviction may be dropped, so the next plan checks again.
        self.is_dirty = !misplaced.is_empty();
        misplaced
    }
}

/// Whether a node has a task of `owner` that is meant to run. One that is not shareable counts too:
/// the affinity would put the member's replacement beside it again.
fn has_owner_task(view: &State, owner: &str, node: Option<NodeId>) -> bool {
    let is_there =
        |task: &Arc<Task>| task.node_id == node && task.is_active() && task.is_runnable();
    let mut services = view.services().by_name(owner);
    services.any(|service| view.tasks().of_service(service.id).any(is_there))
}

/// Whether the replacement of an owner's task would run on a different node.
fn must_make_way(view: &State, task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    if restart.is_some_and(|policy| policy.condition == RestartCondition::None) {
        return false;
    }

    let Ok(binding) = scheduler::pinning::binding(view, task) else {
        return false;
    };
    let required = binding.required.map(|required| required.nodes);
    let Some(allowed) = required.or(binding.common) else {
        return false;
    };
    if task.node_id.is_none_or(|current_node| allowed.contains(&current_node)) {
        return false;
    }

    allowed
        .iter()
        .filter_map(|id| view.nodes().get(*id))
        .any(|node| node.accepts_tasks() && constraints_hold(node, task.spec()))
}
