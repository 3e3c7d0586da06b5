//! Evaluates affinities against the tasks and services in the cluster state.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use constraint::affinity::{Affinity, Key};
use types::{Node, NodeId, Service, ServiceId, Task, TaskId, TaskState};

use crate::index::occupied;

/// Returns the services that an affinity matches.
pub(crate) fn services(affinity: &Affinity, view: &State) -> BTreeSet<ServiceId> {
    if affinity.is_static() || affinity.selects_tasks() {
        return BTreeSet::new();
    }
    let all = view.services().iter();
    all.filter(|s| affinity.matches_service(s)).map(|s| s.id).collect()
}

/// Whether a matching task other than `without` is active on the node.
pub(crate) fn finds_task(
    affinity: &Affinity,
    view: &State,
    node: NodeId,
    without: Option<TaskId>,
) -> bool {
    active_tasks(view, node, without).any(|t| affinity.matches_task(t))
}

/// Whether the node has a matching object, ignoring the task `without`. Needs no index.
pub(crate) fn finds(
    affinity: &Affinity,
    view: &State,
    node: &Node,
    without: Option<TaskId>,
) -> bool {
    match affinity.key() {
        Key::Image => affinity.matches_node_images(node),
        Key::Task | Key::ContainerLabel(_) => finds_task(affinity, view, node.id, without),
        Key::Service | Key::Volume | Key::ServiceLabel(_) => {
            let tasks = active_tasks(view, node.id, without);
            let services: BTreeSet<ServiceId> = tasks.filter_map(|t| t.service_id).collect();
            let services = services.into_iter();
            let mut services = services.filter_map(|id| view.services().get(id));
            services.any(|s: &Arc<Service>| affinity.matches_service(s))
        }
    }
}

/// Returns the tasks that count for affinities: those that occupy the node and are not stopping.
fn active_tasks(
    view: &State,
    node: NodeId,
    without: Option<TaskId>,
) -> impl Iterator<Item = &Arc<Task>> {
    let counts = move |task: &&Arc<Task>| {
        occupied(task).is_some()
            && task.desired_state <= TaskState::Complete
            && Some(task.id) != without
    };
    view.tasks().on_node(node).filter(counts)
}
