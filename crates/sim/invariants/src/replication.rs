//! Invariants of raft members and their messages (R2, R3, R4, R5, R9).

use std::collections::BTreeMap;

use consensus::{HardState, Membership, Message, MessageKind, RaftId};

use crate::{Verdict, must};

/// The term and log indexes of a running member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// Its term.
    pub term: u64,
    /// Index of the last entry that it has applied.
    pub applied: u64,
    /// Index of the last entry that it knows to be committed.
    pub commit: u64,
    /// Index of its last entry.
    pub last: u64,
}

/// Checks the raft invariants across all members.
#[derive(Debug, Default)]
pub struct Replication {
    leaders: BTreeMap<u64, RaftId>,
    votes: BTreeMap<(RaftId, u64), RaftId>,
    /// Every entry that was applied anywhere.
    history: BTreeMap<u64, CommittedEntry>,
    positions: BTreeMap<RaftId, Position>,
}

/// A committed entry.
#[derive(Debug, Clone, Copy)]
struct CommittedEntry {
    /// The term it was proposed in.
    term: u64,
    /// Hash of its content.
    hash: u64,
    /// The term of the first member that applied the entry. The entry was committed in this term at
    /// the latest, which can be much later than the term in which it was proposed.
    known_in: u64,
}

impl Replication {
    /// R3: records that a member in term `known_in` applied an entry with this content hash.
    ///
    /// # Errors
    /// Fails if another member applied a different entry at the same index.
    pub fn applied(
        &mut self,
        (id, known_in): (RaftId, u64),
        (index, term): (u64, u64),
        hash: u64,
    ) -> Verdict {
        let committed_entry = CommittedEntry { term, hash, known_in };
        let known = *self.history.entry(index).or_insert(committed_entry);
        must!(
            (known.term, known.hash) == (term, hash),
            "R3",
            "member {id} applied another entry of term {term} at {index} than others, of term {}",
            known.term
        );
        Ok(())
    }

    /// R2, R3, R9: records that a member leads a term. It must have all entries that were committed
    /// in earlier terms. It may lack later ones: a paused member can win an old term late, but then
    /// cannot commit anything.
    ///
    /// # Errors
    /// Fails if the term has another leader, or if this one was removed or lacks committed entries.
    pub fn leads(
        &mut self,
        id: RaftId,
        (term, last): (u64, u64),
        membership: &Membership,
    ) -> Verdict {
        let known = *self.leaders.entry(term).or_insert(id);
        must!(known == id, "R2", "members {known} and {id} lead term {term}");
        let removed = membership.removed.contains(&id);
        must!(!removed, "R9", "member {id} leads after its removal");
        let mut history = self.history.iter().rev();
        let earlier = history.find(|(_, committed_entry)| committed_entry.known_in < term);
        let committed = earlier.map_or(0, |(index, _)| *index);
        must!(
            last >= committed,
            "R3",
            "leader {id} ends at {last} and lacks committed entry {committed}"
        );
        Ok(())
    }

    /// R2, R5: checks an outgoing message against the sender's durable hard state and last index.
    ///
    /// # Errors
    /// Fails if it acknowledges state that is not durable, or is a second vote in a term.
    pub fn sends(&mut self, message: &Message, disk: (HardState, u64)) -> Verdict {
        let (from, term, kind) = (message.from, message.term, message.kind);
        let (state, last) = disk;
        if matches!(kind, MessageKind::RequestPreVote | MessageKind::RequestPreVoteResponse) {
            // Pre-votes name a term that no member has entered yet.
            return Ok(());
        }
        must!(
            state.term >= term,
            "R5",
            "{kind:?} of member {from} speaks of term {term}, its disk of {}",
            state.term
        );
        let vote = match kind {
            MessageKind::RequestVote => Some(from),
            MessageKind::RequestVoteResponse if !message.reject => Some(message.to),
            _ => None,
        };
        if let Some(candidate) = vote {
            let written = state.term > term || state.vote == Some(candidate);
            must!(written, "R5", "member {from} sent an unwritten vote in term {term}");
            let before = *self.votes.entry((from, term)).or_insert(candidate);
            must!(before == candidate, "R2", "member {from} voted twice in term {term}");
        }
        // Only acknowledgements of the term on disk are checked. A response to an earlier leader
        // may refer to entries that a later leader replaced within the same disk write. That is
        // safe, because the later term keeps the earlier leader from committing those entries.
        let counts = kind == MessageKind::AppendResponse && !message.reject && state.term == term;
        must!(
            !counts || last >= message.index,
            "R5",
            "member {from} acknowledged {} with {last} on its disk",
            message.index
        );
        Ok(())
    }

    /// R4: records the position of a running member.
    ///
    /// # Errors
    /// Fails if its indexes are inconsistent or have decreased.
    pub fn check_position(&mut self, id: RaftId, now: Position) -> Verdict {
        must!(
            now.applied <= now.commit && now.commit <= now.last,
            "R4",
            "member {id} applied {}, committed {}, has {}",
            now.applied,
            now.commit,
            now.last
        );
        let before = self.positions.insert(id, now).unwrap_or_default();
        must!(
            before.term <= now.term && before.commit <= now.commit && before.applied <= now.applied,
            "R4",
            "member {id} went back from {before:?} to {now:?}"
        );
        Ok(())
    }

    /// Records a restart, after which a member's position may be lower.
    pub fn restarted(&mut self, id: RaftId) {
        self.positions.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lead(members: &mut Replication, id: u64, term: u64, last: u64) -> Verdict {
        let id = RaftId::new(id).unwrap();
        members.leads(id, (term, last), &Membership::default())
    }

    #[test]
    fn detects_leader_without_committed_entries() {
        let mut members = Replication::default();
        let first = RaftId::new(1).unwrap();
        members.applied((first, 2), (7, 2), 0).unwrap();
        lead(&mut members, 2, 3, 7).unwrap();
        let seen = lead(&mut members, 3, 4, 6).unwrap_err();
        assert_eq!(seen.rule, "R3", "{seen}");
    }

    #[test]
    fn leader_of_old_term_may_lack_entries_committed_in_later_term() {
        let mut members = Replication::default();
        let later = RaftId::new(1).unwrap();
        lead(&mut members, 1, 5, 7).unwrap();
        members.applied((later, 5), (7, 3), 0).unwrap();
        lead(&mut members, 2, 4, 6).unwrap();
        let seen = lead(&mut members, 3, 6, 6).unwrap_err();
        assert_eq!(seen.rule, "R3", "{seen}");
    }

    #[test]
    fn detects_removed_leader() {
        let id = RaftId::new(3).unwrap();
        let membership = Membership { removed: [id].into(), ..Membership::default() };
        let mut members = Replication::default();
        let seen = members.leads(id, (2, 0), &membership).unwrap_err();
        assert_eq!(seen.rule, "R9", "{seen}");
    }
}
