//! Removes the nodes that [`control::node::down_nodes`] selects.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::node::down_nodes::{self, DownNodes};
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use tokio::time::Instant;

use crate::controller::{Controller, Next};

const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Removes workers that have been down for longer than the cluster's setting.
pub(super) struct DownNodeRemoval {
    quorum: Arc<dyn Quorum>,
    nodes: DownNodes,
    began: Instant,
}

impl DownNodeRemoval {
    pub(super) fn new(quorum: Arc<dyn Quorum>) -> Self {
        Self { quorum, nodes: DownNodes::default(), began: Instant::now() }
    }
}

impl Controller for DownNodeRemoval {
    const NAME: &'static str = "removal of down nodes";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        if down_nodes::limit(&state).is_none() {
            return Next::IDLE.or_change(|change| matches!(change, Change::Cluster(_)));
        }

        let now = raft_store::clock::now();
        for id in self.nodes.due(&state, now, self.began.elapsed()) {
            let remove = |draft: &mut Draft| down_nodes::remove(draft, id, &self.quorum.members());
            // The next pass retries a failed write.
            if let Ok(true) = store.write(remove).await {
                let name = state.node_name(id);
                tracing::info!(node = %id, name, "removed a node that was down");
            }
        }
        Next::after(CHECK_PERIOD)
    }
}
