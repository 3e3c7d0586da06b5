//! The manager's hold on the tables: committed state for readers, the speculative view for the
//! leader's writers, and the feeds of both. The rules are those of [`Leading`]; here are its lock,
//! its clock and the waiting.
//!
//! No lock here is held across a wait. A writer drafts on the head of the speculative view,
//! hands the encoded transaction to the log while it still holds the view, so that the order of
//! the log is the order of the drafts, and waits for the commit afterwards.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use arc_swap::ArcSwap;
use bytes::Bytes;
pub use leadership::Leadership;
use leadership::{
    Basis, CLOCK_PERIOD, Encode, FeedReader, HISTORY_CHANGES_MAX, Leading, Limits,
    TRANSACTION_BYTES_MAX,
};
use store::{Change, Commit, Commitment, Draft, History, Plan, Resume, State, Transaction};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use crate::clock::{self, Steady, Wall};
use crate::quorum::BoxFuture;

/// Readers hear of what is applied after so many changes at most: far fewer than a feed holds.
const PUBLISHED_CHANGES_MAX: usize = 1_024;

/// How a proposal ends. Dropping it does not take the proposal back.
pub type Proposal = BoxFuture<'static, Result<(), ProposeFailure>>;

/// Why a proposal did not commit, as far as anybody knows.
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

/// Where transactions go to be replicated.
pub trait Log: Send + Sync + 'static {
    /// Appends a proposal made in a leadership. Calls of one leadership are appended in their
    /// order; once one is refused, all later ones of that leadership are, because they build on it.
    fn propose(&self, leadership: Leadership, data: Bytes) -> Proposal;
}

/// Why a write did not happen.
#[derive(Debug, thiserror::Error)]
pub enum WriteError<E> {
    /// This manager does not lead.
    #[error("this manager is not the leader")]
    NotLeader,
    /// The draft was refused by its own checks.
    #[error(transparent)]
    Refused(E),
    /// It does not fit into a log entry.
    #[error(
        "the change takes {bytes} bytes in the log, at most {TRANSACTION_BYTES_MAX} fit; make it \
         smaller, or in several steps"
    )]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The log did not take it, or its fate is unknown.
    #[error(transparent)]
    Log(ProposeFailure),
}

/// A draft that was made.
struct Drafted<R, E> {
    /// Its result, with the proposal if it changes anything, or why it was refused.
    outcome: Result<(R, Option<Proposal>), E>,
    basis: Basis,
}

/// A proposal that is seen through although whoever made it has gone: a refusal that nobody hears
/// of would leave in the speculative view what is not in the log.
struct Followed(Option<Proposal>);

impl Future for Followed {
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

impl Drop for Followed {
    fn drop(&mut self) {
        // Without a runtime the manager is ending, and its view with it.
        if let (Some(proposal), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(proposal);
        }
    }
}

/// A leadership with the clock that tells its time.
struct Timed {
    core: Leading,
    clock: Steady,
}

/// The tables of one manager.
pub struct Ledger {
    committed: ArcSwap<State>,
    committed_version: watch::Sender<u64>,
    /// Version since which the tables differ from those that the log was made from; 0 for never.
    differ_since: AtomicU64,
    feed: Mutex<History>,
    leading: Mutex<Option<Timed>>,
    /// The head moved, or a leadership began or ended.
    moved: Notify,
    /// Something in flight was committed, or a leadership ended.
    room: Notify,
    refused: watch::Sender<Option<(Leadership, String)>>,
    log: Box<dyn Log>,
    encode: Encode,
    wall: Wall,
}

impl Ledger {
    /// The ledger of a manager whose tables are at `state`.
    pub fn new(state: State, log: Box<dyn Log>, encode: Encode) -> Arc<Self> {
        Self::with_clock(state, log, encode, Arc::new(clock::now))
    }

    /// As [`new`](Self::new), with leaderships that begin at the time of `wall`.
    pub fn with_clock(state: State, log: Box<dyn Log>, encode: Encode, wall: Wall) -> Arc<Self> {
        let version = state.version();
        Arc::new(Self {
            committed: ArcSwap::from_pointee(state),
            committed_version: watch::Sender::new(version),
            differ_since: AtomicU64::new(0),
            feed: Mutex::new(History::new(version, HISTORY_CHANGES_MAX)),
            leading: Mutex::new(None),
            moved: Notify::new(),
            room: Notify::new(),
            refused: watch::Sender::new(None),
            log,
            encode,
            wall,
        })
    }

    /// The committed state.
    pub fn state(&self) -> Arc<State> {
        self.committed.load_full()
    }

    /// A reader of the committed feed that starts after the returned state.
    pub fn subscribe(self: &Arc<Self>) -> (Arc<State>, Cursor) {
        // Held, so that state and version are of one moment.
        let _feed = lock(&self.feed);
        let version = self.committed_version.subscribe();
        let state = self.state();
        let cursor = Cursor {
            ledger: self.clone(),
            reader: FeedReader::after(state.version()),
            version,
        };
        (state, cursor)
    }

    /// The commits after version `after` up to version `upto`, if they are still kept.
    pub fn history(&self, after: u64, upto: u64) -> Resume {
        match lock(&self.feed).after(after, usize::MAX) {
            Resume::Commits(mut commits) => {
                commits.retain(|c| c.version <= upto);
                Resume::Commits(commits)
            }
            Resume::Compacted => Resume::Compacted,
        }
    }

    /// The committed feed. Commits wait while it is held.
    pub fn feed(&self) -> MutexGuard<'_, History> {
        lock(&self.feed)
    }

    /// Begins a leadership; everything in the log before it is applied.
    pub fn lead(&self, leadership: Leadership) {
        let mut leading = self.leading();
        let state = State::clone(&self.state());
        let wall = (self.wall)();
        let core = Leading::new(leadership, state, wall, self.encode, Limits::default());
        let clock = Steady::at(core.began());
        *leading = Some(Timed { core, clock });
        self.moved.notify_waiters();
    }

    /// Ends leadership; what is in flight is forgotten here, whether it commits or not.
    pub fn follow(&self) {
        *self.leading() = None;
        self.moved.notify_waiters();
        self.room.notify_waiters();
    }

    /// The present leadership of this manager, if it leads.
    pub fn leadership(&self) -> Option<Leadership> {
        self.leading().as_ref().map(|l| l.core.leadership())
    }

    /// The clock of a leadership; `None` if it is over.
    pub fn clock(&self, leadership: Leadership) -> Option<Steady> {
        self.during(leadership, |l| l.clock)
    }

    /// Waits until the time of a leadership has been far behind the machine's clock for a while.
    pub async fn is_behind(&self, leadership: Leadership) {
        let look = |l: &mut Timed| l.core.is_behind(l.clock.now(), (self.wall)());
        loop {
            tokio::time::sleep(CLOCK_PERIOD).await;
            if self.during(leadership, look) == Some(true) {
                return;
            }
        }
    }

    /// Drafts a transaction with `edit`, proposes it and waits until it is committed.
    ///
    /// # Errors
    /// If this manager does not lead, `edit` refuses, or the log does.
    pub async fn write<R, E>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, E>,
    ) -> Result<R, WriteError<E>> {
        self.write_confirmed(edit, |_| std::future::ready(true))
            .await
    }

    /// As [`write`](Self::write), for callers to whom a refusal is an answer: it was judged by what
    /// may never be committed, or by what another leader has changed since. So it is given only
    /// when everything that it was judged by is committed and `confirm` says that the leader of
    /// that leadership still led after it was judged. The same holds for an edit that changes
    /// nothing.
    ///
    /// # Errors
    /// As `write`; [`WriteError::NotLeader`] also for what cannot be confirmed.
    pub async fn write_confirmed<R, E, F: Future<Output = bool>>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, E>,
        confirm: impl FnOnce(Leadership) -> F,
    ) -> Result<R, WriteError<E>> {
        let mut edit = Some(edit);
        let drafted = loop {
            let room = self.room.notified();
            if let Some(drafted) = self.draft(&mut edit)? {
                break drafted;
            }
            room.await;
        };
        let answer = match drafted.outcome {
            Ok((result, Some(proposal))) => {
                return proposal.await.map(|()| result).map_err(WriteError::Log);
            }
            Ok((result, None)) => Ok(result),
            Err(refusal) => Err(WriteError::Refused(refusal)),
        };
        if self.is_settled(drafted.basis).await && confirm(drafted.basis.leadership).await {
            answer
        } else {
            Err(WriteError::NotLeader)
        }
    }

    /// Waits until everything that a draft was made on is committed; `false` if the leadership
    /// ended before.
    async fn is_settled(&self, basis: Basis) -> bool {
        loop {
            let moved = self.room.notified();
            // In this order: what is committed after a leadership may be another's.
            let committed = *self.committed_version.borrow();
            if let Some(is_committed) = basis.is_committed(self.leadership(), committed) {
                return is_committed;
            }
            moved.await;
        }
    }

    /// Drafts and proposes; `None` while too much is in flight, and then `edit` is untouched.
    fn draft<R, E>(
        &self,
        edit: &mut Option<impl FnOnce(&mut Draft) -> Result<R, E>>,
    ) -> Result<Option<Drafted<R, E>>, WriteError<E>> {
        let mut guard = self.leading();
        let leading = guard.as_mut().ok_or(WriteError::NotLeader)?;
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
                let entry = accepted.map_err(|e| WriteError::TooLarge { bytes: e.bytes })?;
                Ok((result, Some(self.propose(basis.leadership, entry))))
            }
            Err(refusal) => Err(refusal),
        };
        Ok(Some(Drafted { outcome, basis }))
    }

    /// Called under the lock of the head, so that the log gets entries in their order.
    fn propose(&self, leadership: Leadership, data: Bytes) -> Proposal {
        let outcome = self.log.propose(leadership, data);
        self.moved.notify_waiters();
        let refused = self.refused.clone();
        Box::pin(Followed(Some(Box::pin(async move {
            let outcome = outcome.await;
            if let Err(ProposeFailure::Refused(why)) = &outcome {
                refused.send_replace(Some((leadership, why.clone())));
            }
            outcome
        }))))
    }

    /// Waits until the log refused a proposal of a leadership, and says why it did. What was
    /// drafted in the leadership after it is worthless then.
    pub async fn refusal(&self, leadership: Leadership) -> String {
        let mut refused = self.refused.subscribe();
        let of_leadership =
            |r: &Option<(Leadership, String)>| r.as_ref().is_some_and(|r| r.0 == leadership);
        match refused.wait_for(of_leadership).await.map(|r| r.clone()) {
            Ok(Some((_, why))) => why,
            _ => std::future::pending().await,
        }
    }

    /// Proposes what still fits of a plan, and forgets about the rest.
    ///
    /// Returns the proposals, oldest first, and how many steps were dropped; `None` if the
    /// leadership is over.
    pub fn propose_plan(
        &self,
        leadership: Leadership,
        plan: Plan,
    ) -> Option<(Vec<Proposal>, usize)> {
        let mut proposals = Vec::new();
        let mut dropped = 0;
        let mut steps = plan.steps.into_iter().peekable();
        while steps.peek().is_some() {
            let accepted = self.during(leadership, |l| {
                let mut accepted = l.core.accept_steps(&mut steps, l.clock.now());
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

    /// The head of a leadership, and what led to it since version `seen`; `None` if the leadership
    /// is over. For the pipeline alone.
    pub fn head(&self, leadership: Leadership, seen: u64) -> Option<Head> {
        self.during(leadership, |l| Head {
            state: l.core.head().clone(),
            clock: l.clock,
            news: l.core.news(seen),
        })
    }

    /// Waits until the head of a leadership is newer than `seen`, or the leadership is over.
    pub async fn head_moved(&self, leadership: Leadership, seen: u64) {
        self.wait(&self.moved, leadership, |l| l.head().version() > seen)
            .await;
    }

    /// Waits until fewer than half the allowed transactions are in flight, or the leadership is
    /// over.
    pub async fn is_roomy(&self, leadership: Leadership) {
        self.wait(&self.room, leadership, |l| l.has_room_for_plans())
            .await;
    }

    /// Waits until something holds that changes only when `news` are told, or a leadership is over.
    async fn wait(&self, news: &Notify, leadership: Leadership, holds: impl Fn(&Leading) -> bool) {
        loop {
            let told = news.notified();
            if self.during(leadership, |l| holds(&l.core)) != Some(false) {
                return;
            }
            told.await;
        }
    }

    /// Applies committed entries, each with its term and a way to read its transaction, which the
    /// leader that made it need not do. Readers get them together.
    ///
    /// # Panics
    /// If an entry does not follow from the tables: managers have diverged, and going on would
    /// spread the damage.
    pub fn apply<D: FnOnce() -> Transaction>(&self, entries: impl IntoIterator<Item = (u64, D)>) {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let mut state = State::clone(&self.state());
            let (mut commits, mut changes) = (Vec::new(), 0);
            while changes < PUBLISHED_CHANGES_MAX
                && let Some((term, decode)) = entries.next()
            {
                let done = self.after(state, term, decode);
                changes += done.commit.changes.len();
                commits.push(done.commit);
                state = done.state;
            }
            self.publish(Arc::new(state), commits);
        }
    }

    /// What comes of the entry that follows a state.
    fn after(&self, state: State, term: u64, decode: impl FnOnce() -> Transaction) -> Commitment {
        let commit = |l: &mut Timed| l.core.commit(term, state.version() + 1);
        if let Some(own) = self.leading().as_mut().and_then(commit) {
            return own;
        }
        let tx = decode();
        let applied = state.applied(&tx);
        let (state, commit) =
            applied.unwrap_or_else(|e| panic!("a committed entry cannot be applied: {e}"));
        self.compare(&state, &tx);
        let commit = Arc::new(commit);
        Commitment { state, commit }
    }

    /// Notes when the tables come to something else than where the transaction was made. That does
    /// not stop the manager: the tables that are wrong may be those of the leader, and then all
    /// others would stop.
    fn compare(&self, state: &State, tx: &Transaction) {
        if !tx.made(state) && self.differ_since().is_none() {
            self.differ_since.store(tx.version, Ordering::Relaxed);
            tracing::error!(
                version = tx.version,
                "the cluster state of this manager differs from that of the leader, so one of the \
                 two is wrong; `swarmctl cluster status` on each manager shows which: demote the \
                 odd one and promote it again, which gives it the state of the others"
            );
        }
    }

    /// Version since which the tables of this manager differ from those of whoever led; `None` as
    /// long as they do not.
    pub fn differ_since(&self) -> Option<u64> {
        Some(self.differ_since.load(Ordering::Relaxed)).filter(|version| *version > 0)
    }

    fn publish(&self, state: Arc<State>, commits: Vec<Arc<Commit>>) {
        let version = state.version();
        let mut feed = lock(&self.feed);
        commits.into_iter().for_each(|commit| feed.push(commit));
        // Freed when the lock is.
        let _before = self.committed.swap(state);
        // Told before the lock is free: whoever reads the feed then knows that this was in it, and
        // does not look for it again.
        self.committed_version.send_replace(version);
        drop(feed);
        self.room.notify_waiters();
    }

    /// Replaces everything by a state received from the leader.
    pub fn restore(&self, state: State) {
        let version = state.version();
        let mut feed = lock(&self.feed);
        *feed = History::new(version, HISTORY_CHANGES_MAX);
        self.differ_since.store(0, Ordering::Relaxed);
        self.committed.store(Arc::new(state));
        self.committed_version.send_replace(version);
    }

    /// Does something under the lock of a leadership; `None` if it is over.
    fn during<T>(&self, leadership: Leadership, work: impl FnOnce(&mut Timed) -> T) -> Option<T> {
        let mut leading = self.leading();
        let present = leading.as_mut();
        present
            .filter(|l| l.core.leadership() == leadership)
            .map(work)
    }

    fn leading(&self) -> MutexGuard<'_, Option<Timed>> {
        lock(&self.leading)
    }
}

/// A poisoned lock means that a holder panicked; the panic stops the manager, and until it has,
/// readers may go on.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|e| e.into_inner())
}

/// The speculative head, and what led to it.
pub struct Head {
    /// Committed state plus everything in flight.
    pub state: State,
    /// The time of the leadership.
    pub clock: Steady,
    /// The commits since the version asked for.
    pub news: Resume,
}

/// A reader of the committed feed.
pub struct Cursor {
    ledger: Arc<Ledger>,
    reader: FeedReader,
    version: watch::Receiver<u64>,
}

/// What a reader of the committed feed gets.
pub enum FeedItem {
    /// The commits since the last call, and the state after them.
    Commits(Vec<Arc<Commit>>, Arc<State>),
    /// The reader fell behind, or the tables were replaced: everything may have changed.
    Afresh(Arc<State>),
}

impl Cursor {
    /// Waits for what comes after what was last seen. Safe to cancel: nothing is lost.
    ///
    /// Returns `None` when the manager is gone.
    pub async fn next(&mut self) -> Option<FeedItem> {
        let seen = self.seen();
        self.version.wait_for(|v| *v != seen).await.ok()?;
        Some(self.take())
    }

    /// Waits for a change of interest and returns the state after it. A reader that fell behind is
    /// not told what changed: any may have. Safe to cancel.
    ///
    /// Returns `None` when the manager is gone.
    pub async fn next_where(&mut self, is_wanted: impl Fn(&Change) -> bool) -> Option<Arc<State>> {
        loop {
            match self.next().await? {
                FeedItem::Afresh(state) => return Some(state),
                FeedItem::Commits(commits, state) => {
                    let mut changes = commits.iter().flat_map(|commit| &commit.changes);
                    if changes.any(&is_wanted) {
                        return Some(state);
                    }
                }
            }
        }
    }

    /// What came after what was last seen, if anything did.
    pub fn try_next(&mut self) -> Option<FeedItem> {
        let newest = *self.version.borrow_and_update();
        (newest != self.seen()).then(|| self.take())
    }

    /// The version last seen.
    pub fn seen(&self) -> u64 {
        self.reader.seen()
    }

    fn take(&mut self) -> FeedItem {
        let feed = lock(&self.ledger.feed);
        match self.reader.take(&feed) {
            Resume::Commits(commits) => FeedItem::Commits(commits, self.ledger.state()),
            Resume::Compacted => FeedItem::Afresh(self.ledger.state()),
        }
    }
}

#[cfg(test)]
mod tests;
