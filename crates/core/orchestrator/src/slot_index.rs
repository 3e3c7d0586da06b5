//! What is known of every slot of one service, summed up so that a change of one slot costs the
//! same however many slots there are. A cache: rebuilt from the state whenever the service
//! changes or the leader does.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::{SlotKey, TaskId, Timestamp};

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
    pub(crate) task: TaskId,
    /// It belongs to the update under way, and not to an earlier one.
    pub(crate) present: bool,
    /// When that task was seen to run. The one fact that its record loses when it ends; a new
    /// leader that has not seen it takes the end for an early one.
    pub(crate) ran_at: Option<Timestamp>,
    /// Where it stands.
    pub(crate) progress: Progress,
    /// It ended by itself while it was watched, and not because its work was done.
    pub(crate) failed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// No task of the slot has run yet; none may take longer than this.
    Waiting { deadline: Timestamp },
    /// A task has run (or ended) since then.
    Done { at: Timestamp },
}

impl SlotSummary {
    /// Whether the update under way did something to the slot, or is still to come to it.
    fn is_in_update(&self) -> bool {
        self.owed || self.outdated.is_some() || self.touch.is_some_and(|t| t.present)
    }

    /// The slot needs something else first; its turn in an update comes when that is done.
    pub(crate) fn defer(&mut self) {
        self.owed |= self.outdated.take().is_some();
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
