//! Constructors for the objects and reports of a test cluster.

use std::sync::Arc;

use cluster_state::Action;
use types::capabilities::Capabilities;
use types::node::{EngineDescription, NodeDescription};
use types::{
    Annotations, Capability, Cluster, ClusterId, ClusterSpec, Node, NodeId, NodeSpec, NodeState,
    Task, TaskState, TaskStatus, Timestamp,
};

/// Returns a cluster object with the default task history and the newest feature level.
pub fn cluster_object(id: ClusterId) -> Cluster {
    let spec = ClusterSpec {
        annotations: Annotations::named(types::cluster::CLUSTER_NAME),
        task_history_retention_limit: types::defaults::TASK_HISTORY_RETENTION_LIMIT,
        ..ClusterSpec::default()
    };
    Cluster { subnet_size: 24, feature_level: types::level::NEWEST, ..Cluster::new(id, spec) }
}

/// Returns a node that accepts tasks.
pub fn ready_node(id: NodeId, description: NodeDescription) -> Node {
    let mut node = Node::new(id, NodeSpec::default());
    node.status.state = NodeState::Ready;
    node.description = Some(Arc::new(description));
    node
}

/// Describes an engine that supports overlay networks.
pub fn overlay_engine() -> EngineDescription {
    EngineDescription {
        plugins: Capabilities::from_iter([Capability::OverlayNetworks]),
        ..EngineDescription::default()
    }
}

/// Returns the action that reports a task's state. Without `error`, the task keeps its error.
pub fn status_report(task: &Task, state: TaskState, error: Option<&str>, now: Timestamp) -> Action {
    let mut status = TaskStatus { state, timestamp: now, applied_at: now, ..task.status.clone() };
    if let Some(error) = error {
        status.err = error.into();
    }
    Action::Report { task: task.id, status: Box::new(status) }
}
