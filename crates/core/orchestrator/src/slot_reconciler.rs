//! The slot reconciler, shared by all service modes.
//!
//! A slot is settled when it has one current task, one outdated task that waits for the update, or
//! a last task that ended and may not be restarted. Scaling and updates are decided for the whole
//! service, in `mode` and `update`.

use std::sync::Arc;
use std::time::Duration;

use store::Step;
use types::{Entropy, Task, TaskState, Timestamp};

use crate::job_deadline::Deadline;
use crate::job_schedule;
use crate::mode::Want;
use crate::policies::{PLACED_DEADLINE, monitored, schedule};
use crate::restart::{Candidate, delay, is_done, may_restart, start_at};
use crate::service_view::{ServiceView, TaskCondition};
use crate::slot::{Slot, age, ended_by_itself, reached_at, version_after};
use crate::slot_step::SlotStep;
use crate::standby;

/// How long the new task of a move may wait for a node. It was created because one had capacity.
const MOVE_UNPLACED_MAX: Duration = Duration::from_secs(60);

/// The longest that an old task runs alongside its successor. A monitor period of an hour is meant
/// for updates, and must not delay a drain.
const OVERLAP_MAX: Duration = Duration::from_secs(30);

/// The result of reconciling a slot.
#[derive(Debug)]
pub(crate) struct Settled {
    /// What to change; empty when there is nothing to do now.
    pub(crate) step: Step,
    /// When to reconcile the slot again if nothing changes.
    pub(crate) wake_at: Option<Timestamp>,
}

impl Settled {
    /// Whether there is nothing to do, now or later.
    pub(crate) fn is_settled(&self) -> bool {
        self.step.actions.is_empty() && self.wake_at.is_none()
    }
}

/// The tasks of a slot that are meant to run, by condition. Each list is oldest first.
#[derive(Debug, Default)]
pub(crate) struct Reading<'a> {
    pub(crate) gone: Vec<&'a Arc<Task>>,
    pub(crate) leaving: Vec<&'a Arc<Task>>,
    pub(crate) outdated: Vec<&'a Arc<Task>>,
    pub(crate) current: Vec<&'a Arc<Task>>,
}

impl<'a> Reading<'a> {
    pub(crate) fn of(service_view: &ServiceView<'_>, slot: &Slot<'a>) -> Self {
        let mut reading = Self::default();
        for task in slot.tasks().filter(|t| service_view.is_wanted(t)) {
            match service_view.standing(task) {
                TaskCondition::Ended | TaskCondition::Lost => reading.gone.push(task),
                TaskCondition::Leaving => reading.leaving.push(task),
                TaskCondition::Outdated => reading.outdated.push(task),
                TaskCondition::Current => reading.current.push(task),
            }
        }
        reading
    }
}

/// Plans the changes that a slot needs.
pub(crate) fn settle<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    want: Want,
    entropy: &mut dyn Entropy,
) -> Settled {
    let mut settler = Settler {
        service_view,
        slot,
        step: SlotStep::new(service_view, slot, entropy),
        wake_at: None,
    };
    settler.forget_past_runs();
    match want {
        Want::Keep => settler.keep(),
        Want::Stop => settler.stop(),
        Want::Forget => settler.step.give_up(),
    }
    Settled {
        step: settler.step.finish(),
        wake_at: settler.wake_at,
    }
}

struct Settler<'a, 'g> {
    service_view: &'g ServiceView<'a>,
    slot: &'g Slot<'a>,
    step: SlotStep<'a, 'g>,
    wake_at: Option<Timestamp>,
}

impl Settler<'_, '_> {
    fn forget_past_runs(&mut self) {
        let scheduled = schedule(self.service_view.service).is_some();
        for task in self.slot.records.iter().filter(|t| self.slot.is_past(t)) {
            let ended = task.status.state.is_terminal();
            match scheduled {
                // The runs of a schedule are kept as history.
                true if !ended || job_schedule::is_of_open_run(task) => self.leave(task),
                false if !ended => self.step.forget(task),
                _ => {}
            }
        }
    }

    fn leave(&mut self, task: &Task) {
        if self.service_view.is_wanted(task) {
            self.step.stop(task);
        }
    }

    fn stop(&mut self) {
        let done = |t: &Task| t.status.has_finished();
        let deadline = Deadline::passed(self.service_view, self.slot.key);
        let why = deadline.map(Deadline::reason).unwrap_or_default();
        for task in self.slot.tasks().filter(|t| self.service_view.is_wanted(t)) {
            if !(self.service_view.service.spec.mode.is_job() && done(task)) {
                self.step.stop_because(task, &why);
            }
        }
    }

    fn keep(&mut self) {
        let reading = Reading::of(self.service_view, self.slot);
        if is_completed(self.service_view, self.slot) {
            return self.stop();
        }
        if let Some(deadline) = Deadline::of(self.service_view, self.slot.key) {
            self.wake(deadline.at);
        }
        let current = self.moved(&reading.current);
        let current = current.or_else(|| self.single(&reading.current));
        let outdated = self.single(&reading.outdated);
        match (current, outdated) {
            (Some(current), Some(old)) if self.needs_another_node(current, old) => {
                self.stop_all(&reading.leaving);
                self.stop_all(&reading.gone);
                self.step.stop(current);
                self.step.create_standby_on(old, None);
            }
            (Some(current), outdated) => {
                let old = outdated.into_iter().chain(reading.leaving.iter().copied());
                self.take_over(current, old);
                self.stop_all(&reading.gone);
                self.start_when_due(current);
            }
            (None, Some(outdated)) if job_schedule::is_corrected(self.service_view, outdated) => {
                self.stop_all(&reading.leaving);
                self.stop_all(&reading.gone);
                self.follow(outdated, Some(self.present()));
            }
            (None, Some(outdated)) => {
                self.take_over(outdated, reading.leaving.iter().copied());
                if is_moving(self.service_view, self.slot) {
                    self.wake(moves_until(outdated));
                }
                self.retry_beside(outdated, &reading.gone);
                self.start_when_due(outdated);
            }
            (None, None) if !reading.leaving.is_empty() => {
                self.move_away(&reading.leaving, &reading.gone);
            }
            (None, None) => self.replace(&reading.gone),
        }
    }

    /// Whether a standby does not fit on the node of its predecessor.
    fn needs_another_node(&self, standby: &Task, old: &Task) -> bool {
        let predecessor = self.service_view.view.predecessor(standby);
        standby::is_misdirected(standby) && predecessor.is_some_and(|t| t.id == old.id)
    }

    /// Handles a start-first move, in which a slot has two current tasks, and returns the new one.
    /// Both run until the new one has passed monitoring. It is abandoned if it does not start in
    /// time.
    fn moved<'t>(&mut self, tasks: &[&'t Arc<Task>]) -> Option<&'t Arc<Task>> {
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
        let until = moves_until(new);
        if until <= self.service_view.now {
            return None;
        }
        self.wake(until);
        Some(new)
    }

    /// Keeps one of several equivalent tasks, a running one or else the oldest, and stops the rest.
    fn single<'t>(&mut self, tasks: &[&'t Arc<Task>]) -> Option<&'t Arc<Task>> {
        let running = |t: &&&Arc<Task>| t.status.state == TaskState::Running;
        let keeper = *tasks.iter().find(running).or(tasks.first())?;
        for task in tasks.iter().filter(|t| t.id != keeper.id) {
            self.step.stop_beside(task, keeper);
        }
        Some(keeper)
    }

    /// Stops the old tasks. With stop-first, that is immediate, or once a standby is prepared. With
    /// start-first, it waits until the new task runs; running old tasks also wait for its
    /// monitoring.
    fn take_over<'t>(&mut self, new: &Task, old: impl Iterator<Item = &'t Arc<Task>>) {
        if self.service_view.view.predecessor(new).is_some() {
            let is_awaited = standby::is_awaited(new, self.slot);
            for task in old {
                // A drain does not wait for a pull.
                if !is_awaited || self.service_view.is_leaving(task) {
                    self.step.stop_beside(task, new);
                }
            }
            return;
        }
        let proved_at = match self.service_view.starts_first() {
            true => proved_at(self.service_view, new),
            false => Some(Timestamp::ZERO),
        };
        let Some(proved_at) = proved_at else { return };
        for task in old {
            if task.status.state == TaskState::Running && proved_at > self.service_view.now {
                self.wake(proved_at);
            } else {
                self.step.stop_beside(task, new);
            }
        }
    }

    fn stop_all(&mut self, tasks: &[&Arc<Task>]) {
        tasks.iter().for_each(|t| self.step.stop(t));
    }

    fn start_when_due(&mut self, task: &Task) {
        if self.service_view.view.predecessor(task).is_some() {
            return;
        }
        if standby::is_misdirected(task) {
            return self.follow(task, version_after(self.service_view, task));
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
        let Some(task) = self.single(leaving) else {
            return;
        };
        if !may_restart(task, self.slot) {
            self.stop_all(gone);
            return self.step.stop(task);
        }
        let version = version_after(self.service_view, task);
        // No replacement of a pinned task can start first: it needs the node that is drained.
        let starts_first = self.service_view.starts_first() && !self.service_view.is_pinned(task);
        if !starts_first || task.status.state != TaskState::Running {
            self.stop_all(gone);
            return self.follow(task, version);
        }
        let present = || self.service_view.is_paused().then_some(self.present());
        let Some(version) = version.or_else(present) else {
            // The task keeps running until the update reaches its slot.
            return self.stop_all(gone);
        };
        // Attempts of a paused update have a different spec, and do not count here.
        let alike = |t: &Task| t.spec_version == Some(version);
        let tried = |t: &&Arc<Task>| {
            let later = t.id != task.id && t.meta.created_at >= task.meta.created_at;
            later && alike(t) && ended_by_itself(t)
        };
        match self.slot.tasks().rfind(tried) {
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

    /// Returns when the next attempt may start alongside a running task, after `last` has ended.
    fn retry_at(&self, last: &Task, version: u64) -> Timestamp {
        let service = self.service_view.service;
        let revision = self.service_view.view.revision(service.id, version);
        let next = Candidate {
            id: None,
            node: None,
            created_at: self.service_view.now,
            spec: revision.map_or(&service.spec, |r| &r.spec),
        };
        reached_at(last).plus(delay(self.service_view, &next, self.slot))
    }

    /// Replaces the last task of a slot in which nothing runs, if its restart policy allows.
    fn replace(&mut self, gone: &[&Arc<Task>]) {
        let Some((last, earlier)) = gone.split_last() else {
            return;
        };
        self.stop_all(earlier);
        if !may_restart(last, self.slot) {
            return self.step.stop(last);
        }
        // A task that ends while it is still held back must not shorten the delay.
        let held = last.desired_state < self.service_view.goal()
            && self.service_view.standing(last) == TaskCondition::Ended;
        let pause = delay(self.service_view, &Candidate::task(last), self.slot);
        let due = last.meta.created_at.plus(pause);
        if held && due > self.service_view.now {
            return self.wake(due);
        }
        self.follow(last, version_after(self.service_view, last));
    }

    /// Stops a task and creates its successor. Without a version, the slot is left empty, and is
    /// later filled from the current spec.
    fn follow(&mut self, task: &Task, version: Option<u64>) {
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
        let replaces = age(last) > age(outdated) && !self.service_view.is_outdated(last);
        if replaces && is_done(last) && outdated.status.state == TaskState::Running {
            self.step.stop(outdated);
        }
        // A paused update makes no more standbys, so that an old task that exits returns as it was.
        let stands_by =
            || !self.service_view.is_paused() && standby::is_needed(self.service_view, outdated);
        if !replaces || !(starts_first || stands_by()) || !may_restart(last, self.slot) {
            return self.step.stop(last);
        }
        let version = self.present();
        let due = self.retry_at(last, version);
        if due > self.service_view.now {
            return self.wake(due);
        }
        self.step.stop(last);
        match starts_first {
            true => self.step.create_beside(outdated, version),
            false => self.step.create_standby(outdated),
        }
    }

    fn present(&self) -> u64 {
        self.service_view.service.spec_version
    }

    fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at)));
    }
}

/// Returns when a running task has run long enough to replace its predecessor.
fn proved_at(service_view: &ServiceView<'_>, task: &Task) -> Option<Timestamp> {
    let overlap = monitored(&service_view.update_config()).min(OVERLAP_MAX);
    (task.status.state == TaskState::Running).then(|| reached_at(task).plus(overlap))
}

/// Returns the time by which the new task of a move must be running.
fn moves_until(new: &Task) -> Timestamp {
    let patience = if new.status.state >= TaskState::Assigned {
        PLACED_DEADLINE
    } else {
        MOVE_UNPLACED_MAX
    };
    new.meta.created_at.plus(patience)
}

/// Whether an outdated task is moving to another node with start-first. An update must wait,
/// because it would stop the new task, which would then be recreated.
pub(crate) fn is_moving(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    let runs = |t: &Task| t.status.state == TaskState::Running;
    let wanted = || slot.tasks().filter(|t| service_view.is_wanted(t));
    wanted().next_back().is_some_and(|like| {
        proved_at(service_view, like).is_none_or(|at| at > service_view.now)
            && service_view.standing(like) == TaskCondition::Outdated
            && moves_until(like) > service_view.now
            && wanted().any(|t| runs(t) && service_view.standing(t) == TaskCondition::Leaving)
    })
}

/// Whether a job's slot has completed.
pub(crate) fn is_completed(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    let done = |t: &Arc<Task>| t.status.has_finished();
    service_view.service.spec.mode.is_job() && slot.tasks().any(done)
}
