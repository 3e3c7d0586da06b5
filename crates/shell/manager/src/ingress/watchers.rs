//! Tracks which nodes receive their routing tables from this manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use cluster_state::State;
use tokio::sync::mpsc::{Sender, WeakSender};
use tonic::Status;
use types::NodeId;
use wire::swarm::v1 as pb;

type Message = Result<pb::ProxyTable, Status>;

/// The newest stream of each node. It closes as soon as the node's daemon stops, long before the
/// node is marked as down.
#[derive(Clone, Default)]
pub(crate) struct Watchers(Arc<Mutex<BTreeMap<NodeId, WeakSender<Message>>>>);

impl Watchers {
    pub(crate) fn register(&self, node: NodeId, stream: &Sender<Message>) {
        let mut streams = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        streams.retain(|_, known| is_open(known));
        streams.insert(node, stream.downgrade());
    }

    /// Returns the nodes that have reported a proxy, and have no open stream.
    pub(crate) fn disconnected(&self, state: &State) -> BTreeSet<NodeId> {
        let streams = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let nodes = state.proxies().iter().map(|proxy| proxy.id);
        nodes.filter(|node| !streams.get(node).is_some_and(is_open)).collect()
    }
}

fn is_open(stream: &WeakSender<Message>) -> bool {
    stream.upgrade().is_some_and(|sender| !sender.is_closed())
}
