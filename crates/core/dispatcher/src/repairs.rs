//! Tells a node that the leader decides about a task that turns unhealthy.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::members::is_member;
use types::{ServiceId, ServiceSpec, Task};

/// The specs with that order in one message. Almost every task gets it, so the tasks of a service
/// share one copy.
#[derive(Default)]
pub(crate) struct RepairableSpecs(BTreeMap<ServiceId, MarkedSpec>);

struct MarkedSpec {
    stored: Arc<ServiceSpec>,
    sent: Arc<ServiceSpec>,
}

impl RepairableSpecs {
    /// Returns the task, with the order to keep it if it turns unhealthy.
    pub(crate) fn mark(&mut self, view: &State, task: &Arc<Task>) -> Arc<Task> {
        let mut sent = task.clone();
        let Some(service) = task.service_id.filter(|_| is_repairable(view, task)) else {
            return sent;
        };

        match self.0.get(&service) {
            Some(known) if Arc::ptr_eq(&known.stored, &task.service_spec) => {
                Arc::make_mut(&mut sent).service_spec = known.sent.clone();
            }
            _ => {
                Order::KeepUnhealthy.add_to(&mut sent);
                let stored = task.service_spec.clone();
                self.0.insert(service, MarkedSpec { stored, sent: sent.service_spec.clone() });
            }
        }
        sent
    }
}

/// A job is not repaired, because it serves nobody and must end. A member has its own order.
fn is_repairable(view: &State, task: &Task) -> bool {
    let spec = &task.service_spec;
    let is_replica = !spec.mode.is_job() && !is_member(spec);

    let node = task.node_id.and_then(|id| view.nodes().get(id));
    let description = node.and_then(|node| node.description.as_ref());
    let runs_checks = description.is_some_and(|facts| !facts.runs_host_processes());

    is_replica && runs_checks
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Object, Transaction};
    use types::assignment::AssignmentOptions;
    use types::node::NodeDescription;
    use types::{Node, NodeId, NodeSpec, Runtime, ServiceMode, TaskId, Timestamp};

    use super::*;

    fn state() -> State {
        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.description = Some(NodeDescription::default().into());

        let actions = vec![Action::Create(Object::from(node))];
        let at = Timestamp::from_secs(1);
        let mut view = State::default();
        view.apply(&Transaction { digest: None, version: 1, at, actions }).unwrap();
        view
    }

    fn task(mode: ServiceMode) -> Arc<Task> {
        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        spec.task.runtime = Runtime::Container(Box::default());
        let mut task = Task::new(TaskId::MIN, spec);
        task.service_id = Some(ServiceId::MIN);
        task.node_id = Some(NodeId::MIN);
        Arc::new(task)
    }

    fn is_kept(mode: ServiceMode) -> bool {
        let sent = RepairableSpecs::default().mark(&state(), &task(mode));
        AssignmentOptions::of(&sent).keeps_unhealthy
    }

    #[test]
    fn unhealthy_tasks_are_kept_unless_they_are_jobs() {
        assert!(is_kept(ServiceMode::Global));
        assert!(!is_kept(ServiceMode::GlobalJob));
    }

    #[test]
    fn only_tasks_with_the_same_spec_share_its_copy() {
        let (view, mut specs) = (state(), RepairableSpecs::default());
        let replica = task(ServiceMode::Replicated { replicas: 2 });

        let first = specs.mark(&view, &replica);
        let second = specs.mark(&view, &replica);
        assert!(Arc::ptr_eq(&first.service_spec, &second.service_spec));

        let updated = specs.mark(&view, &task(ServiceMode::Global));
        assert!(updated.service_spec.mode.is_global());
        assert!(AssignmentOptions::of(&updated).keeps_unhealthy);
    }
}
