//! Connection draining: determines when no node sends new connections to a stopping task.
//!
//! The leader records which [`Registry`] version it has sent to each node, and nodes confirm the
//! version that they have applied to their kernel. See decision 0188.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::{NodeId, NodeState, Task};

use crate::data_path::serves;
use crate::registry::Registry;

/// The progress of one node.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The latest version that was compared with what the node knows.
    compared: u64,
    /// The latest version that had updates for the node.
    sent: u64,
    /// The latest version that the node has confirmed.
    applied: u64,
}

/// The registry versions that each node was sent and has applied.
#[derive(Debug, Default)]
pub struct Confirmations(BTreeMap<NodeId, Progress>);

impl Confirmations {
    /// Records that a node was sent all updates up to `version`, and whether there were any.
    pub fn record_sent(&mut self, node: NodeId, version: u64, had_updates: bool) {
        let progress = self.0.entry(node).or_default();
        progress.compared = progress.compared.max(version);
        if had_updates {
            progress.sent = progress.sent.max(version);
        }
    }

    /// Records that a node has applied a version. A version that was never sent belongs to another
    /// history, such as the one before a restore, and is ignored.
    pub fn confirm(&mut self, node: NodeId, version: u64) {
        if let Some(progress) = self.0.get_mut(&node).filter(|r| version <= r.sent) {
            progress.applied = progress.applied.max(version);
        }
    }

    /// Whether a node has applied all of its updates up to `version`.
    pub fn has_applied(&self, node: NodeId, version: u64) -> bool {
        let holds = |r: &Progress| r.compared >= version && r.applied >= r.sent.min(version);
        self.0.get(&node).is_some_and(holds)
    }

    /// Forgets the nodes that have left the cluster.
    pub fn prune(&mut self, view: &State) {
        self.0.retain(|node, _| view.nodes().get(*node).is_some());
    }
}

/// Whether a task has left load balancing while another task of its service serves. Without such a
/// task, draining would only delay the successor.
pub fn is_draining(view: &State, task: &Task) -> bool {
    let mut others = task.service_id.into_iter().flat_map(|id| view.tasks().of_service(id));
    !serves(task) && others.any(|other| serves(other))
}

impl Registry {
    /// Returns the live nodes that may have sent connections to a task, or `None` while this
    /// version still routes connections to it.
    pub fn senders(&self, view: &State, task: &Task) -> Option<BTreeSet<NodeId>> {
        let mut nodes = BTreeSet::new();
        let networks = task.networks.iter();
        for endpoints in networks.filter_map(|attached| self.endpoints.get(&attached.network.id)) {
            if endpoints.routes_to(task) {
                return None;
            }
            nodes.extend(endpoints.nodes.keys());
        }

        if let Some(mesh) = &self.mesh
            && let Some(backend) = mesh.backends.get(&task.id)
        {
            if backend.serves {
                return None;
            }
            nodes.extend(mesh.nodes.keys());
        }

        nodes.retain(|id| {
            view.nodes().get(*id).is_some_and(|node| node.status.state != NodeState::Down)
        });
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
    fn version_is_applied_once_its_updates_are_confirmed() {
        let mut confirmations = Confirmations::default();
        assert!(!confirmations.has_applied(node(), 5), "it has no stream");
        confirmations.record_sent(node(), 5, true);
        confirmations.record_sent(node(), 7, false);
        assert!(!confirmations.has_applied(node(), 7));
        confirmations.confirm(node(), 5);
        assert!(confirmations.has_applied(node(), 7));
        assert!(!confirmations.has_applied(node(), 8), "it was not compared yet");
        confirmations.record_sent(node(), 9, true);
        confirmations.record_sent(node(), 12, true);
        confirmations.confirm(node(), 9);
        assert!(confirmations.has_applied(node(), 9));
        assert!(!confirmations.has_applied(node(), 12));
    }

    #[test]
    fn ignores_confirmations_of_older_or_unsent_versions() {
        let mut confirmations = Confirmations::default();
        confirmations.record_sent(node(), 5, true);
        confirmations.confirm(node(), 900);
        assert!(!confirmations.has_applied(node(), 5));
        confirmations.confirm(node(), 5);
        confirmations.confirm(node(), 3);
        assert!(confirmations.has_applied(node(), 5));
        confirmations.prune(&State::default());
        assert!(!confirmations.has_applied(node(), 5));
    }
}
