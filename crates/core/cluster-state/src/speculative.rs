//! The leader's view: committed state plus everything proposed and not yet committed.
//!
//! A transaction is applied to the head of this view before it is proposed, so it does not wait for
//! earlier ones to commit. The view is discarded when the leader steps down. It is also discarded
//! when raft rejects a proposal, because later transactions depend on that one.

use std::collections::VecDeque;
use std::sync::Arc;

use types::Timestamp;

use crate::action::{Action, Transaction};
use crate::change::Commit;
use crate::error::ApplyError;
use crate::plan::Draft;
use crate::state::State;

/// The result of a committed transaction.
#[derive(Debug, Clone)]
pub struct CommittedState {
    /// The resulting state.
    pub state: State,
    /// The changes.
    pub commit: Arc<Commit>,
}

/// Committed state plus everything in flight, for one term.
#[derive(Debug)]
pub struct Speculative {
    term: u64,
    committed: u64,
    head: State,
    in_flight: VecDeque<CommittedState>,
}

impl Speculative {
    /// The view of a leader that has applied everything committed before its term.
    pub fn new(term: u64, committed: State) -> Self {
        Self { term, committed: committed.version(), head: committed, in_flight: VecDeque::new() }
    }

    /// The term whose leader this view belongs to.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Committed state plus everything in flight.
    pub fn head(&self) -> &State {
        &self.head
    }

    /// Transactions proposed and not yet committed.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Checks the actions against the head and applies them to it. The returned transaction
    /// must be the next proposal of this term.
    ///
    /// # Errors
    /// Returns the error of the first invalid action, and leaves the view unchanged.
    pub fn propose(
        &mut self,
        at: Timestamp,
        actions: Vec<Action>,
    ) -> Result<(Transaction, Arc<Commit>), ApplyError> {
        let mut tx = Transaction {
            digest: None,
            version: self.head.version() + 1,
            at: self.head.next_timestamp(at),
            actions,
        };
        let commit = Arc::new(self.head.apply(&tx)?);
        tx.digest = Some(self.head.digest());
        self.in_flight
            .push_back(CommittedState { state: self.head.clone(), commit: commit.clone() });
        Ok((tx, commit))
    }

    /// Accepts a transaction that was drafted on the head. The returned transaction must be the
    /// next proposal of this term.
    ///
    /// # Panics
    /// Panics if the draft is not based on the current head. Lock the view while drafting.
    pub fn accept(&mut self, draft: Draft) -> (Transaction, Arc<Commit>) {
        let (tx, commit, state) = draft.finish();
        (tx, self.accept_finished(commit, state))
    }

    /// Like [`accept`](Self::accept), but takes the results of [`Draft::finish`]. The draft's
    /// transaction must be the next proposal of this term.
    ///
    /// # Panics
    /// Panics if the draft is not based on the current head.
    pub fn accept_finished(&mut self, commit: Commit, state: State) -> Arc<Commit> {
        assert_eq!(commit.version, self.head.version() + 1, "drafts are made on the head");
        let commit = Arc::new(commit);
        self.head = state.clone();
        self.in_flight.push_back(CommittedState { state, commit: commit.clone() });
        commit
    }

    /// Marks the oldest transaction in flight as committed if it has this `version`. Returns its
    /// result, so that the leader does not apply it again.
    pub fn commit(&mut self, version: u64) -> Option<CommittedState> {
        if self.in_flight.front()?.commit.version != version {
            return None;
        }
        assert_eq!(version, self.committed + 1, "commits come in order");
        assert_eq!(
            self.committed + self.in_flight.len() as u64,
            self.head.version(),
            "the head is what is committed and what is in flight"
        );
        self.committed = version;
        self.in_flight.pop_front()
    }

    /// The last committed version.
    pub fn committed(&self) -> u64 {
        self.committed
    }
}
