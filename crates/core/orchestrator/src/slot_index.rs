//! What is known of every slot of one service, summed up so that a change of one slot costs the
//! same however many slots there are. A cache: rebuilt from the state whenever the service
//! changes or the leader does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use types::defaults::UPDATE_MONITOR;
use types::{SlotKey, Task, TaskId, TaskState, Timestamp};

use crate::mode::{Want, takes_updates};
use crate::restart::{is_done, may_restart};
use crate::schedule::keeps_failing;
use crate::service_view::{ServiceView, TaskCondition};
use crate::settle::{is_completed, is_moving};
use crate::slot::{Slot, ended_by_itself, fits_nowhere, reached_at};
use crate::spec_change::is_resumed;
use crate::terms::{monitored, was_stopped};
use crate::update;

/// How one slot stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SlotSummary {
    /// The slot is taken: by a task that is meant to run, or by one that ended for good.
    pub(crate) held: bool,
    /// A job's slot has a task that is not done yet.
    pub(crate) busy: bool,
    /// A busy slot of a job is between two attempts, after repeated failures.
    pub(crate) failing: bool,
    /// The slot waits for its turn in an update; whether something runs in it.
    pub(crate) outdated: Option<Outdated>,
    /// The slot will wait for its turn in an update: something else comes first, such as a task
    /// like the outdated one that ended.
    pub(crate) owed: bool,
    /// What the latest update did to the slot.
    pub(crate) touch: Option<Touch>,
}

/// A slot that waits for its turn. What does not run is updated first: it costs nothing. What waits
/// for a node comes last: what follows it may wait as long, and must not hold up the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outdated {
    /// Nothing runs in it.
    Idle,
    /// An outdated task runs in it.
    Running,
    /// Its task fits nowhere.
    Unplaced,
}

/// What an update did to a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Touch {
    /// The first task that the update made and that was not stopped before it ran.
    task: TaskId,
    /// It belongs to the update under way, and not to an earlier one.
    present: bool,
    /// When that task was seen to run. The one fact that its record loses when it ends; a new
    /// leader that has not seen it takes the end for an early one.
    ran_at: Option<Timestamp>,
    /// Where it stands.
    progress: Progress,
    /// It ended by itself while it was watched, and not because its work was done.
    failed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// No task of the slot has run yet; none may take longer than this.
    Waiting { deadline: Timestamp },
    /// A task has run (or ended) since then.
    Done { at: Timestamp },
}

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

    /// Whether the update under way did something to the slot, or is still to come to it.
    fn is_in_update(&self) -> bool {
        self.owed || self.outdated.is_some() || self.touch.is_some_and(|t| t.present)
    }

    /// The slot needs something else first; its turn in an update comes when that is done.
    pub(crate) fn defer(&mut self) {
        self.owed |= self.outdated.take().is_some();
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

/// The slots of one service.
#[derive(Debug, Default)]
pub(crate) struct SlotIndex {
    slots: BTreeMap<SlotKey, SlotSummary>,
    held: u64,
    busy: u64,
    failing: u64,
    /// Slots that have records and are not held.
    vacant: BTreeSet<SlotKey>,
    owed: u64,
    /// Those of them that are taken.
    postponed: u64,
    outdated: BTreeSet<(Outdated, SlotKey)>,
    waiting: BTreeSet<(Timestamp, SlotKey)>,
    done: BTreeSet<(Timestamp, SlotKey)>,
    /// Slots that belong to the update under way.
    in_update: u64,
    failed: BTreeMap<SlotKey, TaskId>,
    /// Earlier runs of the job go on beside the present one.
    pub(crate) has_earlier_runs: bool,
}

impl SlotIndex {
    /// What is known of a slot.
    pub(crate) fn get(&self, key: SlotKey) -> Option<&SlotSummary> {
        self.slots.get(&key)
    }

    /// Notes how a slot stands; `None` when it has no records.
    pub(crate) fn put(&mut self, key: SlotKey, facts: Option<SlotSummary>) {
        if let Some(old) = self.slots.remove(&key) {
            self.held -= u64::from(old.held);
            self.busy -= u64::from(old.busy);
            self.failing -= u64::from(old.failing);
            self.owed -= u64::from(old.owed);
            self.postponed -= u64::from(old.owed && old.held);
            self.in_update -= u64::from(old.is_in_update());
            self.vacant.remove(&key);
            if let Some(outdated) = old.outdated {
                self.outdated.remove(&(outdated, key));
            }
            if let Some(touch) = old.touch {
                self.untouch(key, touch);
            }
        }
        let Some(facts) = facts else {
            return;
        };
        debug_assert!(
            facts.outdated.is_none() || (facts.held && !facts.owed),
            "a slot has its turn when it is taken and nothing else comes first"
        );
        self.held += u64::from(facts.held);
        self.busy += u64::from(facts.busy);
        self.failing += u64::from(facts.failing);
        self.owed += u64::from(facts.owed);
        self.postponed += u64::from(facts.owed && facts.held);
        self.in_update += u64::from(facts.is_in_update());
        if !facts.held {
            self.vacant.insert(key);
        }
        if let Some(outdated) = facts.outdated {
            self.outdated.insert((outdated, key));
        }
        if let Some(touch) = facts.touch {
            self.touch(key, touch);
        }
        self.slots.insert(key, facts);
        debug_assert_eq!(
            self.held + self.vacant.len() as u64,
            self.slots.len() as u64,
            "a slot is held or vacant"
        );
        debug_assert!(
            self.failed.len() as u64 <= self.in_update,
            "only slots of the update count against it"
        );
    }

    fn touch(&mut self, key: SlotKey, touch: Touch) {
        match touch.progress {
            Progress::Waiting { deadline } => self.waiting.insert((deadline, key)),
            Progress::Done { at } => self.done.insert((at, key)),
        };
        if touch.failed {
            self.failed.insert(key, touch.task);
        }
    }

    fn untouch(&mut self, key: SlotKey, touch: Touch) {
        let was_listed = match touch.progress {
            Progress::Waiting { deadline } => self.waiting.remove(&(deadline, key)),
            Progress::Done { at } => self.done.remove(&(at, key)),
        };
        debug_assert!(was_listed, "a slot that an update came to waits or is done");
        self.failed.remove(&key);
    }

    /// Slots that are taken.
    pub(crate) fn held(&self) -> u64 {
        self.held
    }

    /// Slots that are taken, and that no update has to come to.
    pub(crate) fn up_to_date(&self) -> u64 {
        self.held - self.outdated.len() as u64 - self.postponed
    }

    /// Whether a slot is taken.
    pub(crate) fn holds(&self, key: SlotKey) -> bool {
        self.slots.get(&key).is_some_and(|f| f.held)
    }

    /// Slots of a job that have a task which is not done.
    pub(crate) fn busy(&self) -> u64 {
        self.busy
    }

    /// Those of them that only wait to fail again.
    pub(crate) fn failing(&self) -> u64 {
        self.failing
    }

    /// Slots that have records and are not taken.
    pub(crate) fn vacant(&self) -> impl Iterator<Item = SlotKey> + '_ {
        self.vacant.iter().copied()
    }

    /// Numbered slots that are not taken: first those that had a task, then new ones, each lowest
    /// first.
    pub(crate) fn free_numbers(&self, range: Range<u64>) -> impl Iterator<Item = SlotKey> + '_ {
        let numbers = SlotKey::Number(range.start)..SlotKey::Number(range.end);
        let vacant = self.vacant.range(numbers.clone()).copied();
        let start = self.end_of_row(range.start).min(range.end);
        let known = self.slots.range(SlotKey::Number(start)..numbers.end);
        let mut known = known.map(|(key, _)| *key).peekable();
        let new = (start..range.end)
            .map(SlotKey::Number)
            .filter(move |key| known.next_if_eq(key).is_none());
        vacant.chain(new)
    }

    /// The number after the last slot if the slots are one row without a gap that has `start`,
    /// as they mostly are; else `start`.
    fn end_of_row(&self, start: u64) -> u64 {
        let mut keys = self.slots.keys();
        match (keys.next(), keys.next_back()) {
            (Some(&SlotKey::Number(first)), Some(&SlotKey::Number(last)))
                if (first..=last).contains(&start) && last - first < self.slots.len() as u64 =>
            {
                last.saturating_add(1)
            }
            _ => start,
        }
    }

    /// Whether slots are left to update.
    pub(crate) fn is_outdated(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Slots that wait for their turn in an update, in that turn.
    pub(crate) fn in_turn(&self) -> impl Iterator<Item = SlotKey> + '_ {
        let outdated = self.outdated.iter();
        let placed = outdated.take_while(|(how, _)| *how != Outdated::Unplaced);
        placed.map(|(_, key)| *key)
    }

    /// Slots to update whose tasks fit nowhere: they need no turn, since nothing is taken there.
    pub(crate) fn unplaced(&self) -> impl Iterator<Item = SlotKey> + '_ {
        let first = (Outdated::Unplaced, SlotKey::Number(0));
        let unplaced = self.outdated.range(first..);
        unplaced.map(|(_, key)| *key)
    }

    /// Whether there is something to update. What has yet to be filled is not: it gets what its
    /// service asks for.
    pub(crate) fn asks_for_update(&self) -> bool {
        self.is_outdated() || self.postponed > 0
    }

    /// Whether slots will wait for their turn that do not yet: the update is not over.
    pub(crate) fn owes(&self) -> bool {
        self.owed > 0
    }

    /// The slot of the update that has waited longest for a task to run, and until when it may.
    pub(crate) fn waiting(&self) -> Option<(Timestamp, SlotKey)> {
        self.waiting.first().copied()
    }

    /// All slots of the update that wait for a task to run, and until when each may, soonest first.
    pub(crate) fn all_waiting(&self) -> impl Iterator<Item = (Timestamp, SlotKey)> + '_ {
        self.waiting.iter().copied()
    }

    /// How many slots of the update wait for a task to run.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// When slots of the update were done, latest first.
    pub(crate) fn done(&self) -> impl Iterator<Item = Timestamp> + '_ {
        self.done.iter().rev().map(|(at, _)| *at)
    }

    /// Slots that belong to the update under way: done, in flight or still to come.
    pub(crate) fn update_total(&self) -> u64 {
        self.in_update
    }

    /// Tasks of the update under way that ended early, by slot.
    pub(crate) fn failed(&self) -> &BTreeMap<SlotKey, TaskId> {
        &self.failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held() -> Option<SlotSummary> {
        Some(SlotSummary {
            held: true,
            ..SlotSummary::default()
        })
    }

    #[test]
    fn numbers_that_had_a_task_come_before_new_ones() {
        let mut slot_index = SlotIndex::default();
        for n in [1, 2, 4, 7] {
            slot_index.put(SlotKey::Number(n), held());
        }
        slot_index.put(SlotKey::Number(5), Some(SlotSummary::default()));
        let free: Vec<_> = slot_index.free_numbers(1..u64::MAX).take(4).collect();
        assert_eq!(free, [5, 3, 6, 8].map(SlotKey::Number));
        assert_eq!(
            slot_index.vacant().collect::<Vec<_>>(),
            [SlotKey::Number(5)]
        );
    }

    #[test]
    fn sums_follow_what_is_put_and_taken_back() {
        let mut slot_index = SlotIndex::default();
        let key = SlotKey::Number(1);
        let outdated = Some(Outdated::Running);
        let facts = SlotSummary {
            held: true,
            busy: true,
            failing: false,
            outdated,
            owed: false,
            touch: None,
        };
        slot_index.put(key, Some(facts));
        assert_eq!(
            (
                slot_index.held(),
                slot_index.busy(),
                slot_index.update_total()
            ),
            (1, 1, 1)
        );
        slot_index.put(key, None);
        assert_eq!(
            (
                slot_index.held(),
                slot_index.busy(),
                slot_index.update_total()
            ),
            (0, 0, 0)
        );
        assert!(slot_index.get(key).is_none() && !slot_index.is_outdated());
    }
}
