//! The reply channels of pending requests. They are closed when the raft node stops.

use std::collections::BTreeMap;

use consensus::{ProposalId, ReadId, Rejected, RequestId};
use tokio::sync::oneshot;

use crate::api::{ChangeError, ProposeError, ReadError};
use crate::apply_thread::OnApplied;
use crate::handle::ReadReply;

/// The pending requests of a raft node.
#[derive(Default)]
pub(crate) struct Requests {
    last_id: u64,
    proposals: BTreeMap<ProposalId, Waiter>,
    reads: BTreeMap<ReadId, Vec<ReadReply>>,
    /// Committed membership changes that are not yet applied, with their indexes.
    changes: Vec<(u64, oneshot::Sender<Result<u64, ChangeError>>)>,
}

/// The reply channel of a proposal, a membership change or a transfer.
pub(crate) enum Waiter {
    /// A proposal.
    Proposal(oneshot::Sender<Result<u64, ProposeError>>),
    /// A membership change, or a transfer, which is answered only if it is rejected.
    Change(oneshot::Sender<Result<u64, ChangeError>>),
}

impl Requests {
    /// Registers a request and returns its ID.
    pub(crate) fn add(&mut self, waiter: Waiter) -> ProposalId {
        self.last_id += 1;
        let id = ProposalId(self.last_id);
        self.proposals.insert(id, waiter);
        id
    }

    /// Returns an ID for a request whose result is ignored.
    pub(crate) fn anonymous(&mut self) -> ProposalId {
        self.last_id += 1;
        ProposalId(self.last_id)
    }

    /// Registers a batch of reads and returns its ID.
    pub(crate) fn add_reads(&mut self, readers: Vec<ReadReply>) -> ReadId {
        self.last_id += 1;
        let id = ReadId(self.last_id);
        self.reads.insert(id, readers);
        id
    }

    /// Handles the commit of a request's entry. For a proposal, returns the callback that the apply
    /// thread calls. A membership change is answered by [`applied`](Self::applied).
    pub(crate) fn delivered(&mut self, id: ProposalId, index: u64) -> Option<OnApplied> {
        match self.proposals.remove(&id)? {
            // The send fails if the caller has stopped waiting.
            Waiter::Proposal(reply) => Some(Box::new(move |index| drop(reply.send(Ok(index))))),
            Waiter::Change(reply) => {
                self.changes.push((index, reply));
                None
            }
        }
    }

    /// Answers the membership changes up to `index`. `Consensus` already knows that they are
    /// applied, so their callers can request the next change at once.
    pub(crate) fn applied(&mut self, index: u64) {
        for (at, reply) in self.changes.extract_if(.., |(at, _)| *at <= index) {
            drop(reply.send(Ok(at)));
        }
    }

    /// Drops the requests whose callers have stopped waiting. That includes successful transfers,
    /// which are never answered.
    pub(crate) fn forget_abandoned(&mut self) {
        self.proposals.retain(|_, waiter| match waiter {
            Waiter::Proposal(reply) => !reply.is_closed(),
            Waiter::Change(reply) => !reply.is_closed(),
        });
    }

    /// Answers a group of reads.
    pub(crate) fn read_ready(&mut self, id: ReadId, index: u64) {
        for reply in self.reads.remove(&id).unwrap_or_default() {
            drop(reply.send(Ok(index)));
        }
    }

    /// Answers a request that was not accepted or whose outcome is unknown.
    pub(crate) fn reject(&mut self, id: RequestId, why: Rejected) {
        match id {
            RequestId::Proposal(id) => match self.proposals.remove(&id) {
                Some(Waiter::Proposal(reply)) => drop(reply.send(Err(why.into()))),
                Some(Waiter::Change(reply)) => drop(reply.send(Err(why.into()))),
                None => {}
            },
            RequestId::Read(id) => {
                for reply in self.reads.remove(&id).unwrap_or_default() {
                    drop(reply.send(Err(ReadError::Rejected(why.clone()))));
                }
            }
        }
    }
}
