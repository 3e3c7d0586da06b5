//! Makes the role a node has follow the role it should have.
//!
//! Promotion is a change of the node object; its certificate and its part in the log follow.
//! Demotion first takes the node out of the replicated log, which needs the others' agreement,
//! and only then changes the object, so that a demoted manager never leaves a vote behind.

use std::sync::Arc;

use store::State;
use types::node::Membership;
use types::{Node, NodeId, NodeRole};

use crate::member::{Member, member_of, survives_without};

/// What has to be done for a node.
#[derive(Debug, PartialEq, Eq)]
pub enum Duty {
    /// Let it have a manager certificate.
    Promote(NodeId),
    /// Give leadership away: it is this manager that has to go.
    StepDown(NodeId),
    /// Take it out of the replicated log.
    Remove(NodeId, u64),
    /// It is out of the log: take its manager certificate away.
    Demote(NodeId),
}

/// What has to be done, given the nodes, the members of the log and who this manager is.
pub fn duties(state: &State, members: &[Member], own: NodeId) -> Vec<Duty> {
    let of_node = |node: &Arc<Node>| {
        let member = member_of(members, node.id);
        match (node.spec.desired_role, node.role, member) {
            (NodeRole::Manager, NodeRole::Worker, _) => Some(Duty::Promote(node.id)),
            (NodeRole::Worker, _, Some(_)) if node.id == own => Some(Duty::StepDown(own)),
            (NodeRole::Worker, _, Some(m)) => Some(Duty::Remove(node.id, m.raft_id)),
            (NodeRole::Worker, NodeRole::Manager, None) => Some(Duty::Demote(node.id)),
            _ => None,
        }
    };
    let removed = |m: &&Member| state.nodes().get(m.node_id).is_none();
    let stray = members.iter().filter(removed).map(|m| match m.node_id {
        id if id == own => Duty::StepDown(own),
        id => Duty::Remove(id, m.raft_id),
    });
    state
        .nodes()
        .iter()
        .filter_map(of_node)
        .chain(stray)
        .collect()
}

impl Duty {
    /// Whether it has to wait, since the remaining managers would have no quorum.
    pub fn costs_quorum(&self, members: &[Member]) -> bool {
        match *self {
            // Whoever led next could not take this one out either: if it has to go as well, they
            // would give leadership to each other for ever.
            Self::StepDown(id) | Self::Remove(id, _) => !survives_without(members, id),
            Self::Promote(_) | Self::Demote(_) => false,
        }
    }
}

/// Why a node may not become a member of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unwelcome {
    /// It was removed, or never there.
    #[error("node {0} is not known to the cluster; join with a manager token")]
    Unknown(NodeId),
    /// It is a worker, or is to be one.
    #[error("node {0} is a worker; promote it first")]
    Worker(NodeId),
    /// No operator has accepted it.
    #[error("node {0} is not accepted into the cluster yet; accept it first")]
    Pending(NodeId),
}

/// Whether a node may join the log. Its certificate says what it was when that was signed; the
/// tables decide, so that a manager that was demoted or removed does not come back.
///
/// # Errors
/// Why it may not.
pub fn may_join(state: &State, id: NodeId) -> Result<(), Unwelcome> {
    let node = state.nodes().get(id).ok_or(Unwelcome::Unknown(id))?;
    if node.role != NodeRole::Manager || node.spec.desired_role != NodeRole::Manager {
        return Err(Unwelcome::Worker(id));
    }
    if node.spec.membership != Membership::Accepted {
        return Err(Unwelcome::Pending(id));
    }
    Ok(())
}
