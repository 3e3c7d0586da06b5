//! Decides when no node sends new connections to a task that is to stop.
//!
//! Each [`Registry`] has a version. The leader notes which version it has told each node, and nodes
//! confirm the version that their kernel holds. See decision 0188.

use std::collections::{BTreeMap, BTreeSet};

use store::State;
use types::{NodeId, NodeState, Task};

use crate::registry::{Registry, serves};

/// How far one node has followed the registry.
#[derive(Debug, Clone, Copy, Default)]
struct Receipt {
    /// The latest version that was compared with what the node knows.
    compared: u64,
    /// The latest version that had news for the node.
    sent: u64,
    /// The latest version that the node's kernel holds.
    applied: u64,
}

/// How far each node has followed the registry of one manager.
#[derive(Debug, Default)]
pub struct Receipts(BTreeMap<NodeId, Receipt>);

impl Receipts {
    /// Notes that a node has been told all of a version, and whether that was anything.
    pub fn told(&mut self, node: NodeId, version: u64, had_news: bool) {
        let receipt = self.0.entry(node).or_default();
        receipt.compared = receipt.compared.max(version);
        if had_news {
            receipt.sent = receipt.sent.max(version);
        }
    }

    /// Notes that a node's kernel holds a version. A version that was never sent is from another
    /// history, such as the one before a restore, and is ignored.
    pub fn confirm(&mut self, node: NodeId, version: u64) {
        if let Some(receipt) = self.0.get_mut(&node).filter(|r| version <= r.sent) {
            receipt.applied = receipt.applied.max(version);
        }
    }

    /// Whether a node's kernel holds all that concerns it of a version.
    pub fn has_applied(&self, node: NodeId, version: u64) -> bool {
        let holds = |r: &Receipt| r.compared >= version && r.applied >= r.sent.min(version);
        self.0.get(&node).is_some_and(holds)
    }

    /// Forgets the nodes that have left the cluster.
    pub fn prune(&mut self, view: &State) {
        self.0.retain(|node, _| view.nodes().get(*node).is_some());
    }
}

/// Whether a task has been taken out of load balancing in favour of another one. If no other task
/// takes its clients, waiting would only keep them from its successor.
pub fn is_draining(view: &State, task: &Task) -> bool {
    let mut others = task
        .service_id
        .into_iter()
        .flat_map(|id| view.tasks().of_service(id));
    !serves(task) && others.any(|other| serves(other))
}

impl Registry {
    /// The nodes that may have sent connections to a task and are not down. `None` while this
    /// version still leads connections to the task.
    pub fn senders(&self, view: &State, task: &Task) -> Option<BTreeSet<NodeId>> {
        let mut nodes = BTreeSet::new();
        let networks = task.networks.iter();
        for roster in networks.filter_map(|one| self.rosters.get(&one.network.id)) {
            if roster.leads_to(task) {
                return None;
            }
            nodes.extend(roster.nodes.keys());
        }
        if let Some(mesh) = &self.mesh
            && let Some(backend) = mesh.backends.get(&task.id)
        {
            if backend.serves {
                return None;
            }
            nodes.extend(mesh.nodes.keys());
        }
        let state = |id: NodeId| view.nodes().get(id).map(|node| node.status.state);
        nodes.retain(|id| state(*id).is_some_and(|state| state != NodeState::Down));
        Some(nodes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> NodeId {
        NodeId::from_u128(1).unwrap()
    }

    #[test]
    fn a_version_is_applied_once_all_news_up_to_it_are_confirmed() {
        let mut receipts = Receipts::default();
        assert!(!receipts.has_applied(node(), 5), "it has no stream");
        receipts.told(node(), 5, true);
        receipts.told(node(), 7, false);
        assert!(!receipts.has_applied(node(), 7));
        receipts.confirm(node(), 5);
        assert!(receipts.has_applied(node(), 7));
        assert!(!receipts.has_applied(node(), 8), "it was not compared yet");
        receipts.told(node(), 9, true);
        receipts.told(node(), 12, true);
        receipts.confirm(node(), 9);
        assert!(receipts.has_applied(node(), 9));
        assert!(!receipts.has_applied(node(), 12));
    }

    #[test]
    fn late_confirmations_and_those_of_another_history_change_nothing() {
        let mut receipts = Receipts::default();
        receipts.told(node(), 5, true);
        receipts.confirm(node(), 900);
        assert!(!receipts.has_applied(node(), 5));
        receipts.confirm(node(), 5);
        receipts.confirm(node(), 3);
        assert!(receipts.has_applied(node(), 5));
        receipts.prune(&State::default());
        assert!(!receipts.has_applied(node(), 5));
    }
}
