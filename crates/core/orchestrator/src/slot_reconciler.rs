//! The slot reconciler, shared by all service modes.
//!
//! A slot is settled when it has one current task, one outdated task that waits for the update, or
//! a last task that ended and may not be restarted. Scaling and updates are decided for the whole
//! service, in `mode` and `update`.
//!
//! In a slot that is kept, the wanted tasks are grouped by [`TaskCondition`]. The best one decides
//! what happens:
//!
//! | Best task | Action |
//! |---|---|
//! | Current | It takes over from the others, and starts when it is due. |
//! | Outdated | It keeps running, and a failed replacement is retried beside it. |
//! | Leaving | It is replaced on another node. |
//! | Ended or lost | It is replaced if the restart policy allows. |
//!
//! Two cases come first: an unhealthy replica beside another task, in `unhealthy_replica`, and a
//! replica whose node is down or has just returned, in `absent_replica`. See "Replacing a task"
//! in `design/orchestration.md`.

mod absent_replica;
mod unhealthy_replica;

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Step;
use types::service::UpdateState;
use types::task::SERVICE_STOPPED;
use types::{Entropy, Task, TaskState, Timestamp};

use crate::job_deadline::Deadline;
use crate::job_schedule;
use crate::mode::{SlotIntent, takes_updates};
use crate::policies::{PLACED_DEADLINE, monitored, schedule};
use crate::restart::{Candidate, delay, is_done, may_restart, retry_at, start_at};
use crate::service_view::{ServiceView, TaskCondition};
use crate::slot::{Slot, age, ended_by_itself, reached_at, version_after};
use crate::slot_step::SlotStep;
use crate::standby;

/// How long the replacement of a moving task may wait for a node. The wait is short because a
/// rebalance starts a move only if a node has capacity.
const MOVE_UNPLACED_MAX: Duration = Duration::from_secs(60);

/// The longest time that an old task runs alongside its running successor. The overlap normally
/// lasts for the monitor period, but a long monitor period must not delay a node drain.
const OVERLAP_MAX: Duration = Duration::from_secs(30);

/// The result of reconciling a slot.
#[derive(Debug)]
pub(crate) struct SlotPlan {
    /// What to change; empty when there is nothing to do now.
    pub(crate) step: Step,
    /// When to reconcile the slot again if nothing changes.
    pub(crate) wake_at: Option<Timestamp>,
}

impl SlotPlan {
    /// Whether there is nothing to do, now or later.
    pub(crate) fn is_settled(&self) -> bool {
        self.step.actions.is_empty() && self.wake_at.is_none()
    }
}

/// The tasks of a slot that are meant to run, by condition. Each list is oldest first.
#[derive(Debug, Default)]
pub(crate) struct TasksByCondition<'a> {
    /// The tasks that have ended or lost their node.
    pub(crate) gone: Vec<&'a Arc<Task>>,
    pub(crate) absent: Vec<&'a Arc<Task>>,
    pub(crate) leaving: Vec<&'a Arc<Task>>,
    pub(crate) outdated: Vec<&'a Arc<Task>>,
    pub(crate) current: Vec<&'a Arc<Task>>,
}

impl<'a> TasksByCondition<'a> {
    pub(crate) fn of(service_view: &ServiceView<'_>, slot: &Slot<'a>) -> Self {
        let mut by_condition = Self::default();
        for task in slot.tasks().filter(|task| service_view.is_wanted(task)) {
            match service_view.condition(task) {
                TaskCondition::Ended | TaskCondition::Lost => by_condition.gone.push(task),
                TaskCondition::Absent => by_condition.absent.push(task),
                TaskCondition::Leaving => by_condition.leaving.push(task),
                TaskCondition::Outdated => by_condition.outdated.push(task),
                TaskCondition::Current => by_condition.current.push(task),
            }
        }
        by_condition
    }
}

/// Plans the changes that a slot needs.
pub(crate) fn reconcile_slot<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    intent: SlotIntent,
    entropy: &mut dyn Entropy,
) -> SlotPlan {
    let mut reconciler = SlotReconciler {
        service_view,
        slot,
        step: SlotStep::new(service_view, slot, entropy),
        wake_at: None,
    };

    reconciler.stop_past_runs();
    match intent {
        SlotIntent::Keep => reconciler.keep_slot(),
        SlotIntent::Await => reconciler.await_node(),
        SlotIntent::Stop => reconciler.stop_slot(),
        SlotIntent::Remove => reconciler.step.remove_slot(),
    }
    SlotPlan { step: reconciler.step.finish(), wake_at: reconciler.wake_at }
}

struct SlotReconciler<'a, 'g> {
    service_view: &'g ServiceView<'a>,
    slot: &'g Slot<'a>,
    step: SlotStep<'a, 'g>,
    wake_at: Option<Timestamp>,
}

impl<'a> SlotReconciler<'a, '_> {
    fn stop_past_runs(&mut self) {
        let is_scheduled = schedule(self.service_view.service).is_some();
        for task in self.slot.records.iter().filter(|task| self.slot.is_past(task)) {
            let has_ended = task.status.state.is_terminal();
            if is_scheduled {
                // The runs of a schedule are kept as history.
                if !has_ended || job_schedule::is_of_open_run(task) {
                    self.stop_if_wanted(task);
                }
            } else if !has_ended {
                self.step.remove(task);
            }
        }
    }

    fn stop_if_wanted(&mut self, task: &Task) {
        if self.service_view.is_wanted(task) {
            self.step.stop(task);
        }
    }

    /// Stops the wanted tasks, except those that have completed a job.
    fn stop_slot(&mut self) {
        let reason = if let Some(deadline) = Deadline::passed(self.service_view, self.slot.key) {
            deadline.reason()
        } else if self.service_view.is_stopped() {
            SERVICE_STOPPED.to_owned()
        } else {
            String::new()
        };

        let is_job = self.service_view.service.spec.mode.is_job();
        for task in self.slot.tasks().filter(|task| self.service_view.is_wanted(task)) {
            let has_completed = is_job && task.status.has_finished();
            if has_completed {
                continue;
            }

            if reason.is_empty() && self.service_view.may_run_unobserved(task) {
                self.step.stop(task);
            } else {
                self.step.stop_because(task, &reason);
            }
        }
    }

    /// Keeps the tasks of a global service or job on a node that is down. An update that has
    /// completed without the node stops its old task, which would otherwise serve again.
    fn await_node(&mut self) {
        let service_view = self.service_view;
        if is_completed(service_view, self.slot) {
            return self.stop_slot();
        }
        self.wake_at_deadlines();

        let by_condition = TasksByCondition::of(service_view, self.slot);
        self.stop_all(&by_condition.gone);

        let is_updated = matches!(
            service_view.update_state(),
            UpdateState::Completed | UpdateState::RollbackCompleted
        );
        if is_updated && takes_updates(service_view, self.slot.key) {
            self.stop_all(&by_condition.outdated);
        }
    }

    /// Sets the timer for the deadline of a job's run, and for the end of a wait for a node.
    fn wake_at_deadlines(&mut self) {
        let service_view = self.service_view;
        if let Some(deadline) = Deadline::of(service_view, self.slot.key) {
            self.wake(deadline.at);
        }

        let wanted = self.slot.tasks().filter(|task| service_view.is_wanted(task));
        let losses = wanted.filter_map(|task| service_view.lost_at(task));
        if let Some(at) = losses.filter(|at| *at > service_view.now).min() {
            self.wake(at);
        }
    }

    fn keep_slot(&mut self) {
        let mut by_condition = TasksByCondition::of(self.service_view, self.slot);
        if is_completed(self.service_view, self.slot) {
            return self.stop_slot();
        }
        self.wake_at_deadlines();
        if self.reconcile_unhealthy_replica(&by_condition)
            || self.reconcile_absent_replica(&mut by_condition)
        {
            return;
        }

        let current = self
            .reconcile_move(&by_condition.current)
            .or_else(|| self.keep_one(&by_condition.current));
        let outdated = self.keep_one(&by_condition.outdated);

        match (current, outdated) {
            (Some(current), Some(old)) if self.needs_another_node(current, old) => {
                self.stop_all(&by_condition.leaving);
                self.stop_all(&by_condition.gone);
                self.step.stop(current);
                self.step.create_standby_on(old, None);
            }
            (Some(current), outdated) => {
                let old = outdated.into_iter().chain(by_condition.leaving.iter().copied());
                self.take_over(current, old);
                self.stop_all(&by_condition.gone);
                self.start_when_due(current);
            }
            (None, Some(outdated)) if job_schedule::is_corrected(self.service_view, outdated) => {
                self.stop_all(&by_condition.leaving);
                self.stop_all(&by_condition.gone);
                self.stop_and_replace(outdated, Some(self.current_version()));
            }
            (None, Some(outdated)) => {
                self.take_over(outdated, by_condition.leaving.iter().copied());
                if is_moving(self.service_view, self.slot) {
                    self.wake(move_deadline(outdated));
                }
                self.retry_beside(outdated, &by_condition.gone);
                self.start_when_due(outdated);
            }
            (None, None) if !by_condition.leaving.is_empty() => {
                self.move_away(&by_condition.leaving, &by_condition.gone);
            }
            (None, None) => self.restart_last(&by_condition.gone),
        }
    }

    /// Whether a standby does not fit on the node of its predecessor.
    fn needs_another_node(&self, standby: &Task, old: &Task) -> bool {
        let predecessor = self.service_view.view.predecessor(standby);
        standby::misfits_preassigned_node(standby)
            && predecessor.is_some_and(|task| task.id == old.id)
    }

    /// Handles a start-first move, in which a slot has two current tasks, and returns the new one.
    /// Both run until the new one has passed monitoring. It is abandoned if it does not start in
    /// time.
    fn reconcile_move<'t>(&mut self, tasks: &[&'t Arc<Task>]) -> Option<&'t Arc<Task>> {
        let [old, new] = tasks else {
            return None;
        };
        if !self.service_view.starts_first() || old.status.state != TaskState::Running {
            return None;
        }

        if new.status.state == TaskState::Running {
            self.take_over(new, [*old].into_iter());
            return Some(new);
        }

        let deadline = move_deadline(new);
        if deadline <= self.service_view.now {
            return None;
        }
        self.wake(deadline);
        Some(new)
    }

    /// Keeps one of several equivalent tasks, a running one or else the oldest, and stops the rest.
    fn keep_one<'t>(&mut self, tasks: &[&'t Arc<Task>]) -> Option<&'t Arc<Task>> {
        let running = tasks.iter().find(|task| task.status.state == TaskState::Running);
        let keeper = *running.or(tasks.first())?;
        for task in tasks.iter().filter(|task| task.id != keeper.id) {
            self.step.stop_beside(task, keeper);
        }
        Some(keeper)
    }

    /// Stops the `old` tasks once `new` can take over. With stop-first, that is immediately, or
    /// when a standby is prepared. With start-first, `new` must be running, and an old task that is
    /// running also continues while `new` is monitored.
    fn take_over<'t>(&mut self, new: &Task, old: impl Iterator<Item = &'t Arc<Task>>) {
        let is_standby = self.service_view.view.predecessor(new).is_some();
        if is_standby {
            let is_awaited = standby::is_awaited(self.service_view.view, new, self.slot);
            for task in old {
                // On a draining node, stop the old task even if the standby is still pulling.
                if !is_awaited || self.service_view.is_leaving(task) {
                    self.step.stop_beside(task, new);
                }
            }
            return;
        }

        for task in old {
            // A task whose address the new one has taken cannot serve beside it.
            if !self.service_view.waits_for_replacement(task) || task.shares_address_with(new) {
                self.step.stop_beside(task, new);
                continue;
            }

            let Some(monitored_until) = monitored_until(self.service_view, new) else {
                continue;
            };
            if task.status.state == TaskState::Running && monitored_until > self.service_view.now {
                self.wake(monitored_until);
            } else {
                self.step.stop_beside(task, new);
            }
        }
    }

    fn stop_all(&mut self, tasks: &[&Arc<Task>]) {
        for task in tasks {
            self.step.stop(task);
        }
    }

    /// Starts a task that is held at `Ready`, or sets the timer for its start.
    fn start_when_due(&mut self, task: &Task) {
        // A standby waits until its predecessor is asked to stop.
        if self.service_view.view.predecessor(task).is_some() {
            return;
        }
        if standby::misfits_preassigned_node(task) {
            return self.stop_and_replace(task, version_after(self.service_view, task));
        }

        if task.desired_state >= self.service_view.goal() {
            return;
        }
        match start_at(self.service_view, self.slot, &Candidate::task(task)) {
            Some(due) if due <= self.service_view.now => self.step.start(task),
            Some(due) => self.wake(due),
            None => {}
        }
    }

    /// Replaces the tasks of a node that is being drained.
    fn move_away(&mut self, leaving: &[&Arc<Task>], gone: &[&Arc<Task>]) {
        let Some(task) = self.keep_one(leaving) else {
            return;
        };
        if !may_restart(task, self.slot) {
            self.stop_all(gone);
            return self.step.stop(task);
        }

        let version = version_after(self.service_view, task);
        // No replacement of a pinned task can start first: it needs the node that is drained.
        let starts_first =
            self.service_view.waits_for_replacement(task) && !self.service_view.is_pinned(task);
        if !starts_first || task.status.state != TaskState::Running {
            self.stop_all(gone);
            return self.stop_and_replace(task, version);
        }

        let current_if_paused = || self.service_view.is_paused().then_some(self.current_version());
        let Some(version) = version.or_else(current_if_paused) else {
            // The task keeps running until the update reaches its slot.
            return self.stop_all(gone);
        };

        match self.last_attempt_beside(task, version) {
            Some(last) if !may_restart(last, self.slot) => self.stop_all(gone),
            Some(last) if self.retry_at(last, version) > self.service_view.now => {
                self.wake(self.retry_at(last, version));
            }
            _ => {
                self.stop_all(gone);
                self.step.create_beside(task, version);
            }
        }
    }

    /// Returns the latest replacement of a running task that has ended by itself. Attempts of a
    /// paused update have a different spec, and do not count here.
    fn last_attempt_beside(&self, task: &Task, version: u64) -> Option<&'a Arc<Task>> {
        self.slot.tasks().rfind(|attempt| {
            let is_later = attempt.id != task.id && attempt.meta.created_at >= task.meta.created_at;
            is_later && attempt.spec_version == Some(version) && ended_by_itself(attempt)
        })
    }

    /// Returns when the next attempt may start alongside a running task, after `last` has ended.
    fn retry_at(&self, last: &Task, version: u64) -> Timestamp {
        retry_at(self.service_view, self.slot, last, version)
    }

    /// Replaces the last task of a slot in which nothing runs, if its restart policy allows.
    fn restart_last(&mut self, gone: &[&Arc<Task>]) {
        let Some((last, earlier)) = gone.split_last() else {
            return;
        };
        self.stop_all(earlier);
        if !may_restart(last, self.slot) || self.service_view.may_run_unobserved(last) {
            return self.step.stop(last);
        }

        // A task that ends while it is still held back must not shorten the delay.
        let ended_while_held = last.desired_state < self.service_view.goal()
            && self.service_view.condition(last) == TaskCondition::Ended;
        let restart_delay = delay(self.service_view, &Candidate::task(last), self.slot);
        let due = last.meta.created_at.plus(restart_delay);
        if ended_while_held && due > self.service_view.now {
            return self.wake(due);
        }

        self.stop_and_replace(last, version_after(self.service_view, last));
    }

    /// Stops a task and creates its successor. Without a version, the slot is left empty, and is
    /// later filled from the current spec.
    fn stop_and_replace(&mut self, task: &Task, version: Option<u64>) {
        self.step.stop(task);
        if let Some(version) = version {
            self.step.create(version);
        }
    }

    /// Retries a start-first replacement or standby that ended, after the restart delay, while the
    /// outdated task keeps running. The slot waits for the update instead if the update order has
    /// changed, or if the ended task is the older one, which a rollback made current.
    fn retry_beside(&mut self, outdated: &Task, gone: &[&Arc<Task>]) {
        let Some((last, earlier)) = gone.split_last() else {
            return;
        };
        self.stop_all(earlier);

        let starts_first = self.service_view.starts_first();
        let was_replacement = age(last) > age(outdated) && !self.service_view.is_outdated(last);
        if was_replacement && is_done(last) && outdated.status.state == TaskState::Running {
            self.step.stop(outdated);
        }

        // A paused update creates no more standbys. If the old task exits, it is then restarted
        // with its old spec instead of being replaced by a standby.
        let needs_standby =
            || !self.service_view.is_paused() && standby::is_needed(self.service_view, outdated);
        let may_retry =
            was_replacement && (starts_first || needs_standby()) && may_restart(last, self.slot);
        if !may_retry {
            return self.step.stop(last);
        }

        let version = self.current_version();
        let due = self.retry_at(last, version);
        if due > self.service_view.now {
            return self.wake(due);
        }

        self.step.stop(last);
        if starts_first {
            self.step.create_beside(outdated, version)
        } else {
            self.step.create_standby(outdated)
        }
    }

    fn current_version(&self) -> u64 {
        self.service_view.service.spec_version
    }

    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earliest| earliest.min(at)));
    }
}

/// Returns when a running task has run long enough to replace its predecessor.
fn monitored_until(service_view: &ServiceView<'_>, task: &Task) -> Option<Timestamp> {
    let overlap = monitored(&service_view.update_config()).min(OVERLAP_MAX);
    (task.status.state == TaskState::Running).then(|| reached_at(task).plus(overlap))
}

/// Returns the time by which the new task of a move must be running.
fn move_deadline(new: &Task) -> Timestamp {
    let timeout =
        if new.status.state >= TaskState::Assigned { PLACED_DEADLINE } else { MOVE_UNPLACED_MAX };
    new.meta.created_at.plus(timeout)
}

/// Whether an outdated task is moving to another node with start-first. An update must wait for the
/// move. Otherwise it would stop the replacement, and the move would create another one.
pub(crate) fn is_moving(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    let wanted = || slot.tasks().filter(|task| service_view.is_wanted(task));
    let Some(replacement) = wanted().next_back() else {
        return false;
    };

    let is_starting = monitored_until(service_view, replacement)
        .is_none_or(|until| until > service_view.now)
        && service_view.condition(replacement) == TaskCondition::Outdated
        && move_deadline(replacement) > service_view.now;
    let runs_on_drained_node = |task: &Arc<Task>| {
        task.status.state == TaskState::Running
            && service_view.condition(task) == TaskCondition::Leaving
    };
    is_starting && wanted().any(runs_on_drained_node)
}

/// Whether a job's slot has completed.
pub(crate) fn is_completed(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    service_view.service.spec.mode.is_job() && slot.tasks().any(|task| task.status.has_finished())
}
