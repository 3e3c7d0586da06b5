//! Asks nodes to renew their certificates after the certificate expiry setting is shortened.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ca::certificate::{self, LifetimeSweep};
use raft_store::ReplicatedStore;
use types::NodeId;

use crate::controller::{Controller, Next};

/// The delay after each node, so that they do not all renew at once.
const PACE: Duration = Duration::from_millis(20);

/// Applies the certificate expiry setting to existing certificates.
#[derive(Default)]
pub(super) struct CertificateExpiry(LifetimeSweep);

impl CertificateExpiry {
    /// Returns the next node that must renew, without advancing past it.
    async fn next_node(&mut self, state: &State) -> Option<NodeId> {
        loop {
            let (id, must_renew) = self.0.peek(state)?;
            if must_renew {
                return Some(id);
            }
            self.0.advance();
            tokio::task::consume_budget().await;
        }
    }
}

impl Controller for CertificateExpiry {
    const NAME: &'static str = "life of certificates";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let Some(node) = self.next_node(&state).await else {
            return Next::IDLE.or_change(|change| matches!(change, Change::Cluster(_)));
        };

        let request_renewal = |draft: &mut Draft| certificate::shorten(draft, node);
        if store.write(request_renewal).await.is_err() {
            return Next::RETRY;
        }
        self.0.advance();
        Next::after(PACE)
    }
}
