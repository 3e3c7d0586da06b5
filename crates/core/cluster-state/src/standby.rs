//! Standby tasks, which an update holds in READY while the tasks that they replace still run.
//!
//! No flag is stored. A task is a standby for as long as its slot also has a running task.

use std::sync::Arc;

use types::{SlotKey, Task, TaskState};

use crate::state::State;

impl State {
    /// The running task that a standby is going to replace; `None` if `task` is not a standby.
    ///
    /// The two tasks never run at the same time, so the standby may take over the predecessor's
    /// addresses. If both are on one node, it may also take over the ports and reservations.
    pub fn predecessor(&self, task: &Task) -> Option<&Arc<Task>> {
        let is_held = task.desired_state == TaskState::Ready && !task.status.state.is_terminal();
        if !is_held {
            return None;
        }

        let service = task.service_id?;
        let serves = |old: &&Arc<Task>| {
            old.desired_state == TaskState::Running && old.status.state == TaskState::Running
        };
        match SlotKey::of(task) {
            SlotKey::Number(slot) => self.tasks().of_slot(service, slot).find(serves),
            SlotKey::Node(node) => {
                self.tasks().of_service_on_node(service, node).into_iter().find(serves)
            }
        }
    }
}
