//! Validates and appends a leader's requests: proposals, membership changes and leader transfers.
//!
//! A request that would cause quorum loss is rejected before it reaches the log.

use bytes::Bytes;
use raft::eraftpb::{self, EntryType, MessageType};
use raft::{ProgressState, StateRole};

use crate::codec;
use crate::config::{ELECTION_TICKS, MEMBER_TEXT_BYTES_MAX, PROMOTE_LAG_ENTRIES_MAX};
use crate::member::Consensus;
use crate::types::{ChangeRefused, Member, MemberChange, Progress, ProposalId, RaftId, Rejected};

impl Consensus {
    /// Returns a member's replication progress, or `None` if this member is not the leader.
    pub fn progress(&self, id: RaftId) -> Option<Progress> {
        self.leadership.as_ref()?;
        let progress = self.raw.raft.prs().get(id.get())?;
        Some(Progress {
            matched: progress.matched,
            last_index: self.last_index(),
            active: self.is_active(id),
            snapshot_pending: progress.state == ProgressState::Snapshot,
        })
    }

    /// Returns the active voter with the longest log, other than this member.
    pub fn best_successor(&self) -> Option<RaftId> {
        self.membership
            .voters
            .iter()
            .copied()
            .filter(|id| *id != self.config.raft_id && self.is_active(*id))
            .max_by_key(|id| self.progress(*id).map(|progress| progress.matched))
    }

    pub(crate) fn check_leader(&self) -> Result<(), Rejected> {
        if self.raw.raft.state == StateRole::Leader {
            return Ok(());
        }
        Err(Rejected::NotLeader { leader: RaftId::new(self.raw.raft.leader_id) })
    }

    pub(crate) fn propose(
        &mut self,
        id: ProposalId,
        term: u64,
        data: Bytes,
    ) -> Result<(), Rejected> {
        self.check_leader()?;
        if term != self.raw.raft.term {
            return Err(Rejected::StaleTerm { current: self.raw.raft.term });
        }
        self.check_ready()?;

        let max = self.config.limits.entry_bytes_max;
        if data.is_empty() || data.len() > max {
            return Err(Rejected::BadSize { bytes: data.len(), max });
        }

        self.append(id, eraftpb::Entry { data, ..Default::default() })
    }

    pub(crate) fn change_membership(
        &mut self,
        id: ProposalId,
        change: &MemberChange,
    ) -> Result<(), Rejected> {
        self.check_leader()?;
        // A change before the first commit of the term could leave two disjoint quorums.
        self.check_ready()?;
        if self.raw.raft.has_pending_conf() {
            return Err(ChangeRefused::InFlight.into());
        }

        match change {
            MemberChange::AddLearner(member) => self.check_add(member)?,
            MemberChange::Promote(learner) => self.check_promote(*learner)?,
            MemberChange::UpdateAddr(member) => self.check_update(member)?,
            MemberChange::Remove(member) => {
                self.check_remove(*member)?;
                if *member == self.config.raft_id {
                    return Err(ChangeRefused::IsLeader(*member).into());
                }
            }
        }

        let mut entry = eraftpb::Entry::default();
        entry.set_entry_type(EntryType::EntryConfChange);
        entry.context = codec::encode_change(change);
        self.append(id, entry)
    }

    pub(crate) fn transfer_leadership(&mut self, to: Option<RaftId>) -> Result<(), Rejected> {
        self.check_leader()?;
        let to = to.or_else(|| self.best_successor()).ok_or(ChangeRefused::NoCandidate)?;
        if to == self.config.raft_id {
            return Err(ChangeRefused::IsLeader(to).into());
        }
        if !self.membership.members.contains_key(&to) {
            return Err(ChangeRefused::UnknownMember(to).into());
        }
        if !self.membership.voters.contains(&to) {
            return Err(ChangeRefused::NotVoter(to).into());
        }
        if !self.is_active(to) {
            return Err(ChangeRefused::NotActive(to).into());
        }

        self.raw.transfer_leader(to.get());
        Ok(())
    }

    fn append(&mut self, id: ProposalId, entry: eraftpb::Entry) -> Result<(), Rejected> {
        if let Some(to) = self.raw.raft.lead_transferee.and_then(RaftId::new) {
            return Err(Rejected::Transferring { to });
        }

        let index = self.last_index() + 1;
        let mut message =
            eraftpb::Message { from: self.config.raft_id.get(), ..Default::default() };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(vec![entry].into());
        // After the checks above, raft-rs drops a proposal only if too much is uncommitted.
        self.raw.step(message).map_err(|_| Rejected::Busy)?;

        assert_eq!(self.last_index(), index, "an accepted proposal is the last entry");
        self.requests.add_proposal(index, self.raw.raft.term, id);
        Ok(())
    }

    fn check_ready(&self) -> Result<(), Rejected> {
        if self.status().ready_term.is_some() { Ok(()) } else { Err(Rejected::NotReady) }
    }

    fn check_add(&self, member: &Member) -> Result<(), ChangeRefused> {
        let id = member.raft_id;
        if self.membership.removed.contains(&id) {
            return Err(ChangeRefused::WasRemoved(id));
        }
        if self.membership.members.contains_key(&id) {
            return Err(ChangeRefused::AlreadyMember(id));
        }
        if let Some(other) = self.membership.member_of_node(&member.node_id) {
            let node_id = member.node_id.clone();
            return Err(ChangeRefused::NodeIsMember { node_id, raft_id: other.raft_id });
        }
        check_texts(member)
    }

    fn check_update(&self, member: &Member) -> Result<(), ChangeRefused> {
        let known = self.membership.members.get(&member.raft_id);
        if known.is_none_or(|known| known.node_id != member.node_id) {
            return Err(ChangeRefused::UnknownMember(member.raft_id));
        }
        check_texts(member)
    }

    fn check_promote(&self, id: RaftId) -> Result<(), ChangeRefused> {
        if !self.membership.learners.contains(&id) {
            return Err(ChangeRefused::NotLearner(id));
        }
        let progress = self.progress(id).ok_or(ChangeRefused::UnknownMember(id))?;
        if !progress.active {
            return Err(ChangeRefused::NotActive(id));
        }

        let behind = progress.last_index.saturating_sub(progress.matched);
        // Never promote a learner with an empty log, because it may leave (`join_timed_out`).
        let has_empty_log = progress.matched == 0;
        if has_empty_log || behind > PROMOTE_LAG_ENTRIES_MAX || progress.snapshot_pending {
            return Err(ChangeRefused::NotCaughtUp { id, behind });
        }
        Ok(())
    }

    fn check_remove(&self, id: RaftId) -> Result<(), ChangeRefused> {
        if !self.membership.members.contains_key(&id) {
            return Err(ChangeRefused::UnknownMember(id));
        }
        if self.membership.is_last_voter(id) {
            return Err(ChangeRefused::LastVoter(id));
        }
        if !self.membership.voters.contains(&id) {
            return Ok(());
        }

        let remaining_voters = self.membership.voters.iter().filter(|voter| **voter != id);
        let active = remaining_voters.clone().filter(|voter| self.is_active(**voter)).count();
        let needed = remaining_voters.count() / 2 + 1;
        if active < needed {
            return Err(ChangeRefused::BreaksQuorum { id, active, needed });
        }
        Ok(())
    }

    /// Whether a member has answered this leader within an election timeout.
    pub(crate) fn is_active(&self, id: RaftId) -> bool {
        let Some(leadership) = &self.leadership else {
            return false;
        };
        let last_response = leadership.last_response.get(&id);
        id == self.config.raft_id
            || last_response.is_some_and(|tick| self.ticks - tick <= ELECTION_TICKS as u64)
    }
}

fn check_texts(member: &Member) -> Result<(), ChangeRefused> {
    let max = MEMBER_TEXT_BYTES_MAX;
    let fits = |text: &str| !text.is_empty() && text.len() <= max;
    if fits(&member.node_id) && fits(&member.addr) {
        return Ok(());
    }
    Err(ChangeRefused::BadMember { max })
}
