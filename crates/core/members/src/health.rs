//! Determines whether the rest of a set can rely on a member.

use std::time::Duration;

use cluster_state::State;
use types::backup::Method;
use types::defaults::UPDATE_MONITOR;
use types::operation::{OperationKind, Phase};
use types::{Availability, NodeState, Operation, Task, TaskReason, TaskState, Timestamp};

use crate::set::{Member, has_process};

/// How long the scheduler gets to place a task that has waited for its predecessor or its volumes.
const PLACEMENT_TIME: Duration = Duration::from_secs(5);

/// How long a backup counts as about to pause its task. Nodes do not report the end of the pause,
/// and a slow upload must not hold back a rollback.
const SNAPSHOT_TIME: Duration = Duration::from_secs(10 * 60);

/// The condition of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// It runs and passes its health check.
    Healthy,
    /// It is expected to be healthy soon, without anybody's help.
    Changing(Transition),
    /// It is away until something is repaired.
    Away(Fault),
}

/// What a member is going through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transition {
    /// Its task has been told to stop.
    Stopping,
    /// Its new task has had to wait for a node, and is expected to get it by this time.
    Placing(Timestamp),
    /// Its new task has neither passed nor failed its health check yet.
    Starting,
    /// It runs, but the monitor period of its service lasts until this time.
    Monitored(Timestamp),
    /// A backup may pause it at any moment until this time.
    Snapshot(Timestamp),
    /// Its node has not reported to this leader yet.
    Unconfirmed,
}

/// Why a member is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It runs, but fails its health check.
    Unhealthy,
    /// Its task has exited, or was rejected.
    Failed,
    /// Its node is down or was removed.
    NodeDown,
    /// No node can run it, or it waits for another service.
    Pending,
    /// Its service is stopped.
    Stopped,
}

impl Health {
    /// Returns when the condition ends, even if the cluster state does not change.
    pub fn ends_at(self) -> Option<Timestamp> {
        match self {
            Self::Changing(
                Transition::Placing(until)
                | Transition::Monitored(until)
                | Transition::Snapshot(until),
            ) => Some(until),
            _ => None,
        }
    }

    /// Returns whether the member was serving when its node last reported.
    pub fn is_up(self) -> bool {
        match self {
            Self::Healthy => true,
            Self::Changing(
                Transition::Stopping | Transition::Placing(_) | Transition::Starting,
            )
            | Self::Away(_) => false,
            Self::Changing(_) => true,
        }
    }
}

impl Member<'_> {
    /// Returns the member's condition.
    pub fn health(&self, view: &State, now: Timestamp) -> Health {
        if self.service.spec.options.stopped.is_some() {
            return Health::Away(Fault::Stopped);
        }
        let Some(task) = self.task else {
            return Health::Changing(Transition::Starting);
        };

        if !has_process(view, task) {
            return self.health_without_process(view, task, now);
        }
        if !task.is_runnable() {
            return Health::Changing(Transition::Stopping);
        }
        if task.status.fails_health_check() {
            return Health::Away(Fault::Unhealthy);
        }
        if task.status.state == TaskState::Starting {
            return self.health_while_starting(view, task);
        }

        let node = task.node_id.and_then(|id| view.nodes().get(id));
        if node.is_none_or(|node| node.status.state != NodeState::Ready) {
            return Health::Changing(Transition::Unconfirmed);
        }
        let backups = view.operations().iter().filter(|backup| may_pause(view, backup, task));
        let pause_end = backups.map(|backup| backup.meta.updated_at.plus(SNAPSHOT_TIME)).max();
        if let Some(until) = pause_end.filter(|until| *until > now) {
            return Health::Changing(Transition::Snapshot(until));
        }

        // Without a health check, a task that is about to crash looks healthy at first.
        let monitor = self.service.spec.update.and_then(|config| config.monitor);
        let monitored_until = task.status.applied_at.plus(monitor.unwrap_or(UPDATE_MONITOR));
        if monitored_until > now {
            return Health::Changing(Transition::Monitored(monitored_until));
        }
        Health::Healthy
    }

    fn health_without_process(&self, view: &State, task: &Task, now: Timestamp) -> Health {
        if self.node(view).is_some_and(|node| view.is_node_lost(node)) {
            return Health::Away(Fault::NodeDown);
        }

        match task.status.reason() {
            Some(TaskReason::Unallocated | TaskReason::Unplaceable) => {
                self.health_while_pending(view, now)
            }
            None => self.health_while_starting(view, task),
            Some(_) => Health::Away(Fault::Failed),
        }
    }

    /// A pending task is not at fault while it waits for the ports of its predecessor, or for a
    /// snapshot or move of its volumes.
    fn health_while_pending(&self, view: &State, now: Timestamp) -> Health {
        let node = self.node(view).and_then(|id| view.nodes().get(id));
        if node.is_some_and(|node| node.effective_availability() != Availability::Active) {
            return Health::Away(Fault::Pending);
        }

        let claims = self.claims(view);
        let mut operations: Vec<_> = view.operations().iter().collect();
        operations.retain(|one| claims.iter().any(|c| one.concerns_copy(&c.volume, c.slot)));
        if operations.iter().any(|operation| operation.holds_volume()) {
            return Health::Changing(Transition::Starting);
        }

        let ended = view.tasks().of_slot(self.service.id, self.slot).filter(|t| !t.is_runnable());
        let changes = ended.map(|task| task.meta).chain(operations.iter().map(|one| one.meta));
        match changes.map(|meta| meta.updated_at.plus(PLACEMENT_TIME)).max() {
            Some(until) if until > now => Health::Changing(Transition::Placing(until)),
            _ => Health::Away(Fault::Pending),
        }
    }

    /// Tells a first attempt from a task that keeps crashing.
    fn health_while_starting(&self, view: &State, task: &Task) -> Health {
        let previous = view
            .tasks()
            .of_slot(self.service.id, self.slot)
            .filter(|other| other.meta.created_at < task.meta.created_at)
            .max_by_key(|other| other.meta.created_at);
        let is_retry = previous.is_some_and(|previous| {
            let has_exited = previous.status.has_failed() || previous.status.has_finished();
            has_exited && previous.spec() == task.spec()
        });

        if is_retry { Health::Away(Fault::Failed) } else { Health::Changing(Transition::Starting) }
    }

    /// Describes the member in this condition, as in `etcd3 is not running (node n3 is drained)`.
    pub fn describe(&self, view: &State, health: Health) -> String {
        let condition = match health {
            Health::Healthy => "is healthy",
            Health::Changing(Transition::Stopping) => "is stopping",
            Health::Changing(Transition::Placing(_) | Transition::Starting) => "is starting",
            Health::Changing(Transition::Monitored(_)) => "has only just started",
            Health::Changing(Transition::Snapshot(_)) => "is being backed up",
            Health::Changing(Transition::Unconfirmed) => "is on a node that has not reported yet",
            Health::Away(Fault::Unhealthy) => "is unhealthy",
            Health::Away(Fault::Failed) => "is not running (its task has ended)",
            Health::Away(Fault::Stopped) => "is not running (its service is stopped)",
            Health::Away(Fault::NodeDown | Fault::Pending) => {
                &format!("is not running ({})", self.obstacle(view))
            }
        };
        format!("{} {condition}", self.name)
    }

    /// Describes why the member has no task on a node.
    fn obstacle(&self, view: &State) -> String {
        let Some(id) = self.node(view) else {
            return "it has no node".to_owned();
        };
        let condition = match view.nodes().get(id) {
            None => "was removed",
            Some(node) if node.status.state == NodeState::Down => "is down",
            Some(node) if node.is_in_maintenance() => "is being rebooted",
            Some(node) if node.spec.availability == Availability::Drain => "is drained",
            Some(node) if node.spec.availability == Availability::Pause => "is paused",
            Some(node) if node.effective_availability() != Availability::Active => "is rebooting",
            Some(_) => "cannot run it now",
        };
        format!("node {} {condition}", view.node_name(id))
    }
}

/// Returns whether an operation is a backup that pauses the task for a snapshot.
fn may_pause(view: &State, operation: &Operation, task: &Task) -> bool {
    matches!(operation.work, OperationKind::Backup { method: Method::Snapshot(_), .. })
        && operation.phase <= Phase::Running
        && Some(operation.node) == task.node_id
        && volume_claims::uses(view, task).iter().any(|used| used.volume == operation.volume)
}
