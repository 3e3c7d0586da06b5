//! Names and labels of tasks as users and containers see them.

use crate::{Labels, NodeId, SlotKey, Task};

/// Docker's label for the name of the stack that an object belongs to.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// A service label. With the value `true`, the service's name resolves to its starting tasks while
/// none of its tasks serves, as under Docker Compose.
pub const RESOLVE_STARTING_LABEL: &str = "swarmctl.resolve-starting";

/// A service label with the code of a harmful change that the user accepts.
pub const ACCEPT_LABEL: &str = "swarmctl.accept";

/// An empty label that marks the container of a task.
pub const LABEL_TASK: &str = "com.docker.swarm.task";
/// Task id.
pub const LABEL_TASK_ID: &str = "com.docker.swarm.task.id";
/// Task name.
pub const LABEL_TASK_NAME: &str = "com.docker.swarm.task.name";
/// Node id.
pub const LABEL_NODE_ID: &str = "com.docker.swarm.node.id";
/// Service id.
pub const LABEL_SERVICE_ID: &str = "com.docker.swarm.service.id";
/// Service name.
pub const LABEL_SERVICE_NAME: &str = "com.docker.swarm.service.name";

/// Returns the task's own name if it has one. Otherwise returns `service.slot.id`, or
/// `service.node.id` for a global service.
pub fn task_name(task: &Task) -> String {
    if let Some(own) = task.annotations.as_ref().filter(|a| !a.name.is_empty()) {
        return own.name.clone();
    }
    let service = &task.service_annotations().name;
    format!("{service}.{}.{}", SlotKey::of(task), task.id)
}

/// Returns the labels of a task's container. System labels override the task's labels, which
/// override the spec's.
pub fn container_labels(task: &Task, node: Option<NodeId>) -> Labels {
    let mut labels = task.spec().container().map(|spec| spec.labels.clone()).unwrap_or_default();
    crate::settings::escaped::restore(&mut labels);
    if let Some(task_labels) = task.labels() {
        labels.extend(task_labels.clone());
    }

    let id_or_empty = |id: Option<String>| id.unwrap_or_default();
    let system = [
        (LABEL_TASK, String::new()),
        (LABEL_TASK_ID, task.id.to_string()),
        (LABEL_TASK_NAME, task_name(task)),
        (LABEL_NODE_ID, id_or_empty(node.map(|id| id.to_string()))),
        (LABEL_SERVICE_ID, id_or_empty(task.service_id.map(|id| id.to_string()))),
        (LABEL_SERVICE_NAME, task.service_annotations().name.clone()),
    ];
    labels.extend(system.map(|(key, value)| (key.to_owned(), value)));
    labels
}
