//! Applies a shortened life of certificates to those that are issued already: their nodes are
//! asked to renew them.

use std::sync::Arc;
use std::time::Duration;

use control::certificate::{self, Shortening};
use manager_store::ledger::Ledger;
use store::{Change, Draft, State};
use types::NodeId;

use super::controller::{Controller, Next};

/// Pause after each node, so that they do not all ask at once.
const PACE: Duration = Duration::from_millis(20);

/// Follows the setting for the life of certificates.
#[derive(Default)]
pub(super) struct CertificateLife(Shortening);

impl CertificateLife {
    /// The next node to ask. It stays the next one until it was asked.
    async fn next_node(&mut self, state: &State) -> Option<NodeId> {
        loop {
            if let (id, true) = self.0.peek(state)? {
                return Some(id);
            }
            self.0.advance();
            tokio::task::consume_budget().await;
        }
    }
}

impl Controller for CertificateLife {
    const NAME: &'static str = "life of certificates";

    async fn reconcile(&mut self, ledger: &Arc<Ledger>, state: Arc<State>) -> Next {
        let Some(node) = self.next_node(&state).await else {
            return Next::IDLE.or_change(|change| matches!(change, Change::Cluster(_)));
        };
        let ask = |draft: &mut Draft| certificate::shorten(draft, node);
        if ledger.write(ask).await.is_err() {
            return Next::RETRY;
        }
        self.0.advance();
        Next::after(PACE)
    }
}
