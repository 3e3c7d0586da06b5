//! Detects when followed logs are complete, because their task or job has ended.

use wire::api::restart_policy::RestartCondition;
use wire::api::{self, LogSelector, TaskState};
use wire::swarm::v1::WatchServiceRequest;
use wire::swarm::v1::service_progress::Phase;

use crate::client::{Client, call};
use crate::spec::options;

/// Returns whether the selected task or services have finished permanently or were removed. Returns
/// `false` if a request fails.
pub(super) async fn is_reached(client: &Client, selector: &LogSelector) -> bool {
    if let [task] = &selector.task_ids[..] {
        return task_has_ended(client, task).await.unwrap_or(false);
    }
    for service in &selector.service_ids {
        if service_has_ended(client, service).await != Some(true) {
            return false;
        }
    }
    true
}

async fn task_has_ended(client: &Client, id: &str) -> Option<bool> {
    let request = api::GetTaskRequest { task_id: id.to_owned() };
    match call("look at the task", client.control().get_task(request)).await {
        Ok(answer) => Some(answer.task?.status?.state() > TaskState::Running),
        Err(error) => Some(error.is_not_found()),
    }
}

async fn service_has_ended(client: &Client, id: &str) -> Option<bool> {
    const ATTEMPT: &str = "look at the service";
    let request = api::GetServiceRequest { service_id: id.to_owned(), insert_defaults: false };
    let spec = match call(ATTEMPT, client.control().get_service(request)).await {
        Ok(answer) => answer.service?.spec?,
        Err(error) => return Some(error.is_not_found()),
    };

    // A service can end only if it is a job or its restart policy gives up, and it has no schedule.
    let gives_up = |policy: api::RestartPolicy| {
        policy.condition() != RestartCondition::Any || policy.max_attempts > 0
    };
    let may_end = spec.task.as_ref()?.restart.is_some_and(gives_up)
        || crate::spec::mode::is_job(spec.mode.as_ref());
    if !may_end || options::read(&spec).0.schedule.is_some() {
        return Some(false);
    }

    let request =
        WatchServiceRequest { service_id: id.to_owned(), tasks_max: 1, until_settled: true };
    let mut updates = call(ATTEMPT, client.cluster().watch_service(request)).await.ok()?;
    let progress = updates.message().await.ok()??;
    let is_settled = matches!(progress.phase(), Phase::Converged | Phase::Failed);
    // A service that is scaled to zero may be scaled up again.
    Some(is_settled && progress.tasks.is_empty() && progress.tasks_desired > 0)
}
