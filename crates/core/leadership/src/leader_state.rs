//! The leader's speculative state: its clock, the proposals in flight and the *head*, which is the
//! committed cluster state with those proposals applied. Turns drafts and plans into log entries,
//! which the caller must propose in order.
//!
//! ```text
//! draft or steps ─accept─> in flight, and part of the head ─commit─> committed
//! ```
//!
//! The next draft builds on the head, so writers do not wait for each other's commits. See
//! `design/store.md`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use cluster_state::{
    Action, CommittedState, Draft, History, Resume, Speculative, State, Step, StepError,
    Transaction,
};
use types::Timestamp;

use crate::lifecycle::Leadership;

/// The number of changes that a feed retains: about six of the largest transactions, or seconds of
/// small ones. A reader that lags further must reload the state. Each change keeps an old object
/// alive, so this also bounds memory, to about 15 MiB plus as much for secrets and configs.
pub const HISTORY_CHANGES_MAX: usize = 32_768;

/// The number of transactions in flight at which writers wait. It is far above the size of one
/// append batch, and low enough that losing leadership loses little work.
pub const IN_FLIGHT_MAX: usize = 4_096;

/// The bytes in flight at which writers wait: half of the raft log's own limit.
pub const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// The number of changes in flight at which the pipeline waits. Task changes take only a few bytes,
/// so the byte limit alone would let it overrun every reader of the committed feed.
const PLANNED_CHANGES_MAX: usize = HISTORY_CHANGES_MAX / 4;

/// The maximum transaction size, as in SwarmKit. The log rejects entries above 2 MiB, and a
/// rejected entry would end the leadership.
pub const TRANSACTION_BYTES_MAX: usize = 3 << 19;

/// If the leader's clock lags the wall clock by more than this, it started from a wrong time.
const BEHIND_MAX: Duration = Duration::from_secs(60);

/// How often the leader's clock is compared with the wall clock.
pub const CLOCK_PERIOD: Duration = Duration::from_secs(10);

/// The number of consecutive checks in which the leader's clock must lag before the leadership
/// ends. Cluster time never decreases, so an operator needs time to correct a wrongly set wall
/// clock before the cluster adopts it.
const BEHIND_CHECKS: u32 = 6;

/// Encodes a transaction as a log entry.
pub type Encode = fn(&Transaction) -> Bytes;

/// The limits for splitting plans into transactions.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// A transaction takes no further step once it has this many actions.
    pub plan_actions_max: usize,
}

impl Default for Limits {
    /// Keeps most log entries well under a megabyte.
    fn default() -> Self {
        Self { plan_actions_max: 5_000 }
    }
}

/// A transaction that does not fit into a log entry.
#[derive(Debug)]
pub struct TooLarge {
    /// Its encoded size.
    pub bytes: usize,
    actions: Vec<Action>,
}

/// The result of accepting a batch of steps.
#[derive(Debug, Default)]
pub struct Accepted {
    /// The entries to propose, in order.
    pub entries: Vec<Bytes>,
    /// The reasons why steps were dropped.
    pub dropped: Vec<StepError>,
    /// The sizes of the steps that are too large for an entry.
    pub too_large: Vec<usize>,
}

/// The head that a draft was based on. A response that writes nothing, such as a rejection, is
/// valid only once that head is committed.
#[derive(Debug, Clone, Copy)]
pub struct Basis {
    /// The leadership that the head belongs to.
    pub leadership: Leadership,
    /// Version of the head, everything in flight included.
    version: u64,
}

impl Basis {
    /// Returns whether the head was committed under the `present` leadership, or `None` if it is
    /// still in flight. Versions of different leaderships are not comparable.
    pub fn is_committed(&self, present: Option<Leadership>, committed: u64) -> Option<bool> {
        if present == Some(self.leadership) {
            (committed >= self.version).then_some(true)
        } else {
            Some(false)
        }
    }
}

/// The cluster state including everything that one leadership has proposed.
pub struct LeaderState {
    leadership: Leadership,
    began: Timestamp,
    /// The number of consecutive checks that found its clock behind.
    checks_behind: u32,
    view: Speculative,
    feed: History,
    /// The sizes of the entries in flight, oldest first. `bytes` is their sum.
    sizes: VecDeque<usize>,
    bytes: usize,
    /// Changes in flight.
    changes: usize,
    encode: Encode,
    limits: Limits,
}

impl LeaderState {
    /// Starts a leadership at wall-clock time `wall`. `state` must include the whole log.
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
            checks_behind: 0,
            feed: History::new(state.version(), HISTORY_CHANGES_MAX),
            view: Speculative::new(leadership.term, state),
            sizes: VecDeque::new(),
            bytes: 0,
            changes: 0,
            encode,
            limits,
        }
    }

    /// Returns the term and epoch.
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Returns the start time of the leader's monotonic clock. It is never before the last
    /// transaction, or timers would also have to wait for this machine's clock to catch up.
    pub fn began(&self) -> Timestamp {
        self.began
    }

    /// Compares the leader's clock with the wall clock; call it every [`CLOCK_PERIOD`]. Returns
    /// whether it has stayed far behind, because the wall clock was corrected or the machine slept.
    /// The leadership must then end, and the next one starts from the wall clock.
    pub fn is_behind(&mut self, now: Timestamp, wall: Timestamp) -> bool {
        self.checks_behind = if wall.since(now) > BEHIND_MAX { self.checks_behind + 1 } else { 0 };
        self.checks_behind >= BEHIND_CHECKS
    }

    /// Committed state plus everything in flight.
    pub fn head(&self) -> &State {
        self.view.head()
    }

    /// Returns the commits between version `seen` and the head. Earlier ones are discarded, because
    /// the pipeline is the only caller.
    pub fn commits_since(&mut self, seen: u64) -> Resume {
        self.feed.forget(seen);
        self.feed.after(seen, usize::MAX)
    }

    /// Returns the number of uncommitted transactions.
    pub fn in_flight(&self) -> usize {
        self.view.in_flight()
    }

    /// Returns the basis that a new draft would have.
    pub fn basis(&self) -> Basis {
        Basis { leadership: self.leadership, version: self.head().version() }
    }

    /// Returns an empty draft for a client's write, or `None` while too much is in flight.
    pub fn draft(&self, now: Timestamp) -> Option<Draft> {
        let has_capacity = self.in_flight() < IN_FLIGHT_MAX && self.bytes < IN_FLIGHT_BYTES_MAX;
        has_capacity.then(|| Draft::new(self.head(), now))
    }

    /// Whether the pipeline may continue. Half of the capacity is reserved for clients.
    pub fn has_capacity_for_plans(&self) -> bool {
        self.in_flight() < IN_FLIGHT_MAX / 2
            && self.bytes < IN_FLIGHT_BYTES_MAX / 2
            && self.changes < PLANNED_CHANGES_MAX
    }

    /// Advances the head by a draft that is based on it, and returns the log entry.
    ///
    /// # Errors
    /// Fails, leaving the head unchanged, if the entry would be too large.
    pub fn accept(&mut self, draft: Draft) -> Result<Bytes, TooLarge> {
        let (transaction, commit, state) = draft.finish();
        assert_eq!(transaction.version, self.head().version() + 1, "drafts are made on the head");

        let entry = (self.encode)(&transaction);
        let bytes = entry.len();
        if bytes > TRANSACTION_BYTES_MAX {
            return Err(TooLarge { bytes, actions: transaction.actions });
        }

        self.changes += commit.changes.len();
        self.feed.push(self.view.accept_finished(commit, state));
        self.sizes.push_back(bytes);
        self.bytes += bytes;
        Ok(entry)
    }

    /// Takes one transaction's worth of steps, and accepts those that still apply to the head.
    /// Clients can write between calls, so a long plan does not block them.
    pub fn accept_steps(
        &mut self,
        steps: &mut impl Iterator<Item = Step>,
        now: Timestamp,
    ) -> Accepted {
        let mut accepted = Accepted::default();
        self.pack(steps, now, &mut accepted);
        accepted
    }

    /// Builds one transaction, and splits it in half if it is too large.
    fn pack(
        &mut self,
        steps: &mut dyn Iterator<Item = Step>,
        now: Timestamp,
        accepted: &mut Accepted,
    ) {
        let mut draft = Draft::new(self.head(), now);
        let mut step_lengths = Vec::new();
        while draft.len() < self.limits.plan_actions_max
            && let Some(step) = steps.next()
        {
            let before = draft.len();
            match draft.add(step) {
                Ok(()) => step_lengths.push(draft.len() - before),
                Err(why) => accepted.dropped.push(why),
            }
        }
        if draft.is_empty() {
            return;
        }

        match self.accept(draft) {
            Ok(entry) => accepted.entries.push(entry),
            Err(too_large) if step_lengths.len() == 1 => accepted.too_large.push(too_large.bytes),
            Err(too_large) => {
                // The guards have been checked, so the steps are rebuilt from their actions alone.
                let mut actions = too_large.actions.into_iter();
                let (first, second) = step_lengths.split_at(step_lengths.len() / 2);
                for half in [first, second] {
                    let step = |length: &usize| Step::together(actions.by_ref().take(*length));
                    self.pack(&mut half.iter().map(step), now, accepted);
                }
                assert_eq!(actions.len(), 0, "a half has no more actions than the whole");
            }
        }
    }

    /// Records that the entry for `version` in `term` is committed. Returns its result if this
    /// leadership proposed it.
    pub fn commit(&mut self, term: u64, version: u64) -> Option<CommittedState> {
        if term != self.view.term() {
            return None;
        }

        let committed = self.view.commit(version)?;
        self.changes -= committed.commit.changes.len();
        self.bytes -= self.sizes.pop_front().unwrap_or_default();

        debug_assert!(
            self.bytes == 0 || !self.sizes.is_empty(),
            "only what is in flight takes room"
        );
        assert_eq!(self.sizes.len(), self.in_flight(), "one size for each in flight");
        Some(committed)
    }
}
