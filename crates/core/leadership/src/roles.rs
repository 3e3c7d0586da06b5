//! Reconciles each node's role with its desired role.
//!
//! Promotion changes the node object; the certificate and the raft membership follow. Demotion
//! first removes the raft member, which needs a quorum, and only then changes the object. A demoted
//! manager therefore never remains a voter.

use cluster_state::State;
use types::node::Membership;
use types::{NodeId, NodeRole};

use crate::member::{Member, has_quorum_without, member_of};

/// The next step towards a node's desired role.
#[derive(Debug, PartialEq, Eq)]
pub enum RoleChange {
    /// Make the node a manager, which allows it to get a manager certificate.
    Promote(NodeId),
    /// Transfer leadership, because this manager itself must be removed.
    StepDown(NodeId),
    /// Remove the node's raft member, which has this raft ID.
    Remove(NodeId, u64),
    /// Make the node a worker, now that its raft member is removed.
    Demote(NodeId),
}

/// Returns the pending role changes. `local_node` is this manager's node.
pub fn pending_changes(state: &State, members: &[Member], local_node: NodeId) -> Vec<RoleChange> {
    let remove = |member: &Member| {
        if member.node_id == local_node {
            RoleChange::StepDown(local_node)
        } else {
            RoleChange::Remove(member.node_id, member.raft_id)
        }
    };

    let mut changes = Vec::new();
    for node in state.nodes().iter() {
        let change = match (node.spec.desired_role, node.role, member_of(members, node.id)) {
            (NodeRole::Manager, NodeRole::Worker, _) => RoleChange::Promote(node.id),
            (NodeRole::Worker, _, Some(member)) => remove(member),
            (NodeRole::Worker, NodeRole::Manager, None) => RoleChange::Demote(node.id),
            _ => continue,
        };
        changes.push(change);
    }

    let without_node = members.iter().filter(|member| !state.nodes().contains(member.node_id));
    changes.extend(without_node.map(remove));
    changes
}

impl RoleChange {
    /// Whether the change must wait, because the remaining managers would have no quorum.
    pub fn costs_quorum(&self, members: &[Member]) -> bool {
        match *self {
            // Stepping down waits too, because the next leader could not remove this manager
            // either. Two demoted managers would otherwise transfer leadership back and forth
            // forever.
            Self::StepDown(id) | Self::Remove(id, _) => !has_quorum_without(members, id),
            Self::Promote(_) | Self::Demote(_) => false,
        }
    }
}

/// Why a node may not become a raft member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JoinRejection {
    /// The node was removed or never joined.
    #[error("node {0} is not known to the cluster; join with a manager token")]
    Unknown(NodeId),
    /// The node is a worker, or is being demoted.
    #[error("node {0} is a worker; promote it first")]
    Worker(NodeId),
    /// No operator has accepted it.
    #[error("node {0} is not accepted into the cluster yet; accept it first")]
    Pending(NodeId),
}

/// Checks that a node may become a raft member. The cluster state decides, not the role in the
/// certificate, so that a demoted or removed manager cannot rejoin.
///
/// # Errors
/// Fails unless the node is an accepted manager.
pub fn may_join(state: &State, id: NodeId) -> Result<(), JoinRejection> {
    let node = state.nodes().get(id).ok_or(JoinRejection::Unknown(id))?;
    if node.role != NodeRole::Manager || node.spec.desired_role != NodeRole::Manager {
        return Err(JoinRejection::Worker(id));
    }
    if node.spec.membership != Membership::Accepted {
        return Err(JoinRejection::Pending(id));
    }
    Ok(())
}
