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
        SlotKey::of(earlier) == SlotKey::of(assignment) && earlier.node_id != assignment.node_id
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
