//! Reads the tasks of a slot into its summary for the [index](crate::slot_index).

use std::sync::Arc;

use types::defaults::UPDATE_MONITOR;
use types::{Task, TaskState, Timestamp};

use crate::mode::{Want, takes_updates};
use crate::restart::{is_done, may_restart};
use crate::schedule::keeps_failing;
use crate::service_view::{ServiceView, TaskCondition};
use crate::settle::{is_completed, is_moving};
use crate::slot::{Slot, ended_by_itself, fits_nowhere, reached_at};
use crate::slot_index::{Outdated, Progress, SlotSummary, Touch};
use crate::spec_change::is_resumed;
use crate::terms::{monitored, was_stopped};
use crate::update;

impl SlotSummary {
    /// Reads a slot that is kept and needs nothing, as nearly all slots do: its one record is a
    /// task as it should be, on its way or there. `None` says that [`Self::of`] must look closer.
    pub(crate) fn of_quiet(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> Option<Self> {
        let [task] = slot.records[..] else {
            return None;
        };
        let quiet = task.desired_state == service_view.goal()
            && !slot.is_past(task)
            && service_view.standing(task) == TaskCondition::Current;
        quiet.then(|| Self {
            held: true,
            busy: true,
            ..Self::default()
        })
    }

    /// Reads a slot. `before` is what was known of it.
    pub(crate) fn of(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        want: Want,
        before: Option<&Self>,
    ) -> Self {
        let touch_before = before.and_then(|f| f.touch);
        let wanted = || slot.tasks().filter(|t| service_view.is_wanted(t));
        // What a slot has that is not wanted any more, or too many where it is completed, is busy
        // until it was told to stop: the step that tells it may be dropped, and one that fills
        // another slot not.
        let stops = || slot.tasks().any(|t| t.is_runnable());
        let Some(newest) = slot.newest().filter(|_| want == Want::Keep) else {
            return Self {
                busy: stops(),
                touch: Touch::of_unwanted(service_view, slot, touch_before),
                ..Self::default()
            };
        };
        let live = wanted().next().is_some();
        let completed = is_completed(service_view, slot);
        let over = || !may_restart(slot.displaced(service_view).unwrap_or(newest), slot);
        let held = live || completed || over();
        let current = wanted().any(|t| service_view.standing(t) == TaskCondition::Current);
        // Beside an older task that goes on, a new one that was stopped, or tried by an earlier
        // update, has changed nothing.
        let undone = |t: &Arc<Task>| {
            live && !service_view.is_wanted(t) && (service_view.is_earlier(t) || was_stopped(t))
        };
        let latest = slot.tasks().rfind(|t| !undone(t)).unwrap_or(newest);
        let old = !current && service_view.is_due(latest, held && !live);
        let waits = held && old;
        let takes_part = old && takes_updates(service_view, slot.key);
        // A policy, or a node that is paused, may forbid another task.
        let is_over = !live && (held || !takes_updates(service_view, slot.key));
        let has_turn = held && !(takes_part && is_moving(service_view, slot));
        Self {
            held,
            busy: live && (!completed || stops()),
            failing: live && !completed && keeps_failing(service_view, slot),
            outdated: (takes_part && has_turn).then(|| Outdated::of(service_view, slot, newest)),
            owed: takes_part && !has_turn,
            touch: (!waits)
                .then(|| Touch::of(service_view, slot, touch_before))
                .flatten()
                .map(|touch| if is_over { touch.over(newest) } else { touch }),
        }
    }
}

impl Outdated {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, newest: &Task) -> Self {
        let wanted: Vec<_> = slot.tasks().filter(|t| service_view.is_wanted(t)).collect();
        // Such a slot is given up and filled anew, which its policy may forbid.
        if !wanted.is_empty() && wanted.iter().all(|t| fits_nowhere(t)) && may_restart(newest, slot)
        {
            Self::Unplaced
        } else if wanted.iter().any(|t| t.status.state == TaskState::Running) {
            Self::Running
        } else {
            Self::Idle
        }
    }
}

/// Whether the only new task of a slot waits for a node and nothing went for it: all that was there
/// had been told to stop by earlier transactions, and no two of them have the same moment.
fn fills_a_gap(old: &[&Arc<Task>], made: &[&Arc<Task>]) -> bool {
    let [new] = made else { return false };
    let gone = |t: &&Arc<Task>| {
        t.desired_state >= TaskState::Shutdown && t.meta.updated_at < new.meta.created_at
    };
    new.status.state < TaskState::Assigned && old.iter().all(gone)
}

impl Touch {
    fn of(service_view: &ServiceView<'_>, slot: &Slot<'_>, before: Option<Self>) -> Option<Self> {
        if service_view.service.spec.mode.is_job() {
            return None;
        }
        let tasks: Vec<_> = slot.tasks().collect();
        let old = tasks.iter().rposition(|t| service_view.is_outdated(t))?;
        let (old, new) = tasks.split_at(old + 1);
        let made = new.iter().copied().filter(|t| !service_view.was_tried(t));
        let made: Vec<_> = made.collect();
        if fills_a_gap(old, &made) {
            return None;
        }
        let seen = |t: &Task| before.filter(|b| b.task == t.id);
        let first = made
            .iter()
            .find(|t| !was_stopped(t) || seen(t).is_some_and(|b| b.ran_at.is_some()))
            .or(made.last())?;
        let before = seen(first);
        let runs = first.status.state == TaskState::Running;
        let ran_at = before
            .and_then(|b| b.ran_at)
            .or_else(|| runs.then(|| reached_at(first)));
        // One that was resumed is judged by what it made before as well, if that ends since.
        let present = !service_view.is_earlier(first) || is_resumed(service_view.service);
        let ended = ended_by_itself(first) && reached_at(first) >= service_view.update().0;
        let monitor = service_view
            .update_config()
            .monitor
            .unwrap_or(UPDATE_MONITOR);
        let early = ran_at.is_none_or(|at| reached_at(first).since(at) <= monitor);
        let mut progress =
            Progress::of(service_view, old, &made, before.map(|b| b.progress), ran_at);
        if let (Progress::Done { at }, true) = (&mut progress, is_done(first)) {
            // There is nothing left to monitor: only the delay separates it from the next slot.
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

    /// What an update did to a slot that is wanted no more. Its new task is in flight until it was
    /// told to stop: the step that tells it may be dropped, and one that takes the update further
    /// not.
    fn of_unwanted(
        service_view: &ServiceView<'_>,
        slot: &Slot<'_>,
        before: Option<Self>,
    ) -> Option<Self> {
        let live = slot.tasks().any(|t| service_view.is_wanted(t));
        let touch = live.then(|| Self::of(service_view, slot, before)).flatten();
        touch.filter(|t| matches!(t.progress, Progress::Waiting { .. }))
    }

    /// Nothing of the slot runs or is going to. However its last one ended, the update has nothing
    /// left to wait for.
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
    /// Reads the tasks that an update made in a slot. One that was stopped before it ran does not
    /// take the slot any further: what replaces it is still in flight. `old` are the tasks before.
    fn of(
        service_view: &ServiceView<'_>,
        old: &[&Arc<Task>],
        made: &[&Arc<Task>],
        before: Option<Self>,
        ran_at: Option<Timestamp>,
    ) -> Self {
        let known = match before {
            Some(Self::Done { at }) => Some(at),
            _ => None,
        };
        let arrived = |t: &&&Arc<Task>| t.status.state == TaskState::Running || ended_by_itself(t);
        let seen = made.iter().filter(arrived).map(|t| reached_at(t));
        if let Some(at) = seen.chain(ran_at).chain(known).min() {
            return Self::Done { at };
        }
        let mut trial = made.iter().rev().take_while(|t| !was_stopped(t)).peekable();
        let placed = |t: &&&Arc<Task>| t.status.state >= TaskState::Assigned;
        let newest = trial
            .peek()
            .or(made.last().as_ref())
            .map(|t| t.meta.created_at);
        let trial: Vec<_> = trial.collect();
        let patience = update::patience(service_view, trial.iter().any(placed), old);
        let since = trial.last().map(|t| t.meta.created_at).or(newest);
        // Who asks again for what an earlier update did not come to gives it as much time again.
        let began = service_view.update().0;
        let deadline = since.map_or(Timestamp::MAX, |at| at.max(began).plus(patience));
        Self::Waiting { deadline }
    }
}
