//! Which nodes cannot reach each other, according to their probes.

use std::collections::BTreeSet;

use cluster_state::State;
use types::{Node, NodeId, NodeState};

fn is_up(node: &Node) -> bool {
    node.status.state != NodeState::Down
}

/// Returns the peers that are up and that a node reports as silent.
fn silent_peers<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a Node> {
    let peers = node.conditions().silent_peers().filter_map(move |id| state.nodes().get(id));
    peers.map(|peer| &**peer).filter(move |peer| peer.id != node.id && is_up(peer))
}

/// Returns a peer that `node` cannot reach, if that peer reports the same.
///
/// Nodes report at different times, so one report may be only the first of many about a peer that
/// nobody reaches. The peer's own report names all the nodes that it misses at once.
pub(super) fn confirmed_peer(state: &State, node: &Node) -> Option<NodeId> {
    let confirms = |peer: &&Node| peer.conditions().silent_peers().any(|id| id == node.id);
    silent_peers(state, node).find(confirms).map(|peer| peer.id)
}

/// Returns the nodes at both ends of each reported cut.
pub(super) fn affected_nodes(state: &State) -> BTreeSet<NodeId> {
    let mut affected = BTreeSet::new();
    for node in state.nodes().iter().filter(|node| is_up(node)) {
        for peer in silent_peers(state, node) {
            affected.extend([node.id, peer.id]);
        }
    }
    affected
}
