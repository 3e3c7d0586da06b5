//! Decides whether to accept a peer's notice that this member was removed.
//!
//! A member that accepts the notice stops and sets its log aside. A peer that forced a new cluster
//! sends the notice to all other members, with its *fork*: the end of its log at that time.
//! Accepting every notice could therefore destroy a live quorum, or writes that the peer never had.
//! The sender of a rejected notice is called a *rival*. See "Removal notices" in
//! `design/consensus.md`.

use crate::config::ELECTION_TICKS;
use crate::member::{Consensus, Rejection};
use crate::types::{LogPosition, RaftId, Removal};

/// Ticks for which a rival is remembered. A running rival repeats its notice on every call.
const RIVAL_TICKS: u64 = 100;

/// Ticks without a leader after which a member abandons writes that are not known to be committed.
/// This allows for several elections.
const UNCOMMITTED_WAIT_TICKS: u64 = 6 * ELECTION_TICKS as u64;

impl LogPosition {
    /// Whether a log that ends at `end` lacks this entry.
    fn is_past(self, end: Self) -> bool {
        self.index > end.index || self.term > end.term
    }
}

impl Consensus {
    pub(crate) fn handle_removal_notice(&mut self, by: RaftId, fork: Option<LogPosition>) {
        debug_assert_ne!(by, self.config.raft_id, "others say so");
        if self.removal != Removal::No {
            // The notice only confirms what this member already knows.
            return self.note_removal(Removal::Done);
        }

        let accepts = match fork {
            // The new cluster lacks a committed write.
            Some(fork) if self.newest_write.is_past(fork) => false,
            // It is too early to decide. The sender repeats its notice.
            Some(fork) if self.may_yet_commit_past(fork) => return,
            Some(_) => true,
            None if self.raw.raft.leader_id == by.get() => true,
            // Rejecting is safe: a member that really was removed soon loses its leader, campaigns,
            // and is notified again.
            None => !self.has_quorum_contact() && self.rival().is_none(),
        };

        if accepts {
            self.note_removal(Removal::Done);
        } else if fork.is_some() || self.leadership.is_some() {
            self.rejected_notice = Some(Rejection { sender: by, tick: self.ticks });
        }
    }

    /// Returns the member whose removal notice was recently rejected.
    pub(crate) fn rival(&self) -> Option<RaftId> {
        self.recent_sender(self.rejected_notice)
    }

    /// Returns the sender of a rejected message, unless it has been silent for a while.
    pub(crate) fn recent_sender(&self, rejection: Option<Rejection>) -> Option<RaftId> {
        let Rejection { sender, tick } = rejection?;
        (self.ticks < tick + RIVAL_TICKS).then_some(sender)
    }

    /// Returns whether the log has a write after `fork` that may still be committed.
    ///
    /// The commit index is written lazily, so the last acknowledged write looks uncommitted after a
    /// power cut. If a quorum has the write, the next election commits it.
    fn may_yet_commit_past(&self, fork: LogPosition) -> bool {
        let wait = UNCOMMITTED_WAIT_TICKS * self.patience.factor(self.ticks);
        let expects_commit = self.leadership.is_some() || self.ticks < self.leader_seen_at + wait;
        expects_commit && self.raw.store().last_write().is_some_and(|last| last.is_past(fork))
    }

    fn has_quorum_contact(&self) -> bool {
        if self.leadership.is_none() {
            return self.raw.raft.leader_id != raft::INVALID_ID
                && self.ticks < self.leader_seen_at + ELECTION_TICKS as u64;
        }

        let active = self.membership.voters.iter().filter(|id| self.is_active(**id));
        active.count() >= self.membership.quorum()
    }
}
