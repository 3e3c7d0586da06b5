//! The tasks of a project's services, as the containers that Docker Compose would have.

use std::collections::BTreeMap;

use wire::api::list_tasks_request::Filters;
use wire::api::task_status::RuntimeStatus;
use wire::api::{Service, Task, TaskState, TaskStatus};

use crate::client::Client;
use crate::error::Result;
use crate::list;

pub(super) fn state(task: &Task) -> TaskState {
    task.status.as_ref().map_or(TaskState::New, TaskStatus::state)
}

/// Whether a task runs, and is meant to.
pub(super) fn runs(task: &Task) -> bool {
    state(task) == TaskState::Running && task.desired_state() <= TaskState::Complete
}

pub(super) fn has_container(task: &Task) -> bool {
    let mut statuses = task.status.iter().flat_map(|status| &status.runtime_status);
    statuses.any(|RuntimeStatus::Container(container)| !container.container_id.is_empty())
}

/// Returns one task for each replica of the services, in the order of their slots: the one that
/// runs, or else the newest.
pub(super) async fn of<'a>(
    client: &Client,
    services: impl IntoIterator<Item = &'a Service>,
) -> Result<Vec<Task>> {
    let filters = Filters {
        service_ids: services.into_iter().map(|s| s.id.clone()).collect(),
        ..Filters::default()
    };
    // An empty filter would match all tasks.
    if filters.service_ids.is_empty() {
        return Ok(Vec::new());
    }

    let mut tasks = list::tasks(client, &filters, true).await?;
    tasks.retain(|task| task.desired_state() != TaskState::Remove);

    // The preferred task of a replica sorts last, and so replaces the others in the map.
    tasks.sort_by_key(|task| {
        let created = task.meta.as_ref().and_then(|meta| meta.created_at);
        (runs(task), created.map(|time| (time.seconds, time.nanos)))
    });
    let by_replica = tasks.into_iter().map(|task| {
        // The tasks of a global service have no slot.
        let is_global = task.slot == 0 && task.job_iteration.is_none();
        let node = is_global.then(|| task.node_id.clone());
        ((task.service_id.clone(), task.slot, node), task)
    });
    Ok(by_replica.collect::<BTreeMap<_, _>>().into_values().collect())
}

/// Returns the replicas of one service, or only the one with this index. An index is a slot, and
/// counts from 1 among tasks that have none.
pub(super) async fn select(
    client: &Client,
    service: Option<&Service>,
    index: Option<u64>,
) -> Result<Vec<Task>> {
    let all = of(client, service).await?;
    let has_slots = all.iter().all(|task| task.slot > 0);
    let selected = (1..).zip(all).filter(|(place, task): &(u64, Task)| {
        let task_index = if has_slots { task.slot } else { *place };
        index.is_none_or(|index| index == 0 || index == task_index)
    });
    Ok(selected.map(|(_, task)| task).collect())
}
