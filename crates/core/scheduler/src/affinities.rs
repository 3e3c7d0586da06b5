//! Evaluates affinities against the tasks and services in the cluster state.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use constraint::affinity::{Affinity, Key};
use types::{Node, NodeId, ServiceId, Task, TaskId, TaskState};

use crate::index::occupied;

/// Returns the services that an affinity matches.
pub(crate) fn matching_services(affinity: &Affinity, view: &State) -> BTreeSet<ServiceId> {
    if affinity.is_static() || affinity.selects_tasks() {
        return BTreeSet::new();
    }
    view.services()
        .iter()
        .filter(|service| affinity.matches_service(service))
        .map(|service| service.id)
        .collect()
}

/// Whether a matching task other than `ignored_task` is active on the node.
pub(crate) fn has_matching_task(
    affinity: &Affinity,
    view: &State,
    node: NodeId,
    ignored_task: Option<TaskId>,
) -> bool {
    active_tasks(view, node, ignored_task).any(|task| affinity.matches_task(task))
}

/// Whether the node has a matching object, ignoring the task `ignored_task`. Needs no index.
pub(crate) fn has_match(
    affinity: &Affinity,
    view: &State,
    node: &Node,
    ignored_task: Option<TaskId>,
) -> bool {
    match affinity.key() {
        Key::Image => affinity.matches_node_images(node),
        Key::Task | Key::ContainerLabel(_) => {
            has_matching_task(affinity, view, node.id, ignored_task)
        }
        Key::Service | Key::Volume | Key::ServiceLabel(_) => {
            let tasks = active_tasks(view, node.id, ignored_task);
            let services: BTreeSet<ServiceId> = tasks.filter_map(|task| task.service_id).collect();
            services
                .into_iter()
                .filter_map(|id| view.services().get(id))
                .any(|service| affinity.matches_service(service))
        }
    }
}

/// Returns the tasks that count for affinities: those that occupy the node and are not stopping.
fn active_tasks(
    view: &State,
    node: NodeId,
    ignored_task: Option<TaskId>,
) -> impl Iterator<Item = &Arc<Task>> {
    let counts = move |task: &&Arc<Task>| {
        occupied(task).is_some()
            && task.desired_state <= TaskState::Complete
            && Some(task.id) != ignored_task
    };
    view.tasks().on_node(node).filter(counts)
}
