//! Tracks the tasks whose removal a manager has explicitly ordered.
//!
//! A task that is merely missing from a complete set of assignments may have been lost in a restore
//! or a forced new cluster. Such a task is stopped, but its data is not deleted. Removal orders are
//! kept in memory only: at worst, a lost order keeps data that could have been deleted.

use std::collections::BTreeSet;

use task_lifecycle::{Assignments, Change, Effect, Write};
use types::{TaskId, TaskState};

/// The tasks whose anonymous volumes may be deleted.
#[derive(Debug, Default)]
pub(crate) struct Removals(BTreeSet<TaskId>);

impl Removals {
    /// Records the removals in a message.
    pub(crate) fn record(&mut self, message: &Assignments) {
        let ordered = message.changes.iter().filter_map(|change| match change {
            Change::RemoveTask(id) => Some(*id),
            Change::UpdateTask(task) if task.desired_state == TaskState::Remove => Some(task.id),
            _ => None,
        });
        self.0.extend(ordered);
    }

    /// Forgets a task when the worker does.
    pub(crate) fn follow(&mut self, effect: &Effect) {
        if let Effect::Persist(Write::Forget(task)) = effect {
            self.0.remove(task);
        }
    }

    pub(crate) fn is_ordered(&self, task: TaskId) -> bool {
        self.0.contains(&task)
    }
}
