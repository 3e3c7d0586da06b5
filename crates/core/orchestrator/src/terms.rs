//! What a spec, a task or the cluster's settings mean, for all parts of the orchestrator.

use std::time::Duration;

use store::State;
use types::defaults::{TASK_HISTORY_RETENTION_LIMIT, UPDATE_MONITOR};
use types::options::{Concurrency, Schedule};
use types::service::{CanaryPhase, FailureAction, UpdateConfig, UpdateState};
use types::{Service, Task, TaskState};

use crate::spec_diff::Difference;

/// The schedule of a job.
pub(crate) fn schedule(service: &Service) -> Option<&Schedule> {
    let schedule = service.spec.options.schedule.as_ref();
    schedule.filter(|_| service.spec.mode.is_job())
}

/// Whether runs of the service go on beside later ones.
pub(crate) fn runs_overlap(service: &Service) -> bool {
    schedule(service).is_some_and(|s| s.concurrency == Concurrency::Allow)
}

/// Whether a task was made when runs went on beside one another.
pub(crate) fn runs_beside_others(task: &Task) -> bool {
    let schedule = task.service_spec.options.schedule.as_ref();
    schedule.is_some_and(|s| s.concurrency == Concurrency::Allow)
}

/// The iteration of a job that counts now; `None` for services.
pub(crate) fn iteration(service: &Service) -> Option<u64> {
    let run = || service.job_status.map_or(0, |s| s.iteration);
    service.spec.mode.is_job().then(run)
}

/// Old tasks kept per slot; `None` keeps all.
pub(crate) fn retention(view: &State) -> Option<usize> {
    let limit = view.cluster().map_or(TASK_HISTORY_RETENTION_LIMIT, |c| {
        c.spec.task_history_retention_limit
    });
    usize::try_from(limit).ok()
}

/// How long a new task is watched once it runs: not at all where its failure would change nothing.
pub(crate) fn monitored(config: &UpdateConfig) -> Duration {
    match config.failure_action {
        FailureAction::Continue => Duration::ZERO,
        _ => config.monitor.unwrap_or(UPDATE_MONITOR),
    }
}

/// How long a new task of an update that has a node may take to run: image pulls and health
/// checks can lawfully be slow.
pub const PLACED_DEADLINE: Duration = Duration::from_secs(3600);

/// Whether a task was told to stop (or lost its node) before its record shows that it ran.
pub(crate) fn was_stopped(task: &Task) -> bool {
    let state = task.status.state;
    matches!(state, TaskState::Shutdown | TaskState::Orphaned)
        || (task.desired_state >= TaskState::Shutdown && state < TaskState::Running)
}

/// How many slots may have the present spec; `None` if all may. A return to the tasks of the
/// previous spec needs no trial.
pub(crate) fn canary_limit(service: &Service) -> Option<u64> {
    let (status, previous) = (
        service.update_status.as_ref()?,
        service.previous_spec.as_ref()?,
    );
    let is_on_trial = service.spec.options.canary > 0
        && matches!(status.state, UpdateState::Updating | UpdateState::Paused)
        && status.canary != CanaryPhase::Promoted
        && Difference::between(previous, &service.spec) == Difference::Hard;
    is_on_trial.then_some(service.spec.options.canary.into())
}
