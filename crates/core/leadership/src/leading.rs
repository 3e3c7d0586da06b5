//! What a leadership holds: its time, the head of the tables and what is in flight; and how drafts
//! and plans become log entries.
//!
//! The caller hands the entries to the log in the order in which it gets them.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use store::{
    Action, Commitment, Draft, Dropped, History, Resume, Speculative, State, Step, Transaction,
};
use types::Timestamp;

use crate::lifecycle::Leadership;

/// Changes kept for readers of the feeds: some six of the largest transactions, or seconds of
/// small ones, which no healthy reader lags. One that does reads afresh. Each change keeps an
/// object's earlier version alive, so the bound is also one on memory: about 15 MiB, and as much of
/// secrets and configs.
pub const HISTORY_CHANGES_MAX: usize = 32_768;

/// Transactions in flight before writers wait. Far above what one log append gathers, low enough
/// that losing leadership loses little work.
pub const IN_FLIGHT_MAX: usize = 4_096;

/// Bytes in flight before writers wait: half of what the log takes before it refuses.
pub const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// Changes in flight before the pipeline waits. Those of tasks take a few bytes each: by bytes
/// alone it would run so far ahead that all readers of the committed feed fall behind at once.
const PLANNED_CHANGES_MAX: usize = HISTORY_CHANGES_MAX / 4;

/// Largest transaction (SwarmKit's number). The log takes entries of 2 MiB; one that it refused
/// would end the leadership, so none is handed to it.
pub const TRANSACTION_BYTES_MAX: usize = 3 << 19;

/// A leadership that is further behind the machine's clock than this began with a wrong one.
const BEHIND_MAX: Duration = Duration::from_secs(60);

/// How often the time of a leadership is compared with the machine's clock.
pub const CLOCK_PERIOD: Duration = Duration::from_secs(10);

/// How often in a row it must be behind: the time of the tables never goes back, so a clock that
/// somebody sets wrong is to be set right before they follow it.
const BEHIND_LOOKS: u32 = 6;

/// Writes a transaction as a log entry.
pub type Encode = fn(&Transaction) -> Bytes;

/// How plans are cut.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// A transaction takes no further step once it has this many actions.
    pub plan_actions_max: usize,
}

impl Default for Limits {
    /// Keeps most log entries well under a megabyte.
    fn default() -> Self {
        Self {
            plan_actions_max: 5_000,
        }
    }
}

/// A transaction that does not fit into a log entry.
#[derive(Debug)]
pub struct TooLarge {
    /// What it would take.
    pub bytes: usize,
    actions: Vec<Action>,
}

/// What became of some steps of a plan.
#[derive(Debug, Default)]
pub struct Accepted {
    /// For the log, in this order.
    pub entries: Vec<Bytes>,
    /// Why steps no longer fitted the head.
    pub dropped: Vec<Dropped>,
    /// Sizes of steps that fit into no entry.
    pub too_large: Vec<usize>,
}

/// What a draft was made on. An answer that changes nothing, such as a refusal, holds only once
/// all of that is committed.
#[derive(Debug, Clone, Copy)]
pub struct Basis {
    /// Who made it.
    pub leadership: Leadership,
    /// Version of the head, everything in flight included.
    version: u64,
}

impl Basis {
    /// Whether all of it is committed, given the `present` leadership and the `committed` version;
    /// `None` while that is open. Versions of another leadership say nothing.
    pub fn is_committed(&self, present: Option<Leadership>, committed: u64) -> Option<bool> {
        match present == Some(self.leadership) {
            true => (committed >= self.version).then_some(true),
            false => Some(false),
        }
    }
}

/// The tables as one leadership has proposed them.
pub struct Leading {
    leadership: Leadership,
    began: Timestamp,
    /// Looks in a row that found its time behind the machine's clock.
    behind: u32,
    view: Speculative,
    feed: History,
    /// Sizes of what is in flight, oldest first, and their sum.
    sizes: VecDeque<usize>,
    bytes: usize,
    /// Changes in flight.
    changes: usize,
    encode: Encode,
    limits: Limits,
}

impl Leading {
    /// Begins on tables that hold everything in the log, when the machine's clock shows `wall`.
    pub fn new(
        leadership: Leadership,
        state: State,
        wall: Timestamp,
        encode: Encode,
        limits: Limits,
    ) -> Self {
        assert!(limits.plan_actions_max > 0, "plans make progress");
        Self {
            leadership,
            began: wall.max(state.time()),
            behind: 0,
            feed: History::new(state.version(), HISTORY_CHANGES_MAX),
            view: Speculative::new(leadership.term, state),
            sizes: VecDeque::new(),
            bytes: 0,
            changes: 0,
            encode,
            limits,
        }
    }

    /// Which leadership it is.
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Where its time begins; from there it runs steadily. It goes on from that of the leadership
    /// before, or what waits for a moment would wait for this machine's clock to catch up as well.
    pub fn began(&self) -> Timestamp {
        self.began
    }

    /// Compares its time with the machine's clock, every [`CLOCK_PERIOD`]. Returns whether it has
    /// been far behind for a while: the clock was wrong when it began and is right now, or the
    /// machine slept. It has to end then, and the next one begins at the time of the clock.
    pub fn is_behind(&mut self, now: Timestamp, wall: Timestamp) -> bool {
        self.behind = match wall.since(now) > BEHIND_MAX {
            true => self.behind + 1,
            false => 0,
        };
        self.behind >= BEHIND_LOOKS
    }

    /// Committed state plus everything in flight.
    pub fn head(&self) -> &State {
        self.view.head()
    }

    /// The commits that follow version `seen` on the way to the head. The pipeline alone asks, so
    /// what it has seen is forgotten.
    pub fn news(&mut self, seen: u64) -> Resume {
        self.feed.forget(seen);
        self.feed.after(seen, usize::MAX)
    }

    /// Transactions that are not committed yet.
    pub fn in_flight(&self) -> usize {
        self.view.in_flight()
    }

    /// What a draft would be made on now.
    pub fn basis(&self) -> Basis {
        Basis {
            leadership: self.leadership,
            version: self.head().version(),
        }
    }

    /// An empty draft on the head, for a client's write; `None` while too much is in flight.
    pub fn draft(&self, now: Timestamp) -> Option<Draft> {
        let has_room = self.in_flight() < IN_FLIGHT_MAX && self.bytes < IN_FLIGHT_BYTES_MAX;
        has_room.then(|| Draft::new(self.head(), now))
    }

    /// Whether the pipeline may plan on. It leaves half of the room to clients.
    pub fn has_room_for_plans(&self) -> bool {
        self.in_flight() < IN_FLIGHT_MAX / 2
            && self.bytes < IN_FLIGHT_BYTES_MAX / 2
            && self.changes < PLANNED_CHANGES_MAX
    }

    /// Makes a draft on the head the new head, and returns its entry.
    ///
    /// # Errors
    /// If it fits into no entry; the head stays.
    pub fn accept(&mut self, draft: Draft) -> Result<Bytes, TooLarge> {
        let (tx, commit, state) = draft.finish();
        assert_eq!(
            tx.version,
            self.head().version() + 1,
            "drafts are made on the head"
        );
        let entry = (self.encode)(&tx);
        let bytes = entry.len();

        if bytes > TRANSACTION_BYTES_MAX {
            return Err(TooLarge {
                bytes,
                actions: tx.actions,
            });
        }
        self.changes += commit.changes.len();
        self.feed.push(self.view.accept_finished(commit, state));
        self.sizes.push_back(bytes);
        self.bytes += bytes;
        Ok(entry)
    }

    /// Takes as many steps as make one transaction, and accepts those that still fit the head.
    /// Others may write between two calls, so a long plan holds up nobody.
    pub fn accept_steps(
        &mut self,
        steps: &mut impl Iterator<Item = Step>,
        now: Timestamp,
    ) -> Accepted {
        let mut accepted = Accepted::default();
        self.pack(steps, now, &mut accepted);
        accepted
    }

    /// Steps that are too large together are tried in halves.
    fn pack(&mut self, steps: &mut dyn Iterator<Item = Step>, now: Timestamp, out: &mut Accepted) {
        let mut draft = Draft::new(self.head(), now);
        let mut lengths = Vec::new();
        while draft.len() < self.limits.plan_actions_max
            && let Some(step) = steps.next()
        {
            let before = draft.len();
            match draft.add(step) {
                Ok(()) => lengths.push(draft.len() - before),
                Err(why) => out.dropped.push(why),
            }
        }
        if draft.is_empty() {
            return;
        }
        match self.accept(draft) {
            Ok(entry) => out.entries.push(entry),
            Err(large) if lengths.len() == 1 => out.too_large.push(large.bytes),
            Err(large) => {
                let mut actions = large.actions.into_iter();
                let (first, second) = lengths.split_at(lengths.len() / 2);
                for half in [first, second] {
                    let step = |length: &usize| Step::together(actions.by_ref().take(*length));
                    self.pack(&mut half.iter().map(step), now, out);
                }
                assert_eq!(
                    actions.len(),
                    0,
                    "a half has no more actions than the whole"
                );
            }
        }
    }

    /// The entry of `term` that makes `version` is committed. Returns what came of it, if it is
    /// one of this leadership.
    pub fn commit(&mut self, term: u64, version: u64) -> Option<Commitment> {
        if term != self.view.term() {
            return None;
        }
        let done = self.view.commit(version)?;
        self.changes -= done.commit.changes.len();
        self.bytes -= self.sizes.pop_front().unwrap_or_default();
        debug_assert!(
            self.bytes == 0 || !self.sizes.is_empty(),
            "only what is in flight takes room"
        );
        assert_eq!(
            self.sizes.len(),
            self.in_flight(),
            "one size for each in flight"
        );
        Some(done)
    }
}
