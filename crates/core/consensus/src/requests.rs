//! Pending proposals and reads.
//!
//! A proposal is identified by its index and term, so another leader's entry at the same index is
//! never mistaken for it.
//!
//! A read is first *queued*. It then joins a *round*, in which the leader asks a quorum whether it
//! still leads. Once that is *confirmed*, the read waits until the round's index is applied.

use std::collections::BTreeMap;

use crate::config::READS_WAITING_MAX;
use crate::types::{ProposalId, ReadId, ReadReady, Rejected, RequestId};

#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The proposals by log index.
    proposals: BTreeMap<u64, Proposal>,
    /// The term that this member led at the last check for lost proposals.
    led_term: Option<u64>,
    /// Reads that wait for the next read-index round.
    queued: Vec<ReadId>,
    in_flight: Option<ReadRound>,
    /// Confirmed reads, by the index that must be applied first.
    confirmed: BTreeMap<u64, Vec<ReadId>>,
    /// Numbers the rounds, so that a late response cannot confirm a newer round.
    rounds: u64,
}

#[derive(Debug, Clone, Copy)]
struct Proposal {
    term: u64,
    id: ProposalId,
}

/// The reads that share one read-index request.
#[derive(Debug)]
struct ReadRound {
    number: u64,
    reads: Vec<ReadId>,
}

// === impl Requests ===

impl Requests {
    pub(crate) fn add_proposal(&mut self, index: u64, term: u64, id: ProposalId) {
        let replaced = self.proposals.insert(index, Proposal { term, id });
        assert!(
            replaced.is_none_or(|old| old.term < term),
            "one leader appends one entry at an index"
        );
    }

    /// Removes and returns the proposal that a committed entry belongs to.
    pub(crate) fn take_committed(&mut self, index: u64, term: u64) -> Option<ProposalId> {
        let proposal = *self.proposals.get(&index)?;
        if proposal.term != term {
            return None;
        }
        self.proposals.remove(&index);
        Some(proposal.id)
    }

    /// Gives up on proposals of terms other than the one this member leads.
    pub(crate) fn forget_proposals(&mut self, led_term: Option<u64>) -> Vec<ProposalId> {
        let is_same_term = led_term.is_some() && led_term == self.led_term;
        self.led_term = led_term;
        if is_same_term || self.proposals.is_empty() {
            return Vec::new();
        }

        let is_lost = |proposal: &Proposal| Some(proposal.term) != led_term;
        let lost = self.proposals.values().copied().filter(is_lost).map(|lost| lost.id).collect();
        self.proposals.retain(|_, proposal| !is_lost(proposal));
        lost
    }

    /// Queues a read.
    pub(crate) fn queue_read(&mut self, id: ReadId) -> Result<(), Rejected> {
        let in_flight = self.in_flight.as_ref().map_or(0, |round| round.reads.len());
        if self.queued.len() + in_flight >= READS_WAITING_MAX {
            return Err(Rejected::Busy);
        }
        self.queued.push(id);
        Ok(())
    }

    /// Starts a read-index round and returns its number, if reads are queued and no round is in
    /// flight. Reads that arrive during a round share the next one.
    pub(crate) fn next_round(&mut self) -> Option<u64> {
        if self.queued.is_empty() || self.in_flight.is_some() {
            return None;
        }
        self.rounds += 1;
        self.in_flight =
            Some(ReadRound { number: self.rounds, reads: std::mem::take(&mut self.queued) });
        Some(self.rounds)
    }

    /// Records that the quorum confirmed a round, whose reads may be served at `index`.
    pub(crate) fn confirm_round(&mut self, number: u64, index: u64) {
        assert!(
            self.in_flight.as_ref().is_none_or(|round| round.number == self.rounds),
            "only the newest question is out"
        );
        if let Some(round) = self.in_flight.take_if(|round| round.number == number) {
            self.confirmed.entry(index).or_default().extend(round.reads);
        }
    }

    /// Removes the unconfirmed reads. Confirmed reads stay valid under any leader.
    pub(crate) fn forget_reads(&mut self) -> Vec<ReadId> {
        let mut reads = self.in_flight.take().map_or_else(Vec::new, |round| round.reads);
        reads.append(&mut self.queued);
        reads
    }

    /// Reads whose index the caller has applied.
    pub(crate) fn take_ready_reads(&mut self, applied: u64) -> Vec<ReadReady> {
        let mut ready = Vec::new();
        while let Some(first) = self.confirmed.first_entry() {
            if *first.key() > applied {
                break;
            }
            let (index, reads) = first.remove_entry();
            ready.extend(reads.into_iter().map(|id| ReadReady { id, index }));
        }
        ready
    }
}

impl From<ProposalId> for RequestId {
    fn from(id: ProposalId) -> Self {
        Self::Proposal(id)
    }
}

impl From<ReadId> for RequestId {
    fn from(id: ReadId) -> Self {
        Self::Read(id)
    }
}
