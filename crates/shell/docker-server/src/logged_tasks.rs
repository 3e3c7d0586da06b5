//! Remembers the removed tasks whose kept lines were sent to a client.
//!
//! `docker service logs` inspects the task of each line for its slot, and stops at the first task
//! that it cannot find.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};
use wire::swarm::v1::LoggedTask;

/// More than a client's buffers can hold lines of.
const TASKS_MAX: usize = 20_000;

#[derive(Default)]
pub(crate) struct LoggedTasks(Mutex<VecDeque<LoggedTask>>);

impl LoggedTasks {
    pub(crate) fn remember(&self, tasks: Vec<LoggedTask>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.extend(tasks);
        let surplus = known.len().saturating_sub(TASKS_MAX);
        known.drain(..surplus);
    }

    /// Describes a removed task, with only what every user may see of any task.
    pub(crate) fn inspect(&self, id: &str) -> Option<Value> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let task = known.iter().rev().find(|task| task.id == id)?;
        Some(json!({
            "ID": task.id,
            "ServiceID": task.service_id,
            "NodeID": task.node_id,
            "Slot": task.slot,
            "Spec": {"ContainerSpec": {}},
            "Status": {"State": "remove"},
            "DesiredState": "remove",
        }))
    }
}
