//! Computes the summary of a slot for the [index](crate::slot_index).

use std::sync::Arc;

use types::defaults::UPDATE_MONITOR;
use types::{Task, TaskState, Timestamp};

use crate::job_schedule::keeps_failing;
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
        let quiet = task.desired_state == service_view.goal()
            && !slot.is_past(task)
            && service_view.condition(task) == TaskCondition::Current;
        quiet.then(|| Self { held: true, busy: true, ..Self::default() })
    }

    /// Summarizes a slot. `before` is its previous summary.
    pub(crate) fn of(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        intent: SlotIntent,
        before: Option<&Self>,
    ) -> Self {
        let previous_update = before.and_then(|f| f.slot_update);
        let wanted = || slot.tasks().filter(|t| service_view.is_wanted(t));
        // An unwanted or completed slot stays busy until its tasks are asked to stop. That step may
        // be dropped while a step that fills another slot succeeds.
        let stops = || slot.tasks().any(|t| t.is_runnable());
        let Some(newest) = slot.newest().filter(|_| intent == SlotIntent::Keep) else {
            return Self {
                busy: stops(),
                slot_update: SlotUpdate::of_unwanted(service_view, slot, previous_update),
                ..Self::default()
            };
        };
        let live = wanted().next().is_some();
        let completed = is_completed(service_view, slot);
        let over = || !may_restart(slot.displaced(service_view).unwrap_or(newest), slot);
        let held = live || completed || (over() && !newest.status.is_stopped_with_service());
        let current = wanted().any(|t| service_view.condition(t) == TaskCondition::Current);
        // While an older task keeps running, ignore newer ones that were stopped or that belong to
        // an earlier update.
        let undone = |t: &Arc<Task>| {
            live && !service_view.is_wanted(t)
                && (service_view.predates_update(t) || was_stopped(t))
        };
        let latest = slot.tasks().rfind(|t| !undone(t)).unwrap_or(newest);
        let old = !current && service_view.is_due(latest, held && !live);
        let waits = held && old;
        let takes_part = old && takes_updates(service_view, slot.key);
        // The restart policy or a paused node may forbid another task.
        let is_over = !live && (held || !takes_updates(service_view, slot.key));
        let is_updatable = held && !(takes_part && is_moving(service_view, slot));
        Self {
            held,
            busy: live && (!completed || stops()),
            failing: live && !completed && keeps_failing(service_view, slot),
            outdated: (takes_part && is_updatable)
                .then(|| Outdated::of(service_view, slot, newest)),
            deferred: takes_part && !is_updatable,
            slot_update: (!waits)
                .then(|| SlotUpdate::of(service_view, slot, previous_update))
                .flatten()
                .map(|slot_update| if is_over { slot_update.over(newest) } else { slot_update }),
        }
    }
}

impl Outdated {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, newest: &Task) -> Self {
        let wanted: Vec<_> = slot.tasks().filter(|t| service_view.is_wanted(t)).collect();
        // An update empties and refills an `Unplaced` slot, so the restart policy must allow that.
        if !wanted.is_empty()
            && wanted.iter().all(|t| is_unschedulable(t))
            && may_restart(newest, slot)
        {
            Self::Unplaced
        } else if wanted.iter().any(|t| t.status.state == TaskState::Running) {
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
    let gone = |t: &&Arc<Task>| {
        t.desired_state >= TaskState::Shutdown && t.meta.updated_at < new.meta.created_at
    };
    new.status.state < TaskState::Assigned && old.iter().all(gone)
}

impl SlotUpdate {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, before: Option<Self>) -> Option<Self> {
        if service_view.service.spec.mode.is_job() {
            return None;
        }
        let tasks: Vec<_> = slot.tasks().collect();
        let old = tasks.iter().rposition(|t| service_view.is_outdated(t))?;
        let (old, new) = tasks.split_at(old + 1);
        let created = new.iter().copied().filter(|t| !service_view.stopped_before_update(t));
        let created: Vec<_> = created.collect();
        if fills_a_gap(old, &created) {
            return None;
        }
        let seen = |t: &Task| before.filter(|b| b.task == t.id);
        let first = created
            .iter()
            .find(|t| !was_stopped(t) || seen(t).is_some_and(|b| b.ran_at.is_some()))
            .or(created.last())?;
        let before = seen(first);
        let runs = first.status.state == TaskState::Running;
        let ran_at = before.and_then(|b| b.ran_at).or_else(|| runs.then(|| reached_at(first)));
        // A resumed update also counts its earlier tasks, if they exit after it resumed.
        let present = !service_view.predates_update(first) || is_resumed(service_view.service);
        let ended = ended_by_itself(first) && reached_at(first) >= service_view.update().0;
        let monitor = service_view.update_config().monitor.unwrap_or(UPDATE_MONITOR);
        let early = ran_at.is_none_or(|at| reached_at(first).since(at) <= monitor);
        let mut progress =
            Progress::of(service_view, old, &created, before.map(|b| b.progress), ran_at);
        if let (Progress::Done { at }, true) = (&mut progress, is_done(first)) {
            // The task completed, so there is nothing left to monitor. Move the time back so that
            // the next slot waits only for the update delay.
            let config = service_view.update_config();
            let spared = monitored(&config).saturating_sub(config.delay);
            *at = reached_at(first).minus(spared).min(*at);
        }
        Some(Self {
            task: first.id,
            present,
            ran_at,
            progress,
            failed: present && early && ended && !is_done(first),
        })
    }

    /// Returns the update state of an unwanted slot. It stays in flight until its new task is asked
    /// to stop, because that step may be dropped while a step that advances the update succeeds.
    fn of_unwanted(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        before: Option<Self>,
    ) -> Option<Self> {
        let live = slot.tasks().any(|t| service_view.is_wanted(t));
        let slot_update = live.then(|| Self::of(service_view, slot, before)).flatten();
        slot_update.filter(|t| matches!(t.progress, Progress::Waiting { .. }))
    }

    /// Marks a slot as done because it will run no further task, however its last one ended.
    fn over(self, last: &Task) -> Self {
        let at = match self.progress {
            Progress::Waiting { .. } => reached_at(last),
            Progress::Done { at } => at,
        };
        let progress = Progress::Done { at };
        Self { progress, ..self }
    }
}

impl Progress {
    /// Computes the progress from the update's tasks; `old` are the tasks before them. A task that
    /// was stopped before it ran does not count, so its replacement is still in flight.
    fn of(
        service_view: &ServiceView<'_>,
        old: &[&Arc<Task>],
        created: &[&Arc<Task>],
        before: Option<Self>,
        ran_at: Option<Timestamp>,
    ) -> Self {
        let known = match before {
            Some(Self::Done { at }) => Some(at),
            _ => None,
        };
        let arrived = |t: &&&Arc<Task>| t.status.state == TaskState::Running || ended_by_itself(t);
        let seen = created.iter().filter(arrived).map(|t| reached_at(t));
        if let Some(at) = seen.chain(ran_at).chain(known).min() {
            return Self::Done { at };
        }
        let mut trial = created.iter().rev().take_while(|t| !was_stopped(t)).peekable();
        let placed = |t: &&&Arc<Task>| t.status.state >= TaskState::Assigned;
        let newest = trial.peek().or(created.last().as_ref()).map(|t| t.meta.created_at);
        let trial: Vec<_> = trial.collect();
        let timeout = update::progress_timeout(service_view, trial.iter().any(placed), old);
        let since = trial.last().map(|t| t.meta.created_at).or(newest);
        // A repeated or resumed update gets the full timeout again.
        let began = service_view.update().0;
        let deadline = since.map_or(Timestamp::MAX, |at| at.max(began).plus(timeout));
        Self::Waiting { deadline }
    }
}
