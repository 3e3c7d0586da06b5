//! Finds the tasks that `compose logs --tail` leaves out. They have the same names as their
//! successors, and in Docker Compose, the output of a replaced container is gone.

use std::collections::{BTreeMap, BTreeSet};

use wire::api::{self, Task, TaskState};

use crate::client::Client;
use crate::error::Result;
use crate::list;
use crate::out::human;

/// Returns the IDs of the ended tasks whose slot has run a later task.
pub(super) async fn tasks(client: &Client, service_ids: &[String]) -> Result<BTreeSet<String>> {
    let filters = api::list_tasks_request::Filters {
        service_ids: service_ids.to_vec(),
        ..<_>::default()
    };
    Ok(among(&list::tasks(client, &filters, true).await?))
}

fn among(all: &[Task]) -> BTreeSet<String> {
    let state = |task: &Task| task.status.as_ref().map(api::TaskStatus::state);
    let created = |task: &Task| {
        let meta = task.meta.as_ref();
        human::to_timestamp(meta.and_then(|meta| meta.created_at.as_ref()))
    };
    // All tasks of a global service have slot 0.
    let slot = |task: &Task| {
        let node = (task.slot == 0).then(|| task.node_id.clone());
        (task.service_id.clone(), task.slot, node)
    };
    let mut latest = BTreeMap::new();
    let has_run =
        |task: &&Task| (Some(TaskState::Starting)..=Some(TaskState::Failed)).contains(&state(task));
    for task in all.iter().filter(has_run) {
        let known = latest.entry(slot(task)).or_insert(created(task));
        *known = created(task).max(*known);
    }
    let is_replaced = |task: &&Task| {
        state(task) > Some(TaskState::Running)
            && latest
                .get(&slot(task))
                .is_some_and(|at| *at > created(task))
    };
    all.iter()
        .filter(is_replaced)
        .map(|t| t.id.clone())
        .collect()
}
