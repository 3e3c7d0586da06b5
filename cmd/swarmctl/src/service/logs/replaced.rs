//! Finds the tasks that `compose logs --tail` leaves out. They have the same names as their
//! successors, and in Docker Compose, the output of a replaced container is gone.

use std::collections::{BTreeMap, BTreeSet};

use wire::api::{self, Task, TaskState};

use crate::client::Client;
use crate::error::Result;
use crate::list;
use crate::out::human;

/// Returns the IDs of the ended tasks that have a successor which has run.
pub(super) async fn tasks(client: &Client, service_ids: &[String]) -> Result<BTreeSet<String>> {
    let filters =
        api::list_tasks_request::Filters { service_ids: service_ids.to_vec(), ..<_>::default() };
    Ok(replaced_among(&list::tasks(client, &filters, true).await?))
}

fn replaced_among(tasks: &[Task]) -> BTreeSet<String> {
    let state = |task: &Task| (task.status.as_ref()).map_or(TaskState::New, api::TaskStatus::state);

    // A running task outranks a later one that a rollback has stopped.
    let rank = |task: &Task| {
        let created = task.meta.as_ref().and_then(|meta| meta.created_at.as_ref());
        match task.job_iteration {
            Some(run) => (false, run.index, None),
            None => (state(task) == TaskState::Running, 0, Some(human::to_timestamp(created))),
        }
    };

    // The run of a job replaces all tasks of earlier runs. A global service has a task per node.
    let replica_key = |task: &Task| {
        let node = (task.slot == 0).then(|| task.node_id.clone());
        let slot = task.job_iteration.is_none().then_some((task.slot, node));
        (task.service_id.clone(), slot)
    };

    let mut latest = BTreeMap::new();
    let has_run = |task: &&Task| (TaskState::Starting..=TaskState::Failed).contains(&state(task));
    for task in tasks.iter().filter(has_run) {
        let best_rank = latest.entry(replica_key(task)).or_insert(rank(task));
        *best_rank = rank(task).max(*best_rank);
    }

    let is_replaced = |task: &&Task| {
        state(task) > TaskState::Running
            && latest.get(&replica_key(task)).is_some_and(|best_rank| *best_rank > rank(task))
    };
    tasks.iter().filter(is_replaced).map(|task| task.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the replaced ones of some tasks, which are named by their order of creation.
    fn replaced(tasks: &[(u64, &str, Option<u64>, TaskState)]) -> String {
        let task = |(seconds, &(slot, node, run, state)): (i64, &(u64, &str, _, TaskState))| Task {
            id: seconds.to_string(),
            slot,
            node_id: node.into(),
            job_iteration: Option::map(run, |index| api::Version { index }),
            meta: Some(api::Meta {
                created_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
                ..<_>::default()
            }),
            status: Some(api::TaskStatus { state: state.into(), ..<_>::default() }),
            ..<_>::default()
        };
        let all: Vec<_> = (1..).zip(tasks).map(task).collect();
        replaced_among(&all).into_iter().collect()
    }

    #[test]
    fn only_the_latest_output_of_a_slot_or_a_job_is_kept() {
        use TaskState::{Complete, Failed, Ready, Running, Shutdown};
        let crashes = [Failed, Failed, Ready].map(|state| (1, "a", None, state));
        assert_eq!(replaced(&crashes), "1");
        let undone = [Running, Shutdown].map(|state| (1, "a", None, state));
        assert_eq!(replaced(&undone), "2");
        let global = [(0, "a", None, Failed), (0, "b", None, Running)];
        assert_eq!(replaced(&global), "");
        let job = [("a", 1), ("b", 2), ("c", 2)].map(|(node, run)| (0, node, Some(run), Complete));
        assert_eq!(replaced(&job), "1");
    }
}
