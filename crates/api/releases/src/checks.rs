//! Finds the new tasks of a release whose checks keep failing.
//!
//! Such a task never runs and never ends, so only the one-hour deadline of its update would notice
//! it. Meanwhile a service that stops its old task first is down.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use types::{Service, Task, TaskId, TaskState, Timestamp, failing_checks};

/// The deadlines of the tasks of one service that have not passed their checks.
#[derive(Debug, Default)]
pub(super) struct CheckDeadlines(BTreeMap<TaskId, Timestamp>);

impl CheckDeadlines {
    /// Gives each task that is being checked a deadline, and forgets all others.
    pub(super) fn update(&mut self, view: &State, service: &Service, now: Timestamp) {
        let previous = std::mem::take(&mut self.0);
        for task in view.tasks().of_service(service.id) {
            let is_starting = task.status.state == TaskState::Starting
                && task.is_runnable()
                && !view.is_stranded(task);
            if !is_starting || orchestrator::replaces_tasks(&task.service_spec, &service.spec) {
                continue;
            }

            if let Some(allowed) = time_allowed(task) {
                self.0
                    .insert(task.id, previous.get(&task.id).copied().unwrap_or(now.plus(allowed)));
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn earliest(&self) -> Option<Timestamp> {
        self.0.values().copied().min()
    }
}

/// Returns how long a starting task may take, or `None` if it is not known to be failing a check.
/// The managers do not know the start period of a check that only the image declares.
fn time_allowed(task: &Task) -> Option<Duration> {
    let has_command = failing_checks::has_command(&task.service_spec);

    // A task with any other error waits for something, and has no running container.
    let fails_health_check =
        (has_command && task.status.err.is_empty()) || task.status.fails_health_check();
    let is_failing = fails_health_check || task.status.fails_route_check();
    is_failing.then(|| failing_checks::time_allowed(&task.service_spec))
}
