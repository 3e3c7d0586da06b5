//! Handles nodes whose daemon stopped gracefully. Each call from the keep-alive process extends the
//! node's deadline by one grace period, like a heartbeat.

use std::sync::Arc;

use types::{Availability, NodeId, Task, TaskState};

use super::{Context, Dispatcher, heartbeat_period, heartbeat_timeout};
use crate::error::CallError;
use crate::input::{Absence, Answer};
use crate::node::{Entry, Presence};

impl Dispatcher {
    pub(super) fn handle_absence(
        &mut self,
        id: NodeId,
        absence: Absence,
        cx: Context<'_>,
    ) -> Result<Answer, CallError> {
        let node = cx.view.nodes().get(id).ok_or(CallError::NoSuchNode(id))?;
        let period = heartbeat_period(cx.view);
        if let Absence::Left { machine } = absence {
            self.handle_leave(id, machine, cx)?;
            return Ok(Answer::Heartbeat { period });
        }

        let away_since = match self.nodes.get(&id).map(|entry| &entry.presence) {
            // The daemon has not stopped yet, or is back.
            Some(Presence::Present(session)) if session.streams().next().is_some() => {
                return Err(CallError::StaleSession);
            }
            Some(Presence::Present(_) | Presence::Awaited | Presence::Outdated { .. }) => None,
            Some(Presence::Away { since, .. }) => Some(*since),
            // The node is already down or unknown, so it is too late to keep its tasks.
            Some(Presence::Absent | Presence::Lost { .. }) | None => {
                return Err(CallError::NotRegistered);
            }
        };

        // Without a daemon, no task can stop or start. Do not wait for a node that is draining or
        // has a starting task, because the drain or the task's slot would be blocked.
        let is_starting = |task: &Arc<Task>| {
            task.is_runnable() && task.is_active() && task.status.state < TaskState::Running
        };
        let keeps_tasks = absence == Absence::TasksRun
            && node.effective_availability() != Availability::Drain
            && !cx.view.tasks().on_node(id).any(is_starting);

        if keeps_tasks {
            let machine = self.nodes.get(&id).and_then(Entry::machine);
            self.end_session(id, &CallError::Replaced);
            let since = away_since.unwrap_or(cx.listened);
            self.set_presence(id, Presence::Away { since, machine });
            self.heartbeats.set(id, cx.listened.plus(heartbeat_timeout(period)));
            self.reconcile_node(id, cx);
        } else if let Some(since) = away_since {
            // Stop extending the deadline. The daemon still gets one grace period from when it
            // stopped, as it would without a keep-alive process.
            self.heartbeats.set(id, since.plus(heartbeat_timeout(period)).max(cx.listened));
        }

        Ok(Answer::Heartbeat { period })
    }

    /// Marks a node as down because it has left the cluster.
    ///
    /// The call must come from the node's known machine, so that a clone with the same node ID
    /// cannot mark the original as down. If no machine is known, the call is rejected too; the node
    /// can then be removed without it.
    fn handle_leave(&mut self, id: NodeId, machine: u64, cx: Context<'_>) -> Result<(), CallError> {
        if self.nodes.get(&id).and_then(Entry::machine) != Some(machine) {
            return Err(CallError::NotRegistered);
        }

        self.end_session(id, &CallError::NotRegistered);
        self.heartbeats.clear(id);
        self.set_presence(id, Presence::lost(types::message::HAS_LEFT));
        self.reconcile_node(id, cx);
        Ok(())
    }
}
