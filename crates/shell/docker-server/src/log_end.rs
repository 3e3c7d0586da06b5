//! Detects when followed logs are complete, because their task or job has ended.

use std::sync::Arc;

use cluster_state::State;
use control::service::progress::Progress;
use types::{ServiceId, TaskId};
use wire::api::LogSelector;
use wire::swarm::v1::service_progress::Phase;

/// Returns whether every selected task and service has finished permanently or was removed.
pub(crate) fn is_reached(state: &Arc<State>, selector: &LogSelector) -> bool {
    let mut tasks = selector.task_ids.iter().flat_map(|id| id.parse());
    let mut services = selector.service_ids.iter().flat_map(|id| id.parse());
    tasks.all(|id| task_has_ended(state, id)) && services.all(|id| service_has_ended(state, id))
}

fn task_has_ended(state: &State, id: TaskId) -> bool {
    let task = state.tasks().get(id);
    task.is_none_or(|task| task.status.state.is_terminal())
}

fn service_has_ended(state: &Arc<State>, id: ServiceId) -> bool {
    let Some(service) = state.services().get(id) else {
        // The tasks of a removed service may still write output while they stop.
        return state.tasks().of_service(id).all(|task| task_has_ended(state, task.id));
    };
    if !service.spec.mode.is_job() || service.spec.options.schedule.is_some() {
        return false;
    }
    let progress = Progress::new(id).message(state, 1);
    let is_settled = matches!(progress.phase(), Phase::Converged | Phase::Failed);
    is_settled && progress.tasks.is_empty() && progress.tasks_desired > 0
}
