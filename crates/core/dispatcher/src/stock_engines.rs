//! Adapts assignments and reports for stock Docker engines, whose agents lack our extensions.

use std::sync::Arc;

use cluster_state::State;
use types::{Capability, Task, TaskReason, TaskState, TaskStatus};

/// Turns host paths back into bind mounts for a node that does not treat them as volumes. A stock
/// engine could neither create the path of such a volume nor mount a file.
pub(crate) fn restore_binds(view: &State, task: &Task, sent: &mut Arc<Task>) {
    let has_host_paths = volume_claims::named_volumes(&task.service_spec)
        .any(|mount| mount.original_bind().is_some());
    if !has_host_paths {
        return;
    }
    let node = task.node_id.and_then(|id| view.nodes().get(id));
    if node.is_some_and(|node| node.has(Capability::HostPaths)) {
        return;
    }

    let spec = Arc::make_mut(&mut Arc::make_mut(sent).service_spec);
    for mount in spec.task.container_mut().into_iter().flat_map(|container| &mut container.mounts) {
        if let Some(bind) = mount.original_bind() {
            *mount = bind;
        }
    }
}

/// Returns the end reason to store for a report.
///
/// Stock engines send no reason, and after a reboot they report only an exit code.
/// If the task was asked to stop in the meantime, that counts as a shutdown: a failure would use up
/// a restart attempt, and a success would stop the replacement.
pub(crate) fn recorded_reason(task: &Task, reported: &TaskStatus) -> Option<TaskReason> {
    let reason = reported.reason()?;
    let is_doubtful = match reason {
        TaskReason::Unhealthy if task.is_stopping_as_unhealthy() => false,
        TaskReason::Finished => reported.stated_reason != Some(reason),
        _ => reason.state() == TaskState::Failed,
    };

    if is_doubtful && task.desired_state >= TaskState::Shutdown {
        return Some(TaskReason::Ordered);
    }
    Some(reason)
}
