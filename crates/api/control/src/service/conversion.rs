//! Tells whether a new image may have converted its data, so that no automatic rollback starts the
//! earlier image on it.

use std::sync::Arc;

use cluster_state::State;
use types::{Service, ServiceSpec, Task, TaskState, defaults, first_start};
use volume_claims::applications::has_kept_files;
use volume_claims::databases::is_database;
use volume_claims::upgrades::{changes_image_on_data, image_of, was_killed};
use volume_operations::snapshots::has_always_held;

/// Returns whether a well-known database may no longer be readable for the image of `previous`.
/// Panels give every service the failure action `rollback`, and most applications convert nothing.
pub(super) fn has_upgraded_database(
    state: &State,
    service: &Service,
    previous: &ServiceSpec,
) -> bool {
    is_database(previous)
        && changes_image_on_data(state, previous, &service.spec)
        && !has_kept_files(state, service, image_of(&service.spec))
        && (may_be_half_converted(state, service) || runs_steadily(state, service))
}

/// Returns whether the first start of the service's image is still under way, or was stopped after
/// it may have changed the data. An image that exits by itself has refused the data.
pub fn may_be_half_converted(state: &State, service: &Service) -> bool {
    if first_start::deadline(&service.spec).is_zero() {
        return false;
    }

    // A task's own reason for waiting proves nothing, because it stays after the wait has ended.
    let may_run = |task: &Arc<Task>| {
        task.status.state == TaskState::Starting && !has_always_held(state, task)
    };

    let tasks = || tasks_on_image(state, service);
    let is_on_first_attempt = tasks().any(may_run) && !tasks().any(|task| task.status.has_failed());
    is_on_first_attempt || was_killed(state, service)
}

/// Returns whether a task with the service's current image has run for the monitor period.
pub fn runs_steadily(state: &State, service: &Service) -> bool {
    let monitor = service.spec.update.and_then(|policy| policy.monitor);
    let since = state.time().minus(monitor.unwrap_or(defaults::UPDATE_MONITOR));
    let is_steady =
        |task: &Arc<Task>| task.status.state == TaskState::Running && task.meta.updated_at <= since;
    tasks_on_image(state, service).any(is_steady)
}

/// Returns the tasks that have the service's current image.
pub fn tasks_on_image<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks().of_service(service.id);
    tasks.filter(|task| image_of(&task.service_spec) == image_of(&service.spec))
}
