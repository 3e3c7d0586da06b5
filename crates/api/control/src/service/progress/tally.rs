//! The task counts of a service. Slots are counted independently, so a change only subtracts the
//! old state of its slot and adds the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use orchestrator::TaskInspector;
use types::message::retry_after;
use types::task::{DEADLINE_EXCEEDED, RestartCondition};
use types::{Service, SlotKey, Task, TaskId, TaskState};

/// A task that should run and has not terminated. The order of the fields is the display order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LiveTask {
    is_running: bool,
    slot: u64,
    pub(super) id: TaskId,
}

/// The tasks of a service, counted.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Tally {
    /// Tasks that should run and have not terminated, in display order: running tasks come last.
    pub(super) live: BTreeSet<LiveTask>,
    /// The number of tasks that each reason blocks.
    pub(super) reasons: BTreeMap<String, u64>,
    /// The number of tasks that should run, not counting a job's completed tasks.
    pub(super) wanted: u64,
    pub(super) running: u64,
    /// Tasks of a job that succeeded. For other services, see `finished`.
    pub(super) completed: u64,
    /// Tasks that failed with the current task spec.
    pub(super) failed: u64,
    /// Running tasks that are not outdated.
    pub(super) up_to_date: u64,
    /// Tasks that run and that no update is going to replace.
    pub(super) settled: u64,
    /// Terminated tasks that the orchestrator has not handled yet, and may replace at once.
    pub(super) undecided: u64,
    /// Slots that stay empty because their last task completed. Jobs have none.
    pub(super) finished: u64,
    /// Slots that have used up their restarts, with their last tasks, which ended or are unhealthy.
    pub(super) given_up: BTreeMap<SlotKey, Arc<Task>>,
    /// Outdated tasks that keep running, with the failed tasks that were to replace them.
    pub(super) left_behind: BTreeMap<TaskId, Arc<Task>>,
}

/// Whether tasks are added or subtracted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Sign {
    Plus,
    Minus,
}

/// The records of one slot.
pub(super) struct Slot<'a> {
    pub(super) state: &'a State,
    pub(super) service: &'a Service,
    pub(super) records: &'a [&'a Arc<Task>],
}

impl Sign {
    /// Adds or subtracts one, if `condition` holds.
    fn count(self, sum: &mut u64, condition: bool) {
        *sum = match self {
            Self::Plus => *sum + u64::from(condition),
            Self::Minus => sum.saturating_sub(condition.into()),
        };
    }
}

impl Tally {
    /// Counts whole slots. `tasks` must contain all tasks of each slot.
    pub(super) fn count(
        &mut self,
        sign: Sign,
        state: &State,
        service: &Arc<Service>,
        mut tasks: Vec<&Arc<Task>>,
    ) {
        let inspector = TaskInspector::new(state, service, &tasks);
        tasks.sort_by_key(|task| SlotKey::of(task));

        for records in tasks.chunk_by(|a, b| SlotKey::of(a) == SlotKey::of(b)) {
            let slot = Slot { state, service, records };
            for task in slot.tasks_of_current_run().filter(|task| slot.counts(task)) {
                self.count_task(sign, &inspector, &slot, task);
            }
            if let Some(last) = slot.key_if_ended().and_then(|key| inspector.last_of_ended(key)) {
                self.count_end(sign, last);
            }
        }
    }

    fn count_task(
        &mut self,
        sign: Sign,
        inspector: &TaskInspector<'_>,
        slot: &Slot<'_>,
        task: &Arc<Task>,
    ) {
        let is_completion = slot.is_completion(task);
        // `Complete` is the desired state of a job's tasks.
        let should_run = task.desired_state <= TaskState::Complete;
        sign.count(&mut self.completed, is_completion);
        sign.count(&mut self.wanted, should_run && !is_completion);
        sign.count(&mut self.failed, slot.is_failure(task));

        if !task.is_runnable() {
            // If it should still run, it has terminated and the orchestrator has yet to react.
            return sign.count(&mut self.undecided, should_run);
        }

        if inspector.is_beyond_repair(task) {
            return self.count_end(sign, task);
        }

        let is_running = task.status.is_healthy() && !slot.state.is_stranded(task);
        let live = LiveTask { is_running, slot: task.slot, id: task.id };
        match sign {
            Sign::Plus => self.live.insert(live),
            Sign::Minus => self.live.remove(&live),
        };
        if !is_running {
            return self.count_reason(sign, slot.reason(task));
        }

        sign.count(&mut self.running, true);
        sign.count(&mut self.up_to_date, !inspector.is_outdated(task));
        let awaits_update = inspector.awaits_update(task);
        sign.count(&mut self.settled, !awaits_update);

        if awaits_update && let Some(failed) = inspector.failed_successor(task) {
            match sign {
                Sign::Plus => self.left_behind.insert(task.id, failed.clone()),
                Sign::Minus => self.left_behind.remove(&task.id),
            };
        }
    }

    fn count_reason(&mut self, sign: Sign, reason: String) {
        let mut count = self.reasons.remove(&reason).unwrap_or(0);
        sign.count(&mut count, !reason.is_empty());
        if count > 0 {
            self.reasons.insert(reason, count);
        }
    }

    /// Counts a slot that will get no new task as `finished` or `given_up`, by its last task.
    fn count_end(&mut self, sign: Sign, last: &Arc<Task>) {
        if is_finished(last) {
            return sign.count(&mut self.finished, true);
        }

        match sign {
            Sign::Plus => self.given_up.insert(SlotKey::of(last), last.clone()),
            Sign::Minus => self.given_up.remove(&SlotKey::of(last)),
        };
    }
}

impl Slot<'_> {
    fn tasks_of_current_run(&self) -> impl Iterator<Item = &Arc<Task>> {
        let is_job = self.service.spec.mode.is_job();
        let run = self.service.job_status.map(|job| job.iteration);
        let records = self.records.iter().copied();
        records.filter(move |task| !is_job || task.job_iteration == run)
    }

    /// Returns whether a task counts for its service's progress. A replica on a node that is down
    /// is represented by its replacement.
    fn counts(&self, task: &Task) -> bool {
        let is_replaced = task.status.is_unconfirmed()
            && task.is_runnable()
            && self.records.iter().any(|other| other.id != task.id && other.is_runnable());
        !is_replaced && !self.state.is_absent_global(task)
    }

    /// Returns whether the task belongs to a job and has succeeded.
    fn is_completion(&self, task: &Task) -> bool {
        self.service.spec.mode.is_job() && task.status.has_finished()
    }

    /// Returns whether a task failed with the current task spec. Scaling creates a new spec version
    /// without changing tasks.
    fn is_failure(&self, task: &Task) -> bool {
        (task.status.has_failed() || task.status.err.starts_with(DEADLINE_EXCEEDED))
            && (task.spec_version == Some(self.service.spec_version)
                || task.service_spec.task == self.service.spec.task)
    }

    /// Returns the failed tasks in the slot's history.
    pub(super) fn failures(&self) -> impl Iterator<Item = &Task> {
        self.tasks_of_current_run().map(Arc::as_ref).filter(|task| self.is_failure(task))
    }

    /// Returns the slot's key if it has no live task, and one of its tasks has terminated or was
    /// told to stop. The successful tasks of a job do not count.
    ///
    /// This only selects candidates. `TaskInspector::last_of_ended` decides whether the slot will
    /// get a new task.
    fn key_if_ended(&self) -> Option<SlotKey> {
        let mut records = self.records.iter();
        let ended = records.find(|task| !task.is_runnable() && !self.is_completion(task))?;
        (!self.tasks_of_current_run().any(|task| task.is_runnable())).then(|| SlotKey::of(ended))
    }

    /// Returns what blocks a task. For a task that waits to restart, the last failure is more
    /// useful than its own status.
    pub(super) fn reason(&self, task: &Task) -> String {
        if let Some(why) = crate::task::stranded(self.state, task) {
            return why;
        }

        let is_waiting = task.status.err.is_empty() && task.status.state != TaskState::Running;
        let last_failure = self.failures().max_by_key(|task| (task.status.timestamp, task.id));
        if is_waiting && let Some(failed) = last_failure {
            let why = match failed.status.err.as_ref() {
                "" => failed.status.message.as_ref(),
                err => err,
            };
            return retry_after(why);
        }

        super::reason(task)
    }
}

/// Returns whether the last task of a slot completed as intended. That is never so with the restart
/// condition `any`, where a slot stays empty only because it has used up its restarts.
fn is_finished(task: &Task) -> bool {
    let restart = task.spec().restart.as_ref();
    let may_end = restart.is_some_and(|r| r.condition != RestartCondition::Any);
    may_end && task.status.has_finished()
}
