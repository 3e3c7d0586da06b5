//! Tells a node that the leader decides about a task that turns unhealthy.

use std::sync::Arc;

use cluster_state::State;
use types::Task;
use types::assignment::Order;
use types::level::REPAIRS;
use types::members::is_member;

/// Orders the node to keep a replica that turns unhealthy. A job gets no such order, because it
/// serves nobody and must end, and a member has its own.
pub(crate) fn mark_repairable(view: &State, task: &Task, sent: &mut Arc<Task>) {
    let spec = &task.service_spec;
    let is_replica = task.service_id.is_some() && !spec.mode.is_job() && !is_member(spec);

    let node = task.node_id.and_then(|id| view.nodes().get(id));
    let description = node.and_then(|node| node.description.as_ref());
    let runs_checks = description.is_some_and(|facts| !facts.runs_host_processes());

    if is_replica && runs_checks && view.feature_level() >= REPAIRS {
        Order::KeepUnhealthy.add_to(sent);
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Object, Transaction};
    use types::assignment::AssignmentOptions;
    use types::node::NodeDescription;
    use types::{
        Cluster, ClusterId, ClusterSpec, Node, NodeId, NodeSpec, Runtime, ServiceId, ServiceMode,
        ServiceSpec, TaskId, Timestamp,
    };

    use super::*;

    fn is_kept(feature_level: u32, mode: ServiceMode) -> bool {
        let cluster =
            Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.description = Some(NodeDescription::default().into());

        let actions = [Object::from(cluster), Object::from(node)].map(Action::Create).into();
        let at = Timestamp::from_secs(1);
        let mut view = State::default();
        view.apply(&Transaction { digest: None, version: 1, at, actions }).unwrap();

        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        spec.task.runtime = Runtime::Container(Box::default());
        let mut task = Task::new(TaskId::MIN, spec);
        task.service_id = Some(ServiceId::MIN);
        task.node_id = Some(NodeId::MIN);

        let mut sent = Arc::new(task.clone());
        mark_repairable(&view, &task, &mut sent);
        AssignmentOptions::of(&sent).keeps_unhealthy
    }

    #[test]
    fn unhealthy_tasks_are_kept_only_if_every_leader_replaces_them() {
        assert!(is_kept(REPAIRS, ServiceMode::Global));
        assert!(!is_kept(REPAIRS - 1, ServiceMode::Global));
        assert!(!is_kept(REPAIRS, ServiceMode::GlobalJob));
    }
}
