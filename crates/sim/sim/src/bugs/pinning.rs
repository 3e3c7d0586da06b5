//! Bugs that separate a task from its data, or give the data a second writer.

use cluster_state::{Action, Guard, Plan, State};
use types::{Task, TaskState};

/// Assigns tasks that depend on a claim to some other node that accepts tasks.
pub(super) fn leave(plan: &mut Plan, head: &State) {
    let is_claim = |guard: &Guard| matches!(guard, Guard::Claim { .. });
    let steps = plan.steps.iter_mut().filter(|s| s.guards.iter().any(is_claim));
    for action in steps.flat_map(|step| &mut step.actions) {
        let Action::Assign { task, node, .. } = action else {
            continue;
        };
        // Move only tasks that fit any node, or another invariant would fail before V1 does.
        let fits_anywhere = |task: &Task| {
            let spec = task.spec();
            spec.placement.is_none() && spec.reservations().is_none() && task.endpoint.is_none()
        };
        let mut others = head.nodes().iter().filter(|n| n.id != *node && n.accepts_tasks());
        if head.tasks().get(*task).is_some_and(|task| fits_anywhere(task)) {
            *node = others.next().map_or(*node, |other| other.id);
        }
    }
}

/// Lets new tasks start at once although a pinned task of their slot may still run on a node that
/// is down. Nodes that are up are left out, because O5 would catch the bug there too.
pub(super) fn second_writer(plan: &mut Plan, head: &State) {
    for action in plan.steps.iter_mut().flat_map(|step| &mut step.actions) {
        let Action::NewTask(new) = action else {
            continue;
        };
        let mut slot = head.tasks().of_slot(new.service, new.slot);
        let writes =
            |task: &Task| task.is_active() && volume_claims::pinned_volume(head, task).is_some();
        let is_away = |task: &Task| task.node_id.is_some_and(|node| head.is_node_lost(node));
        if new.job_iteration.is_none() && slot.any(|task| writes(task) && is_away(task)) {
            new.desired_state = TaskState::Running;
        }
    }
}
