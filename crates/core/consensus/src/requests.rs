//! Pending proposals and reads.
//!
//! A proposal is identified by its index and term, so another leader's entry at the same index is
//! never mistaken for it.

use std::collections::BTreeMap;

use crate::config::READS_WAITING_MAX;
use crate::types::{ProposalId, ReadId, ReadReady, Rejected, RequestId};

#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The term and ID of each proposal, by log index.
    proposals: BTreeMap<u64, (u64, ProposalId)>,
    /// The term that this member led at the last check for lost proposals.
    led: Option<u64>,
    /// Reads that wait for the next read-index round.
    queued: Vec<ReadId>,
    /// The round in flight, and its reads.
    in_flight: Option<(u64, Vec<ReadId>)>,
    /// Confirmed reads, by the index that must be applied first.
    confirmed: BTreeMap<u64, Vec<ReadId>>,
    /// Numbers the rounds, so that a late response cannot confirm a newer round.
    rounds: u64,
}

// === impl Requests ===

impl Requests {
    pub(crate) fn proposed(&mut self, index: u64, term: u64, id: ProposalId) {
        let replaced = self.proposals.insert(index, (term, id));
        assert!(
            replaced.is_none_or(|(old_term, _)| old_term < term),
            "one leader appends one entry at an index"
        );
    }

    /// Removes and returns the proposal that a committed entry belongs to.
    pub(crate) fn committed(&mut self, index: u64, term: u64) -> Option<ProposalId> {
        let (proposed_term, id) = *self.proposals.get(&index)?;
        if proposed_term != term {
            return None;
        }
        self.proposals.remove(&index);
        Some(id)
    }

    /// Gives up on proposals of terms other than the one this member leads.
    pub(crate) fn forget_proposals(&mut self, leads: Option<u64>) -> Vec<ProposalId> {
        let is_same_term = std::mem::replace(&mut self.led, leads) == leads && leads.is_some();
        if is_same_term || self.proposals.is_empty() {
            return Vec::new();
        }
        let lost = |term: u64| Some(term) != leads;
        let ids = self.proposals.values().filter(|(t, _)| lost(*t)).map(|(_, id)| *id).collect();
        self.proposals.retain(|_, (term, _)| !lost(*term));
        ids
    }

    /// Queues a read.
    pub(crate) fn read(&mut self, id: ReadId) -> Result<(), Rejected> {
        let in_flight = self.in_flight.as_ref().map_or(0, |(_, reads)| reads.len());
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
        self.in_flight = Some((self.rounds, std::mem::take(&mut self.queued)));
        Some(self.rounds)
    }

    /// Records that the quorum confirmed a round, whose reads may be served at `index`.
    pub(crate) fn answered(&mut self, round: u64, index: u64) {
        assert!(
            self.in_flight.as_ref().is_none_or(|(in_flight, _)| *in_flight == self.rounds),
            "only the newest question is out"
        );
        if let Some((_, reads)) = self.in_flight.take_if(|(in_flight, _)| *in_flight == round) {
            self.confirmed.entry(index).or_default().extend(reads);
        }
    }

    /// Removes the unconfirmed reads. Confirmed reads stay valid under any leader.
    pub(crate) fn forget_reads(&mut self) -> Vec<ReadId> {
        let mut reads = self.in_flight.take().map_or_else(Vec::new, |(_, reads)| reads);
        reads.append(&mut self.queued);
        reads
    }

    /// Reads whose index the caller has applied.
    pub(crate) fn readable(&mut self, applied: u64) -> Vec<ReadReady> {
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
