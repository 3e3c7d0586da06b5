//! The replicated store: the committed state for readers, the speculative head for the leader's
//! writers, and the change feeds of both. [`LeaderState`] has the rules. This module adds locking,
//! time and waiting.
//!
//! No lock is held across an await. A writer drafts on the head and proposes the encoded
//! transaction under the same lock, so the log has the order of the drafts. It then releases the
//! lock and waits for the commit.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use bytes::Bytes;
use cluster_state::{
    Change, Commit, CommittedState, Draft, History, Plan, Resume, State, Transaction,
};
pub use leadership::Leadership;
use leadership::{
    Basis, CLOCK_PERIOD, Encode, FeedReader, HISTORY_CHANGES_MAX, LeaderState, Limits,
    TRANSACTION_BYTES_MAX,
};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use types::Timestamp;

use crate::clock::{self, MonotonicClock, WallClock};
use crate::quorum::BoxFuture;

/// Applied entries are published in batches of about this many changes, far fewer than a feed
/// holds.
const PUBLISHED_CHANGES_MAX: usize = 1_024;

/// The outcome of a proposal. Dropping the future does not withdraw the proposal.
pub type Proposal = BoxFuture<'static, Result<(), ProposeFailure>>;

/// Why a proposal is not known to have committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeFailure {
    /// It is not in the log and never will be.
    #[error("{0}")]
    Refused(String),
    /// Leadership was lost while it was in flight: it may or may not commit.
    #[error(
        "leadership was lost before a majority had the write: it may still take effect; look \
         before you repeat it"
    )]
    Unknown,
}

/// The log that replicates transactions.
pub trait Log: Send + Sync + 'static {
    /// Appends a proposal. The proposals of one leadership are appended in order. After one is
    /// refused, all later ones of that leadership are refused too, because they depend on it.
    fn propose(&self, leadership: Leadership, data: Bytes) -> Proposal;
}

/// Why a write failed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError<E> {
    /// This manager is not the leader.
    #[error("this manager is not the leader")]
    NotLeader,
    /// The edit returned an error.
    #[error(transparent)]
    Refused(E),
    /// The transaction does not fit into a log entry.
    #[error(
        "the change takes {bytes} bytes in the log, at most {TRANSACTION_BYTES_MAX} fit; make it \
         smaller, or in several steps"
    )]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The log refused the transaction, or the outcome is unknown.
    #[error(transparent)]
    Log(ProposeFailure),
}

struct DraftResult<R, E> {
    /// The edit's result, with the proposal if the edit changed anything.
    outcome: Result<(R, Option<Proposal>), E>,
    basis: Basis,
}

/// A proposal that runs to completion even if its caller drops it. An unnoticed refusal would leave
/// changes in the head that are not in the log.
struct DetachOnDrop(Option<Proposal>);

impl Future for DetachOnDrop {
    type Output = Result<(), ProposeFailure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(proposal) = self.0.as_mut() else {
            return Poll::Ready(Err(ProposeFailure::Unknown));
        };
        let outcome = std::task::ready!(proposal.as_mut().poll(cx));
        self.0 = None;
        Poll::Ready(outcome)
    }
}

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        // Without a runtime, the manager is shutting down and the head no longer matters.
        if let (Some(proposal), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(proposal);
        }
    }
}

/// The leader's state, with the clock of its leadership.
struct ActiveLeadership {
    core: LeaderState,
    clock: MonotonicClock,
}

/// One manager's copy of the cluster state, replicated through the raft log.
pub struct ReplicatedStore {
    committed: ArcSwap<State>,
    committed_version: watch::Sender<u64>,
    /// The version at which the state diverged from the leader's, or 0.
    diverged_since: AtomicU64,
    feed: Mutex<History>,
    leading: Mutex<Option<ActiveLeadership>>,
    /// Notified when the head advances, and when a leadership begins or ends.
    moved: Notify,
    /// Notified when a transaction commits, and when a leadership ends.
    capacity_freed: Notify,
    refused: watch::Sender<Option<(Leadership, String)>>,
    log: Box<dyn Log>,
    encode: Encode,
    wall: WallClock,
}

impl ReplicatedStore {
    /// Creates a store with the initial state `state`.
    pub fn new(state: State, log: Box<dyn Log>, encode: Encode) -> Arc<Self> {
        Self::with_clock(state, log, encode, Arc::new(clock::now))
    }

    /// Like [`new`](Self::new), but leaderships take their start time from `wall`.
    pub fn with_clock(
        state: State,
        log: Box<dyn Log>,
        encode: Encode,
        wall: WallClock,
    ) -> Arc<Self> {
        let version = state.version();
        Arc::new(Self {
            committed: ArcSwap::from_pointee(state),
            committed_version: watch::Sender::new(version),
            diverged_since: AtomicU64::new(0),
            feed: Mutex::new(History::new(version, HISTORY_CHANGES_MAX)),
            leading: Mutex::new(None),
            moved: Notify::new(),
            capacity_freed: Notify::new(),
            refused: watch::Sender::new(None),
            log,
            encode,
            wall,
        })
    }

    /// Returns the committed state.
    pub fn state(&self) -> Arc<State> {
        self.committed.load_full()
    }

    /// Returns the committed state and a cursor over the commits that follow it.
    pub fn subscribe(self: &Arc<Self>) -> (Arc<State>, Cursor) {
        // The lock keeps the state and the version consistent.
        let _feed = lock(&self.feed);
        let version = self.committed_version.subscribe();
        let state = self.state();
        let cursor =
            Cursor { store: self.clone(), reader: FeedReader::after(state.version()), version };
        (state, cursor)
    }

    /// Returns the commits after version `after` and up to version `upto`, unless they are
    /// compacted.
    pub fn history(&self, after: u64, upto: u64) -> Resume {
        match lock(&self.feed).after(after, usize::MAX) {
            Resume::Commits(mut commits) => {
                commits.retain(|c| c.version <= upto);
                Resume::Commits(commits)
            }
            Resume::Compacted => Resume::Compacted,
        }
    }

    /// Locks the committed feed. New commits block until the guard is dropped.
    pub fn feed(&self) -> MutexGuard<'_, History> {
        lock(&self.feed)
    }

    /// Begins a leadership. All earlier log entries must already be applied.
    pub fn become_leader(&self, leadership: Leadership) {
        let mut leading = self.leading();
        let state = State::clone(&self.state());
        let wall = (self.wall)();
        let core = LeaderState::new(leadership, state, wall, self.encode, Limits::default());
        let clock = MonotonicClock::at(core.began());
        *leading = Some(ActiveLeadership { core, clock });
        self.moved.notify_waiters();
    }

    /// Ends the leadership and discards the head. Transactions in flight may still commit.
    pub fn step_down(&self) {
        *self.leading() = None;
        self.moved.notify_waiters();
        self.capacity_freed.notify_waiters();
    }

    /// Returns the current leadership, if this manager is the leader.
    pub fn leadership(&self) -> Option<Leadership> {
        self.leading().as_ref().map(|l| l.core.leadership())
    }

    /// Returns the clock of a leadership, or `None` if the leadership has ended.
    pub fn clock(&self, leadership: Leadership) -> Option<MonotonicClock> {
        self.with_leadership(leadership, |l| l.clock)
    }

    /// Returns the time of the wall clock that leaderships start from.
    pub fn wall_time(&self) -> Timestamp {
        (self.wall)()
    }

    /// Returns the cluster time that a write would get now. A follower can only estimate it.
    pub fn now(&self) -> Timestamp {
        match self.leadership().and_then(|leadership| self.clock(leadership)) {
            Some(clock) => clock.now(),
            None => self.state().cluster_time(self.wall_time()),
        }
    }

    /// Waits until the leadership's clock has been far behind the wall clock for some time.
    pub async fn wait_until_clock_lags(&self, leadership: Leadership) {
        let check = |l: &mut ActiveLeadership| l.core.is_behind(l.clock.now(), (self.wall)());
        loop {
            tokio::time::sleep(CLOCK_PERIOD).await;
            if self.with_leadership(leadership, check) == Some(true) {
                return;
            }
        }
    }

    /// Drafts a transaction with `edit`, proposes it and waits until it is committed.
    ///
    /// # Errors
    /// If this manager is not the leader or has yet to migrate the state, `edit` fails, or the
    /// transaction does not commit.
    pub async fn write<R, E>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, E>,
    ) -> Result<R, WriteError<E>> {
        self.write_confirmed(edit, |_| std::future::ready(true)).await
    }

    /// Like [`write`](Self::write), but errors from `edit` and empty edits are linearizable too.
    ///
    /// Such a result may be based on writes that never commit, or on state that another leader has
    /// since changed. It is therefore returned only after its base state has committed and
    /// `confirm` has verified that the leadership was still current after the edit ran.
    ///
    /// # Errors
    /// As for `write`. A result that cannot be confirmed becomes [`WriteError::NotLeader`].
    pub async fn write_confirmed<R, E, F: Future<Output = bool>>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, E>,
        confirm: impl FnOnce(Leadership) -> F,
    ) -> Result<R, WriteError<E>> {
        let mut edit = Some(edit);
        let drafted = loop {
            let capacity_freed = self.capacity_freed.notified();
            if let Some(drafted) = self.draft(&mut edit)? {
                break drafted;
            }
            capacity_freed.await;
        };

        let answer = match drafted.outcome {
            Ok((result, Some(proposal))) => {
                return proposal.await.map(|()| result).map_err(WriteError::Log);
            }
            Ok((result, None)) => Ok(result),
            Err(refusal) => Err(WriteError::Refused(refusal)),
        };

        if self.wait_for_basis(drafted.basis).await && confirm(drafted.basis.leadership).await {
            answer
        } else {
            Err(WriteError::NotLeader)
        }
    }

    /// Waits until the base state of a draft is committed. Returns `false` if the leadership ends
    /// first.
    async fn wait_for_basis(&self, basis: Basis) -> bool {
        loop {
            let moved = self.capacity_freed.notified();
            // Read the version first: commits after the leadership may come from another leader.
            let committed = *self.committed_version.borrow();
            if let Some(is_committed) = basis.is_committed(self.leadership(), committed) {
                return is_committed;
            }
            moved.await;
        }
    }

    /// Runs `edit` and proposes the result. Returns `None`, without consuming `edit`, if too much
    /// is in flight.
    fn draft<R, E>(
        &self,
        edit: &mut Option<impl FnOnce(&mut Draft) -> Result<R, E>>,
    ) -> Result<Option<DraftResult<R, E>>, WriteError<E>> {
        let mut guard = self.leading();
        let leading = guard.as_mut().ok_or(WriteError::NotLeader)?;

        // A write in today's forms would stop the managers that check it against the old level.
        if leading.core.head().awaits_migration() {
            return Err(WriteError::NotLeader);
        }
        let Some(mut draft) = leading.core.draft(leading.clock.now()) else {
            return Ok(None);
        };
        let Some(edit) = edit.take() else {
            return Ok(None);
        };

        let basis = leading.core.basis();
        let outcome = match edit(&mut draft) {
            Ok(result) if draft.is_empty() => Ok((result, None)),
            Ok(result) => {
                let accepted = leading.core.accept(draft);
                let entry =
                    accepted.map_err(|error| WriteError::TooLarge { bytes: error.bytes })?;
                Ok((result, Some(self.propose(basis.leadership, entry))))
            }
            Err(refusal) => Err(refusal),
        };
        Ok(Some(DraftResult { outcome, basis }))
    }

    /// Proposes an entry to the log. The caller must hold the head's lock, so that entries reach
    /// the log in order.
    fn propose(&self, leadership: Leadership, data: Bytes) -> Proposal {
        let outcome = self.log.propose(leadership, data);
        self.moved.notify_waiters();
        let refused = self.refused.clone();
        Box::pin(DetachOnDrop(Some(Box::pin(async move {
            let outcome = outcome.await;
            if let Err(ProposeFailure::Refused(why)) = &outcome {
                refused.send_replace(Some((leadership, why.clone())));
            }
            outcome
        }))))
    }

    /// Waits until the log refuses a proposal of this leadership, and returns the reason. All later
    /// drafts of the leadership are then invalid.
    pub async fn wait_for_refusal(&self, leadership: Leadership) -> String {
        let mut refused = self.refused.subscribe();
        let of_leadership =
            |r: &Option<(Leadership, String)>| r.as_ref().is_some_and(|r| r.0 == leadership);
        match refused.wait_for(of_leadership).await.map(|r| r.clone()) {
            Ok(Some((_, why))) => why,
            _ => std::future::pending().await,
        }
    }

    /// Proposes the steps of a plan that still apply, and drops the rest.
    ///
    /// Returns the proposals, oldest first, and the number of dropped steps. Returns `None` if the
    /// leadership has ended.
    pub fn propose_plan(
        &self,
        leadership: Leadership,
        plan: Plan,
    ) -> Option<(Vec<Proposal>, usize)> {
        let mut proposals = Vec::new();
        let mut dropped = 0;
        let mut steps = plan.steps.into_iter().peekable();
        while steps.peek().is_some() {
            let accepted = self.with_leadership(leadership, |leading| {
                let mut accepted = leading.core.accept_steps(&mut steps, leading.clock.now());
                let entries = accepted.entries.drain(..);
                proposals.extend(entries.map(|entry| self.propose(leadership, entry)));
                accepted
            })?;

            for reason in &accepted.dropped {
                tracing::debug!(%reason, "step of a plan dropped");
            }
            for bytes in &accepted.too_large {
                tracing::error!(bytes, "a step is too large for the log and is dropped");
            }
            dropped += accepted.dropped.len() + accepted.too_large.len();
        }
        Some((proposals, dropped))
    }

    /// Returns the head and its commits since version `seen`, or `None` if the leadership has
    /// ended. Only the pipeline may call this.
    pub fn head(&self, leadership: Leadership, seen: u64) -> Option<Head> {
        self.with_leadership(leadership, |l| Head {
            state: l.core.head().clone(),
            clock: l.clock,
            commits: l.core.commits_since(seen),
        })
    }

    /// Waits until the head of a leadership is newer than `seen`, or the leadership is over.
    pub async fn wait_for_head(&self, leadership: Leadership, seen: u64) {
        self.wait(&self.moved, leadership, |l| l.head().version() > seen).await;
    }

    /// Waits until few enough transactions are in flight for the next plan, or the leadership ends.
    pub async fn wait_for_capacity(&self, leadership: Leadership) {
        self.wait(&self.capacity_freed, leadership, |l| l.has_capacity_for_plans()).await;
    }

    /// Waits until a condition holds or the leadership ends. Checks again at each notification.
    async fn wait(
        &self,
        notify: &Notify,
        leadership: Leadership,
        condition: impl Fn(&LeaderState) -> bool,
    ) {
        loop {
            let notified = notify.notified();
            if self.with_leadership(leadership, |l| condition(&l.core)) != Some(false) {
                return;
            }
            notified.await;
        }
    }

    /// Applies committed entries and publishes them in batches. Each entry is a term and a function
    /// that decodes its transaction. The leader does not decode its own entries.
    ///
    /// # Panics
    /// If an entry does not apply to the state. The managers have then diverged, and continuing
    /// would spread the damage.
    pub fn apply<D: FnOnce() -> Transaction>(&self, entries: impl IntoIterator<Item = (u64, D)>) {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut state = State::clone(&self.state());
            let (mut commits, mut changes) = (Vec::new(), 0);
            while changes < PUBLISHED_CHANGES_MAX
                && let Some((term, decode)) = entries.next()
            {
                let done = self.apply_entry(state, term, decode);
                changes += done.commit.changes.len();
                commits.push(done.commit);
                state = done.state;
            }
            self.publish(Arc::new(state), commits);
        }
    }

    /// Applies the next entry to `state`.
    fn apply_entry(
        &self,
        state: State,
        term: u64,
        decode: impl FnOnce() -> Transaction,
    ) -> CommittedState {
        let commit = |l: &mut ActiveLeadership| l.core.commit(term, state.version() + 1);
        if let Some(own) = self.leading().as_mut().and_then(commit) {
            return own;
        }
        let tx = decode();
        let applied = state.applied(&tx);
        let (state, commit) =
            applied.unwrap_or_else(|e| panic!("a committed entry cannot be applied: {e}"));
        self.check_digest(&state, &tx);
        let commit = Arc::new(commit);
        CommittedState { state, commit }
    }

    /// Records a digest mismatch with the leader. The manager keeps running, because the leader's
    /// state may be the wrong one. Stopping on a mismatch would then stop all followers.
    fn check_digest(&self, state: &State, tx: &Transaction) {
        if !tx.matches_digest(state) && self.diverged_since().is_none() {
            self.diverged_since.store(tx.version, Ordering::Relaxed);
            tracing::error!(
                version = tx.version,
                "the cluster state of this manager differs from that of the leader, so one of the \
                 two is wrong; `swarmctl cluster status` on each manager shows which: demote the \
                 odd one and promote it again, which gives it the state of the others"
            );
        }
    }

    /// Returns the version at which this manager's state diverged from the leader's, if it has.
    pub fn diverged_since(&self) -> Option<u64> {
        Some(self.diverged_since.load(Ordering::Relaxed)).filter(|version| *version > 0)
    }

    fn publish(&self, state: Arc<State>, commits: Vec<Arc<Commit>>) {
        commits.iter().for_each(|commit| crate::debug_log::log_steps(commit));

        let version = state.version();
        let mut feed = lock(&self.feed);
        commits.into_iter().for_each(|commit| feed.push(commit));
        // The old state is dropped after the lock is released.
        let _before = self.committed.swap(state);
        // Publish the version under the lock, so that a reader never finds commits in the feed that
        // are newer than the version.
        self.committed_version.send_replace(version);
        drop(feed);
        self.capacity_freed.notify_waiters();
    }

    /// Replaces the state with a snapshot, and clears the feed.
    pub fn restore(&self, state: State) {
        let version = state.version();
        let mut feed = lock(&self.feed);
        *feed = History::new(version, HISTORY_CHANGES_MAX);
        self.diverged_since.store(0, Ordering::Relaxed);
        self.committed.store(Arc::new(state));
        self.committed_version.send_replace(version);
    }

    /// Runs `work` under the leader's lock. Returns `None` if the leadership has ended.
    fn with_leadership<T>(
        &self,
        leadership: Leadership,
        work: impl FnOnce(&mut ActiveLeadership) -> T,
    ) -> Option<T> {
        let mut leading = self.leading();
        let present = leading.as_mut();
        present.filter(|l| l.core.leadership() == leadership).map(work)
    }

    fn leading(&self) -> MutexGuard<'_, Option<ActiveLeadership>> {
        lock(&self.leading)
    }
}

/// Locks a mutex and ignores poisoning. The holder's panic stops the manager, and readers may
/// continue until then.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|e| e.into_inner())
}

/// The speculative head and its recent commits.
pub struct Head {
    /// Committed state plus everything in flight.
    pub state: State,
    /// The clock of the leadership.
    pub clock: MonotonicClock,
    /// The commits since the requested version.
    pub commits: Resume,
}

/// A reader of the committed feed.
pub struct Cursor {
    store: Arc<ReplicatedStore>,
    reader: FeedReader,
    version: watch::Receiver<u64>,
}

/// An update from the committed feed.
pub enum FeedItem {
    /// The commits since the last call, and the state after them.
    Commits(Vec<Arc<Commit>>, Arc<State>),
    /// The reader fell behind or a snapshot was installed, so anything may have changed.
    Resync(Arc<State>),
}

impl Cursor {
    /// Waits for the next update. Cancel-safe.
    ///
    /// Returns `None` when the manager is gone.
    pub async fn next(&mut self) -> Option<FeedItem> {
        let seen = self.seen();
        self.version.wait_for(|v| *v != seen).await.ok()?;
        Some(self.take())
    }

    /// Waits for a change that matches `is_wanted`, and returns the state after it. Also returns if
    /// the reader fell behind, since it may have missed such a change. Cancel-safe.
    ///
    /// Returns `None` when the manager is gone.
    pub async fn next_where(&mut self, is_wanted: impl Fn(&Change) -> bool) -> Option<Arc<State>> {
        loop {
            match self.next().await? {
                FeedItem::Resync(state) => return Some(state),
                FeedItem::Commits(commits, state) => {
                    let mut changes = commits.iter().flat_map(|commit| &commit.changes);
                    if changes.any(&is_wanted) {
                        return Some(state);
                    }
                }
            }
        }
    }

    /// Returns the next update without waiting, if there is one.
    pub fn try_next(&mut self) -> Option<FeedItem> {
        let newest = *self.version.borrow_and_update();
        (newest != self.seen()).then(|| self.take())
    }

    /// Returns the last version that was read.
    pub fn seen(&self) -> u64 {
        self.reader.seen()
    }

    fn take(&mut self) -> FeedItem {
        let feed = lock(&self.store.feed);
        match self.reader.take(&feed) {
            Resume::Commits(commits) => FeedItem::Commits(commits, self.store.state()),
            Resume::Compacted => FeedItem::Resync(self.store.state()),
        }
    }
}

#[cfg(test)]
mod tests;
