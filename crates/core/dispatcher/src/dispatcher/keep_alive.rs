//! Handles nodes whose daemon stopped gracefully. Each call from the keep-alive process extends the
//! node's deadline by one grace period, like a heartbeat.

use std::sync::Arc;

use types::{Availability, NodeId, Task, TaskState};

use super::{Context, Dispatcher, grace, heartbeat_period};
use crate::error::CallError;
use crate::input::{Absence, Answer};
use crate::node::{Entry, Presence};

impl Dispatcher {
    pub(super) fn absent(
        &mut self,
        id: NodeId,
        absence: Absence,
        cx: Context<'_>,
    ) -> Result<Answer, CallError> {
        let node = cx.view.nodes().get(id).ok_or(CallError::NoSuchNode(id))?;
        let period = heartbeat_period(cx.view);
        if let Absence::Left { machine } = absence {
            return self.left(id, machine, cx).map(|()| Answer::Heartbeat { period });
        }
        let since = match self.nodes.get(&id).map(|entry| &entry.presence) {
            // The daemon has not stopped yet, or is back.
            Some(Presence::Present(session)) if session.streams().next().is_some() => {
                return Err(CallError::StaleSession);
            }
            Some(Presence::Present(_) | Presence::Awaited) => None,
            Some(Presence::Away { since, .. }) => Some(*since),
            // The node is already down or unknown, so it is too late to keep its tasks.
            Some(Presence::Absent | Presence::Lost { .. }) | None => {
                return Err(CallError::NotRegistered);
            }
        };
        // Without a daemon, no task can stop or start. Do not wait for a node that is draining or
        // has a starting task, because the drain or the task's slot would be blocked.
        let is_starting =
            |t: &Arc<Task>| t.is_runnable() && t.is_active() && t.status.state < TaskState::Running;
        let is_awaited = absence == Absence::TasksRun
            && node.spec.availability != Availability::Drain
            && !cx.view.tasks().on_node(id).any(is_starting);
        if is_awaited {
            let machine = self.nodes.get(&id).and_then(Entry::machine);
            self.end_session(id, &CallError::Replaced);
            let since = since.unwrap_or(cx.now);
            self.nodes.entry(id).or_default().presence = Presence::Away { since, machine };
            self.heartbeats.set(id, cx.now.plus(grace(period)));
            self.reconcile(id, cx);
        } else if let Some(since) = since {
            // Stop extending the deadline. The daemon still gets one grace period from when it
            // stopped, as it would without a keep-alive process.
            self.heartbeats.set(id, since.plus(grace(period)).max(cx.now));
        }
        Ok(Answer::Heartbeat { period })
    }

    /// Marks a node as down because it has left the cluster.
    ///
    /// The call must come from the node's known machine, so that a clone with the same node ID
    /// cannot mark the original as down. If no machine is known, the call is rejected too; the node
    /// can then be removed without it.
    fn left(&mut self, id: NodeId, machine: u64, cx: Context<'_>) -> Result<(), CallError> {
        if self.nodes.get(&id).and_then(Entry::machine) != Some(machine) {
            return Err(CallError::NotRegistered);
        }
        self.end_session(id, &CallError::NotRegistered);
        self.heartbeats.clear(id);
        let message = "it has left the cluster".into();
        self.nodes.entry(id).or_default().presence = Presence::Lost { message };
        self.reconcile(id, cx);
        Ok(())
    }
}
