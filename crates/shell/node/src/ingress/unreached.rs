//! Passes the nodes that the proxy cannot reach on to the node's description.

use std::sync::{Mutex, PoisonError};

use types::conditions::SILENT_PEERS_MAX;
use types::{EngineLabel, Labels};

/// The IDs of the nodes whose proxies do not answer this node's.
#[derive(Default)]
pub(crate) struct UnreachedNodes(Mutex<Vec<String>>);

impl UnreachedNodes {
    /// Replaces the nodes, and returns whether they have changed.
    pub(super) fn replace(&self, mut nodes: Vec<String>) -> bool {
        nodes.truncate(SILENT_PEERS_MAX);

        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for node in nodes.iter().filter(|node| !known.contains(node)) {
            tracing::warn!(node, "the ingress cannot reach the proxy of another node");
        }
        std::mem::replace(&mut *known, nodes) != *known
    }

    pub(crate) fn describe(&self, labels: &mut Labels) {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !nodes.is_empty() {
            EngineLabel::UnreachedProxies.set(labels, nodes.join(" "));
        }
    }
}
