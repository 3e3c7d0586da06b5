//! Reports the services that a rollback has returned to an earlier image on newer data.

use std::time::Duration;

use cluster_state::State;
use types::service::UpdateState;
use types::{Service, TaskState, Timestamp};
use volume_claims::upgrades::changes_image_on_data;
use wire::swarm::v1::Problem;

use super::problems::problem;
use crate::hint;

/// For how long a downgrade is reported, unless the service is updated earlier.
const REPORT_TIME: Duration = Duration::from_secs(24 * 3600);

pub(super) fn problems(state: &State, now: Timestamp) -> impl Iterator<Item = Problem> {
    let downgraded =
        state.services().iter().filter(move |service| is_downgraded(state, service, now));
    downgraded.map(|service| {
        let name = &service.spec.annotations.name;
        let text = format!(
            "service {name} has returned to an earlier image, on data that a later one may have \
             changed\nhint: {}; if the data is damaged, restore a backup",
            hint::logs(name)
        );
        problem("image-downgraded", false, ("service", name), &text)
    })
}

fn is_downgraded(state: &State, service: &Service, now: Timestamp) -> bool {
    let Some(update) = &service.update_status else {
        return false;
    };
    let is_rollback = matches!(
        update.state,
        UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
    );
    if !is_rollback || service.spec.mode.is_job() || now.since(update.started_at) > REPORT_TIME {
        return false;
    }

    let last_before_rollback = state
        .tasks()
        .of_service(service.id)
        .filter(|task| task.meta.created_at < update.started_at && may_have_run(task))
        .max_by_key(|task| task.meta.created_at);
    last_before_rollback
        .is_some_and(|task| changes_image_on_data(state, &task.service_spec, &service.spec))
}

fn may_have_run(task: &types::Task) -> bool {
    match task.status.state {
        TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed => true,
        _ => task.status.container.is_some(),
    }
}
