//! Computes the summary of a slot for the [index](crate::slot_index).
//!
//! A summary answers three questions: whether the slot counts as a replica, whether it waits for an
//! update, and how the update's new task is doing. For the last one, the slot's records are split
//! after the newest outdated task, into the `old` tasks and those that the update `created`. See
//! "Updates" in `design/orchestration.md`.

use std::sync::Arc;

use types::defaults::UPDATE_MONITOR;
use types::{Task, TaskState, Timestamp};

use crate::job_schedule::keeps_failing;
use crate::member_turns::unhealthy_deadline;
use crate::mode::{SlotIntent, takes_updates};
use crate::policies::{monitored, was_stopped};
use crate::restart::{is_done, may_restart};
use crate::service_view::{ServiceView, TaskCondition};
use crate::slot::{Slot, ended_by_itself, is_unschedulable, reached_at};
use crate::slot_index::{Outdated, Progress, SlotSummary, SlotUpdate};
use crate::slot_reconciler::{is_completed, is_moving};
use crate::spec_change::is_resumed;
use crate::update;

impl SlotSummary {
    /// The fast path for the common slot whose only record is a current task. Returns `None` if
    /// [`Self::of`] is needed.
    pub(crate) fn of_steady(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> Option<Self> {
        let [task] = slot.records[..] else {
            return None;
        };
        let is_steady = task.desired_state == service_view.goal()
            && !slot.is_past(task)
            && !service_view.is_lost(task)
            && service_view.condition(task) == TaskCondition::Current;
        is_steady.then(|| Self { held: true, busy: true, ..Self::default() })
    }

    /// Summarizes a slot. `previous` is its previous summary.
    pub(crate) fn of(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        intent: SlotIntent,
        previous: Option<&Self>,
    ) -> Self {
        let previous_update = previous.and_then(|summary| summary.slot_update);
        match slot.newest() {
            Some(newest) if intent == SlotIntent::Keep => {
                Self::of_kept(service_view, slot, newest, previous_update)
            }
            // An update does not wait for a node that is down.
            _ if intent == SlotIntent::Await => {
                Self { busy: has_runnable_task(slot), ..Self::default() }
            }
            _ => Self {
                busy: has_runnable_task(slot),
                slot_update: SlotUpdate::of_unwanted(service_view, slot, previous_update),
                ..Self::default()
            },
        }
    }

    /// Summarizes a slot that has records and is meant to have a task.
    fn of_kept(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        newest: &Arc<Task>,
        previous_update: Option<SlotUpdate>,
    ) -> Self {
        let wanted = || slot.tasks().filter(|task| service_view.is_wanted(task));
        let has_wanted = wanted().next().is_some();
        let completed = is_completed(service_view, slot);
        let held = has_wanted || completed || has_ended_for_good(service_view, slot, newest);

        // While an older task keeps running, ignore newer ones that were stopped or that belong to
        // an earlier update.
        let is_abandoned = |task: &Task| {
            has_wanted
                && !service_view.is_wanted(task)
                && (service_view.predates_update(task) || was_stopped(task))
        };
        let latest = slot.tasks().rfind(|task| !is_abandoned(task)).unwrap_or(newest);
        let has_current =
            wanted().any(|task| service_view.condition(task) == TaskCondition::Current);
        let needs_update = !has_current && service_view.needs_update(latest, held && !has_wanted);

        let mut summary = Self {
            held,
            busy: has_wanted && (!completed || has_runnable_task(slot)),
            failing: has_wanted && !completed && keeps_failing(service_view, slot),
            ..Self::default()
        };

        // The update waits until an empty slot is refilled, or a move has finished.
        if needs_update && takes_updates(service_view, slot.key) {
            if held && !is_moving(service_view, slot) {
                summary.outdated = Some(Outdated::of(service_view, slot, newest));
            } else {
                summary.deferred = true;
            }
        }

        let awaits_update = held && needs_update;
        if !awaits_update && let Some(update) = SlotUpdate::of(service_view, slot, previous_update)
        {
            // The restart policy or a paused node may forbid another task.
            let gets_no_task = !has_wanted && (held || !takes_updates(service_view, slot.key));
            summary.slot_update =
                Some(if gets_no_task { update.into_done(newest) } else { update });
        }

        summary
    }
}

/// Whether an unwanted or completed slot is still busy. It is until its tasks are asked to stop,
/// because that step may be dropped while a step that fills another slot succeeds.
fn has_runnable_task(slot: &Slot<'_>) -> bool {
    slot.tasks().any(|task| task.is_runnable())
}

/// Whether a slot without a wanted task stays empty because of its restart policy.
fn has_ended_for_good(service_view: &ServiceView<'_>, slot: &Slot<'_>, newest: &Arc<Task>) -> bool {
    let last = slot.displaced(service_view).unwrap_or(newest);
    !may_restart(last, slot)
        && !last.status.is_stopped_with_service()
        && !newest.status.is_stopped_with_service()
}

impl Outdated {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, newest: &Task) -> Self {
        let counts = |task: &&Arc<Task>| {
            service_view.is_wanted(task) && service_view.condition(task) != TaskCondition::Absent
        };
        let wanted: Vec<_> = slot.tasks().filter(counts).collect();
        let works = |task: &&Arc<Task>| {
            task.status.state == TaskState::Running && !task.is_unhealthy_replica()
        };

        // An update empties and refills an `Unplaced` slot, so the restart policy must allow that.
        if !wanted.is_empty()
            && wanted.iter().all(|task| is_unschedulable(task))
            && may_restart(newest, slot)
        {
            Self::Unplaced
        } else if wanted.iter().any(works) {
            Self::Running
        } else {
            Self::Idle
        }
    }
}

/// Whether a slot's only new task is unassigned and replaced nothing: all older tasks were stopped
/// in earlier transactions. Transaction times are unique, so comparing them is exact.
fn fills_a_gap(old: &[&Arc<Task>], created: &[&Arc<Task>]) -> bool {
    let [new] = created else { return false };
    let was_stopped_earlier = |task: &&Arc<Task>| {
        task.desired_state >= TaskState::Shutdown && task.meta.updated_at < new.meta.created_at
    };
    new.status.state < TaskState::Assigned && old.iter().all(was_stopped_earlier)
}

impl SlotUpdate {
    /// Returns what the latest update did to a slot, or `None` if it replaced nothing there.
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, previous: Option<Self>) -> Option<Self> {
        if service_view.service.spec.mode.is_job() {
            return None;
        }

        let tasks: Vec<_> = slot.tasks().collect();
        let last_outdated = tasks.iter().rposition(|task| service_view.is_outdated(task))?;
        let (old, newer) = tasks.split_at(last_outdated + 1);
        let created: Vec<_> = newer
            .iter()
            .copied()
            .filter(|task| !service_view.stopped_before_update(task))
            .collect();
        if fills_a_gap(old, &created) {
            return None;
        }

        // The first task that got to run decides whether the update fails. The record of a stopped
        // task does not show that it ran, but the previous summary does.
        let previous_of = |task: &Task| previous.filter(|update| update.task == task.id);
        let known_start = |task: &Task| previous_of(task)?.ran_at;
        let is_passed_over = |task: &Task| {
            let is_running = task.status.state == TaskState::Running;
            was_stopped(task) || (task.status.is_unconfirmed() && !is_running)
        };
        let first = created
            .iter()
            .find(|task| !is_passed_over(task) || known_start(task).is_some())
            .or(created.last())?;
        let is_running = first.status.state == TaskState::Running;
        let ran_at = known_start(first).or_else(|| is_running.then(|| reached_at(first)));

        // A resumed update also counts its earlier tasks, if they exit after it resumed.
        let is_current = !service_view.predates_update(first) || is_resumed(service_view.service);
        let update_start = service_view.latest_update().started_at();
        let has_exited = (ended_by_itself(first) || first.is_unhealthy_replica())
            && reached_at(first) >= update_start;
        let monitor = service_view.update_config().monitor.unwrap_or(UPDATE_MONITOR);
        let is_early = ran_at.is_none_or(|start| reached_at(first).since(start) <= monitor);

        // The record of an unhealthy task loses that time when the task recovers or is stopped.
        let has_failed_before = previous_of(first).is_some_and(|update| update.failed)
            && ran_at.is_some_and(|start| start >= update_start);
        let failed =
            is_current && (has_failed_before || (is_early && has_exited && !is_done(first)));

        let previous_progress = previous_of(first).map(|update| update.progress);
        let mut progress = Progress::of(service_view, old, &created, previous_progress, ran_at);
        if let Progress::Done { at } = &mut progress
            && is_done(first)
        {
            // The task completed, so there is nothing left to monitor. Move the time back so that
            // the next slot waits only for the update delay.
            let config = service_view.update_config();
            let skipped_wait = monitored(&config).saturating_sub(config.delay);
            *at = reached_at(first).minus(skipped_wait).min(*at);
        }

        Some(Self { task: first.id, is_current, ran_at, progress, failed })
    }

    /// Returns the update state of an unwanted slot. It stays in flight until its new task is asked
    /// to stop, because that step may be dropped while a step that advances the update succeeds.
    fn of_unwanted(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        previous: Option<Self>,
    ) -> Option<Self> {
        if !slot.tasks().any(|task| service_view.is_wanted(task)) {
            return None;
        }
        Self::of(service_view, slot, previous)
            .filter(|update| matches!(update.progress, Progress::Waiting { .. }))
    }

    /// Marks a slot as done because it will run no further task, however its last one ended.
    fn into_done(self, last: &Task) -> Self {
        let at = match self.progress {
            Progress::Waiting { .. } => reached_at(last),
            Progress::Done { at } => at,
        };
        Self { progress: Progress::Done { at }, ..self }
    }
}

impl Progress {
    /// Computes the progress from the update's tasks; `old` are the tasks before them. A task that
    /// was stopped before it ran does not count, so its replacement is still in flight.
    fn of(
        service_view: &ServiceView<'_>,
        old: &[&Arc<Task>],
        created: &[&Arc<Task>],
        previous: Option<Self>,
        ran_at: Option<Timestamp>,
    ) -> Self {
        let previously_done_at = match previous {
            Some(Self::Done { at }) => Some(at),
            _ => None,
        };
        let ran_or_ended_at = created
            .iter()
            .filter(|task| task.status.state == TaskState::Running || ended_by_itself(task))
            .map(|task| reached_at(task));
        if let Some(at) = ran_or_ended_at.chain(ran_at).chain(previously_done_at).min() {
            return Self::Done { at };
        }

        // The current attempt consists of the tasks after the last one that was stopped.
        let attempt = match created.iter().rposition(|task| was_stopped(task)) {
            Some(last_stopped) => &created[last_stopped + 1..],
            None => created,
        };
        let Some(first) = attempt.first().or(created.last()) else {
            return Self::Waiting { deadline: Timestamp::MAX };
        };
        let is_placed = attempt.iter().any(|task| task.status.state >= TaskState::Assigned);
        let timeout = update::progress_timeout(service_view, is_placed, old);

        // A repeated or resumed update gets the full timeout again.
        let update_start = service_view.latest_update().started_at();
        let deadline = first.meta.created_at.max(update_start).plus(timeout);
        let unhealthy = attempt.last().and_then(|task| unhealthy_deadline(service_view, task));
        Self::Waiting { deadline: deadline.min(unhealthy.unwrap_or(deadline)) }
    }
}
