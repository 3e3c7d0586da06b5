//! Raft members, and whether removing one keeps a quorum.

use std::sync::Arc;

use dispatcher::Manager;
use dispatcher::limits::MANAGER_WEIGHT;
use types::NodeId;

/// A raft member as this manager sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its raft ID.
    pub raft_id: u64,
    /// Its node.
    pub node_id: NodeId,
    /// Address where other managers and agents reach it.
    pub addr: String,
    /// Whether it leads.
    pub leader: bool,
    /// Whether it votes; a learner does not yet.
    pub voter: bool,
    /// Whether it answered lately, as far as this manager knows.
    pub reachable: bool,
    /// The highest index known to be in its log. Followers do not know it, and report 0.
    pub match_index: u64,
}

/// Returns the raft member of a node.
pub fn member_of(members: &[Member], node: NodeId) -> Option<&Member> {
    members.iter().find(|member| member.node_id == node)
}

/// Returns the managers to announce to agents, which are the voters.
pub fn announced(members: &[Member]) -> Arc<[Manager]> {
    members
        .iter()
        .filter(|member| member.voter)
        .map(|member| Manager {
            node: member.node_id,
            addr: member.addr.clone(),
            weight: MANAGER_WEIGHT,
        })
        .collect()
}

/// Whether a majority of the remaining voters is reachable after `node` has left.
pub fn has_quorum_without(members: &[Member], node: NodeId) -> bool {
    let remaining: Vec<_> =
        members.iter().filter(|member| member.voter && member.node_id != node).collect();
    let reachable = remaining.iter().filter(|member| member.reachable).count();
    !remaining.is_empty() && reachable > remaining.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(reachable: &[bool]) -> Vec<Member> {
        let member = |(i, reachable): (usize, &bool)| Member {
            raft_id: i as u64 + 1,
            node_id: NodeId::from_u128(i as u128 + 1).unwrap(),
            addr: String::new(),
            leader: i == 0,
            voter: true,
            reachable: *reachable,
            match_index: 0,
        };
        reachable.iter().enumerate().map(member).collect()
    }

    #[test]
    fn detects_removal_that_loses_quorum() {
        let id = |n| NodeId::from_u128(n).unwrap();
        assert!(has_quorum_without(&members(&[true, true, true]), id(3)));
        assert!(has_quorum_without(&members(&[true, true, false]), id(3)));
        assert!(!has_quorum_without(&members(&[true, true, false]), id(2)));
        assert!(has_quorum_without(&members(&[true, true]), id(2)));
        assert!(!has_quorum_without(&members(&[true, false]), id(1)));
        assert!(!has_quorum_without(&members(&[true]), id(1)));
    }
}
