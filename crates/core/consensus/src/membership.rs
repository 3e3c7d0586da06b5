//! Applies membership changes.
//!
//! The result depends only on the committed log, so all members have the same membership at the
//! same index.

use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};

use crate::types::{Member, MemberChange, Membership, RaftId};

/// What a change means for the raft library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RaftChange {
    /// The raft-rs configuration must be changed for this member.
    Config(ConfChangeType, RaftId),
    /// The raft-rs configuration is unaffected.
    None,
}

impl Membership {
    /// Applies a committed change. It has no effect if the member is unknown or was removed, or if
    /// it would remove the last voter.
    pub(crate) fn apply(&mut self, change: &MemberChange) -> RaftChange {
        match change {
            MemberChange::AddLearner(member) => self.add_learner(member),
            MemberChange::Promote(id) => self.promote(*id),
            MemberChange::UpdateAddr(member) => {
                if let Some(known) = self.members.get_mut(&member.raft_id) {
                    known.addr.clone_from(&member.addr);
                }
                RaftChange::None
            }
            MemberChange::Remove(id) => self.remove(*id),
        }
    }

    fn add_learner(&mut self, member: &Member) -> RaftChange {
        let id = member.raft_id;
        if self.members.contains_key(&id) || self.removed.contains(&id) {
            return RaftChange::None;
        }
        self.members.insert(id, member.clone());

        // The first member starts as a voter, because no leader exists to promote it.
        if self.voters.is_empty() {
            self.voters.insert(id);
            return RaftChange::Config(ConfChangeType::AddNode, id);
        }

        self.learners.insert(id);
        RaftChange::Config(ConfChangeType::AddLearnerNode, id)
    }

    fn remove(&mut self, id: RaftId) -> RaftChange {
        if self.is_last_voter(id) || self.members.remove(&id).is_none() {
            return RaftChange::None;
        }

        self.voters.remove(&id);
        self.learners.remove(&id);
        self.removed.insert(id);
        assert!(self.is_consistent(), "a removal leaves a voter, and no trace but the id");
        RaftChange::Config(ConfChangeType::RemoveNode, id)
    }

    fn promote(&mut self, id: RaftId) -> RaftChange {
        if !self.learners.remove(&id) {
            return RaftChange::None;
        }
        self.voters.insert(id);
        assert!(self.is_consistent(), "a voter is no learner");
        RaftChange::Config(ConfChangeType::AddNode, id)
    }

    pub(crate) fn is_last_voter(&self, id: RaftId) -> bool {
        self.voters.len() == 1 && self.voters.contains(&id)
    }

    /// Returns whether the sets agree with each other and there is at least one voter.
    pub(crate) fn is_consistent(&self) -> bool {
        let known = self.voters.iter().chain(&self.learners);
        !self.voters.is_empty()
            && self.voters.is_disjoint(&self.learners)
            && known.clone().count() == self.members.len()
            && known
                .clone()
                .all(|id| self.members.get(id).is_some_and(|member| member.raft_id == *id))
            && known.clone().all(|id| !self.removed.contains(id))
    }

    /// Converts the membership to a raft-rs configuration.
    pub(crate) fn conf_state(&self) -> ConfState {
        let mut state = ConfState::default();
        state.set_voters(self.voters.iter().map(|id| id.get()).collect());
        state.set_learners(self.learners.iter().map(|id| id.get()).collect());
        state
    }
}

impl RaftChange {
    /// Returns the raft-rs configuration change, if one is needed.
    pub(crate) fn conf_change(self) -> Option<ConfChange> {
        let RaftChange::Config(kind, id) = self else {
            return None;
        };
        let mut change = ConfChange::default();
        change.set_change_type(kind);
        change.node_id = id.get();
        Some(change)
    }
}
