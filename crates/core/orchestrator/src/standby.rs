//! Stop-first updates to a different image. The new task is prepared, which pulls the image, before
//! the old one is stopped. Until then it is a standby; see [`cluster_state::State::predecessor`].

use cluster_state::State;
use types::capacity::{Capacity, Overcommit};
use types::service::PublishMode;
use types::{Availability, NodeId, NodeState, Resources, ServiceSpec, Task, TaskReason, TaskState};

use crate::in_place;
use crate::node_fit;
use crate::service_view::ServiceView;
use crate::slot::Slot;

/// Whether the task that replaces `old` is to be a standby.
pub(crate) fn is_needed(service_view: &ServiceView<'_>, old: &Task) -> bool {
    old.status.state == TaskState::Running
        && !service_view.is_lost(old)
        && in_place::pulls_first(&old.service_spec, &service_view.service.spec)
}

/// Returns the node for a standby. It is normally the node of `old`, because the scheduler would
/// count both tasks and spread them. Returns `None`, which lets the scheduler choose, if the update
/// is meant to move the task, its volumes decide, or the scheduler avoids the node.
pub(crate) fn choose_node(service_view: &ServiceView<'_>, old: &Task) -> Option<NodeId> {
    let spec = &service_view.service.spec;
    let node = service_view.node_of(old)?;

    let is_eligible = node.effective_availability() == Availability::Active
        && matches!(node.status.state, NodeState::Ready | NodeState::Unknown)
        && !service_view.view.is_avoided(node)
        && node_fit::constraints_hold(node, &spec.task);
    (is_eligible && in_place::keeps_node(&old.service_spec, spec)).then_some(node.id)
}

/// Whether the old task must keep running while it waits for `standby`. The wait ends when the
/// standby is prepared. It also ends if the standby cannot be placed and may need the old task's
/// resources, unless a task with the standby's spec was already rejected in this slot.
pub(crate) fn is_awaited(view: &State, standby: &Task, slot: &Slot<'_>) -> bool {
    if standby.status.state >= TaskState::Ready {
        return false;
    }

    if !may_lack_capacity(view, standby, slot) {
        return true;
    }

    slot.tasks()
        .any(|task| task.spec() == standby.spec() && task.status.state == TaskState::Rejected)
}

/// Whether a new task fits no node, and may need what the old task of its slot holds.
pub(crate) fn may_lack_capacity(view: &State, new: &Task, slot: &Slot<'_>) -> bool {
    let holds_devices = || slot.tasks().any(|task| !task.assigned_generic_resources.is_empty());
    let fills_node = || slot.tasks().any(|task| holds_last_container_slot(view, task));
    is_unplaceable(new) && (competes_for_node(&new.service_spec) || holds_devices() || fills_node())
}

/// Whether the end of a task would let its node take another one. A node whose limit was lowered
/// has no room even then.
fn holds_last_container_slot(view: &State, task: &Task) -> bool {
    let Some(node) = task.node_id.and_then(|id| view.nodes().get(id)) else {
        return false;
    };
    let Some(limit) = Capacity::of(node, Overcommit::NONE).slots else {
        return false;
    };

    let held =
        view.tasks().on_node(node.id).filter(|other| other.is_active() && !other.is_attachment());
    task.is_runnable() && task.is_active() && u32::try_from(held.count()) == Ok(limit)
}

/// Whether other tasks on a node can prevent a task of this spec from being placed there.
fn competes_for_node(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let placement = spec.task.placement.as_ref();
    let options = run_options::RunOptions::of(&spec.task).ok().flatten();

    spec.task.reservations().is_some_and(|reserved| *reserved != Resources::default())
        || options.is_some_and(|options| options.gpus.is_some())
        || placement.is_some_and(|placement| placement.max_replicas > 0)
        || !spec.options.affinities.is_empty()
        || ports.any(|port| port.publish_mode == PublishMode::Host)
}

/// Whether a replica does not fit its preassigned node. A new task may fit elsewhere.
pub(crate) fn misfits_preassigned_node(task: &Task) -> bool {
    is_unplaceable(task) && task.node_id.is_some() && !task.service_spec.mode.is_global()
}

fn is_unplaceable(task: &Task) -> bool {
    task.status.reason() == Some(TaskReason::Unplaceable)
}
