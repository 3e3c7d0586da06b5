//! Decides whether a node that cannot pull a [pinned tag](types::pinned_tag) may use its own copy.

use std::sync::Arc;

use cluster_state::State;
use types::{SlotKey, Task, TaskState, pinned_tag};

/// Allows the fallback, except in a failover, which must keep the image, and for the services of
/// deployers, who were authorized only for the digest.
pub(crate) fn mark_image_fallback(view: &State, assignment: &mut Arc<Task>) {
    let Some(service) = assignment.service_id else {
        return;
    };
    if assignment.status.state >= TaskState::Running
        || pinned_tag::of(&assignment.service_spec).is_none()
    {
        return;
    }

    let has_deployers = view.stacks().iter().any(|stack| stack.owned.services.contains(&service));
    let is_failover = view.tasks().of_slot(service, assignment.slot).any(|earlier| {
        SlotKey::of(earlier) == SlotKey::of(assignment)
            && earlier.node_id != assignment.node_id
            && earlier.status.container.is_some()
            && image_of(earlier) == image_of(assignment)
    });
    if !has_deployers && !is_failover {
        pinned_tag::allow_fallback(Arc::make_mut(&mut Arc::make_mut(assignment).service_spec));
    }
}

fn image_of(task: &Task) -> Option<&str> {
    Some(&task.spec().container()?.image)
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Step};
    use types::{NodeId, ServiceId, ServiceSpec, TaskId, Timestamp};

    use super::*;

    fn task(id: TaskId, node: NodeId, digest: &str) -> Task {
        let image = format!("app:1@{digest}");
        let mut spec = ServiceSpec::default();
        spec.annotations.labels.insert(pinned_tag::LABEL.to_owned(), image.clone());
        spec.task.container_mut().unwrap().image = image;
        Task {
            service_id: Some(ServiceId::MIN),
            slot: 1,
            node_id: Some(node),
            ..Task::new(id, spec)
        }
    }

    #[test]
    fn a_restart_and_an_update_may_fall_back_but_a_failover_may_not() {
        let mut earlier = task(TaskId::MIN, NodeId::MIN, "old");
        earlier.status.container = Some(Box::default());
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        draft.add(Step::unguarded(Action::Create(earlier.into()))).unwrap();

        let may_fall_back = |node, digest| {
            let mut assignment = Arc::new(task(TaskId::MAX, node, digest));
            mark_image_fallback(draft.state(), &mut assignment);
            pinned_tag::fallback(&assignment).is_some()
        };
        assert!(may_fall_back(NodeId::MIN, "old"));
        assert!(may_fall_back(NodeId::MAX, "new"));
        assert!(!may_fall_back(NodeId::MAX, "old"));
    }
}
