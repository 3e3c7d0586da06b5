//! Decides whether a service that runs too few tasks is a problem.
//!
//! A slot without a running task is expected if its work is done, or if somebody has asked for a
//! change and the new task is on its way. A slot that a failure has emptied never is. See
//! `design/decisions/0500-report-what-needs-action.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::State;
use types::options::DependencyCondition;
use types::service::UpdateState;
use types::task::RestartCondition;
use types::{Service, ServiceId, SlotKey, Task, TaskReason, TaskState, Timestamp};

/// The longest time for one step of a start, such as the pull or the first health check.
const STEP_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// The longest wait for a dependency that is still at work, such as a migration.
const DEPENDENCY_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// A task that is created this soon after a change of its service or a join belongs to that event.
const REACTION_TIME_MAX: Duration = Duration::from_secs(60);

/// Counts the slots of a service that are expected to lack a running task.
pub(super) fn expected(state: &State, service: &Service, now: Timestamp) -> u64 {
    let mut slots = BTreeMap::<SlotKey, Vec<&Task>>::new();
    for task in state.tasks().of_service(service.id) {
        if task.desired_state != TaskState::Remove {
            slots.entry(SlotKey::of(task)).or_default().push(task);
        }
    }

    let mut count = 0;
    for mut tasks in slots.into_values() {
        tasks.sort_by_key(|task| std::cmp::Reverse(task.meta.created_at));
        let slot = Slot { state, service, newest: tasks[0], previous: tasks.get(1).copied() };
        count += u64::from(slot.is_counted_as_missing() && slot.is_expected(now));
    }
    count
}

/// Returns when an update last brought up a task, unless a task of that update has failed.
pub(super) fn last_progress(state: &State, service: &Service) -> Option<Timestamp> {
    let updated =
        || state.tasks().of_service(service.id).filter(|task| *task.spec() == service.spec.task);
    if updated().any(|task| task.status.has_failed()) {
        return None;
    }
    updated().filter(|task| task.status.is_healthy()).map(|task| task.meta.created_at).max()
}

struct Slot<'a> {
    state: &'a State,
    service: &'a Service,
    newest: &'a Task,
    previous: Option<&'a Task>,
}

impl Slot<'_> {
    /// Whether the slot adds more to the desired tasks than to the running ones.
    fn is_counted_as_missing(&self) -> bool {
        let is_wanted = |task: &Task| task.desired_state < TaskState::Shutdown;
        let runs = |task: &Task| {
            is_wanted(task) && task.status.is_healthy() && !self.state.is_stranded(task)
        };

        if self.service.spec.mode.is_global() {
            is_wanted(self.newest)
                && !self.state.is_absent_global(self.newest)
                && !runs(self.newest)
        } else {
            !runs(self.newest) && !self.previous.is_some_and(runs)
        }
    }

    fn is_expected(&self, now: Timestamp) -> bool {
        (is_done(self.newest) && !is_server(self.service))
            || self.waits_for_reboot()
            || (self.was_asked_for() && self.is_on_its_way(now))
    }

    /// Whether the slot's node is in a planned reboot, which has its own deadline.
    fn waits_for_reboot(&self) -> bool {
        let node = self.newest.node_id.or_else(|| self.previous?.node_id);
        let is_broken = |task: &Task| {
            use TaskReason::{Failed, OutOfMemory, Rejected, Unhealthy};
            matches!(task.status.reason(), Some(Failed | OutOfMemory | Rejected | Unhealthy))
        };
        node.is_some_and(|node| reboots::is_rebooting(self.state, node))
            && !is_broken(self.newest)
            && !self.previous.is_some_and(is_broken)
    }

    /// Whether the newest task follows from a deploy, a scaling or a drain, and not from a failure.
    fn was_asked_for(&self) -> bool {
        let Some(previous) = self.previous else {
            // The task history may be too short to show a failure, so the change must be evident.
            let follows = |at: Timestamp| self.newest.meta.created_at.since(at) < REACTION_TIME_MAX;
            let node = self.newest.node_id.and_then(|id| self.state.nodes().get(id));
            let mut updates = self.service.update_status.iter();
            return follows(self.service.meta.updated_at)
                || updates.any(|update| update.state == UpdateState::Updating)
                || node.is_some_and(|node| follows(node.meta.created_at));
        };

        if self.state.eviction(previous).is_some() || previous.status.is_lost_with_node() {
            return false;
        }
        if previous.status.state.is_terminal() {
            return previous.status.reason() == Some(TaskReason::Ordered) || is_done(previous);
        }
        previous.status.is_healthy()
            && !previous.node_id.is_some_and(|node| self.state.is_node_lost(node))
    }

    fn is_on_its_way(&self, now: Timestamp) -> bool {
        let task = self.newest;
        if !task.is_runnable()
            || task.status.state >= TaskState::Running
            || self.state.is_stranded(task)
        {
            return false;
        }

        let age = now.since(task.meta.created_at);
        if task.is_active() {
            return now.since(task.meta.updated_at) < STEP_TIME_MAX
                && age < DEPENDENCY_TIME_MAX * 2;
        }

        // It has no node yet. The previous task may still hold its port or its resources.
        (self.previous.is_some_and(Task::is_active) && age < STEP_TIME_MAX)
            || (age < DEPENDENCY_TIME_MAX
                && task.status.state == TaskState::New
                && has_working_dependency(self.state, self.service, &mut BTreeSet::new()))
    }
}

/// Whether a task has succeeded, and its policy does not restart it.
fn is_done(task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    task.status.has_finished()
        && restart.is_some_and(|policy| policy.condition != RestartCondition::Any)
}

/// Whether clients expect the service to answer, so that its work is never done.
fn is_server(service: &Service) -> bool {
    !service.spec.options.routes.is_empty()
        || service.spec.endpoint.as_ref().is_some_and(|endpoint| !endpoint.ports.is_empty())
}

/// Whether a direct or indirect dependency is still starting or running to completion, without a
/// failure. `seen` ends a cycle.
fn has_working_dependency(
    state: &State,
    service: &Service,
    seen: &mut BTreeSet<ServiceId>,
) -> bool {
    service.spec.options.depends_on.iter().any(|dependency| {
        let Some(other) = state.services().by_name(&dependency.service).next() else {
            return false;
        };
        let tasks = || state.tasks().of_service(other.id);
        let has_failed =
            |task: &Task| task.status.has_failed() && task.meta.created_at >= other.meta.updated_at;
        if !seen.insert(other.id) || tasks().any(|task| has_failed(task)) {
            return false;
        }

        let must_complete = dependency.condition == DependencyCondition::Completed;
        tasks().filter(|task| task.is_runnable()).any(|task| match task.status.state {
            TaskState::New => has_working_dependency(state, other, seen),
            TaskState::Running => must_complete && !state.is_stranded(task),
            _ => task.is_active() && !state.is_stranded(task),
        })
    })
}
