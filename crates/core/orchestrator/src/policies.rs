//! Reads the effective policies of services, tasks and the cluster.

use std::time::Duration;

use cluster_state::State;
use spec_diff::Difference;
use types::defaults::{TASK_HISTORY_RETENTION_LIMIT, UPDATE_MONITOR};
use types::options::{Concurrency, Schedule};
use types::service::{CanaryPhase, FailureAction, UpdateConfig, UpdateState};
use types::{Service, ServiceSpec, Task, TaskState};

/// The schedule of a job.
pub(crate) fn schedule(service: &Service) -> Option<&Schedule> {
    let schedule = service.spec.options.schedule.as_ref();
    schedule.filter(|_| service.spec.mode.is_job())
}

/// Whether the service's runs may overlap.
pub(crate) fn runs_overlap(service: &Service) -> bool {
    schedule(service).is_some_and(|s| s.concurrency == Concurrency::Allow)
}

/// Whether a task was created while runs could overlap.
pub(crate) fn runs_beside_others(task: &Task) -> bool {
    let schedule = task.service_spec.options.schedule.as_ref();
    schedule.is_some_and(|s| s.concurrency == Concurrency::Allow)
}

/// Returns a job's current iteration, or `None` for other modes.
pub(crate) fn iteration(service: &Service) -> Option<u64> {
    let run = || service.job_status.map_or(0, |s| s.iteration);
    service.spec.mode.is_job().then(run)
}

/// Returns the task history limit per slot. `None` means unlimited.
pub(crate) fn retention(view: &State) -> Option<usize> {
    let limit = view
        .cluster()
        .map_or(TASK_HISTORY_RETENTION_LIMIT, |c| c.spec.task_history_retention_limit);
    usize::try_from(limit).ok()
}

/// Returns the monitor period, which is zero if a failure would not affect the update.
pub(crate) fn monitored(config: &UpdateConfig) -> Duration {
    match config.failure_action {
        FailureAction::Continue => Duration::ZERO,
        _ => config.monitor.unwrap_or(UPDATE_MONITOR),
    }
}

/// How long an update's assigned task may take to start. Image pulls and health checks can be slow.
pub const PLACED_DEADLINE: Duration = Duration::from_secs(3600);

/// Returns [`PLACED_DEADLINE`], plus the time that a spec allows for converting its data.
pub fn placed_deadline(spec: &ServiceSpec) -> Duration {
    PLACED_DEADLINE.saturating_add(spec.options.first_start_deadline.unwrap_or_default())
}

/// Whether a task was stopped or orphaned, and its record does not show that it ran.
pub(crate) fn was_stopped(task: &Task) -> bool {
    let state = task.status.state;
    matches!(state, TaskState::Shutdown | TaskState::Orphaned)
        || (task.desired_state >= TaskState::Shutdown && state < TaskState::Running)
}

/// Returns how many slots may use the current spec, or `None` if all may. Returning to the previous
/// task spec needs no canary.
pub(crate) fn canary_limit(service: &Service) -> Option<u64> {
    let (status, previous) = (service.update_status.as_ref()?, service.previous_spec.as_ref()?);
    let is_canary = service.spec.options.canary > 0
        && matches!(status.state, UpdateState::Updating | UpdateState::Paused)
        && status.canary != CanaryPhase::Promoted
        && Difference::between(previous, &service.spec) == Difference::Hard;
    is_canary.then_some(service.spec.options.canary.into())
}
