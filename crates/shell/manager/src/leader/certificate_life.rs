//! Applies a shortened life of certificates to those that are issued already: their nodes are
//! asked to renew them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use control::certificate::{self, life, outlives};
use manager_store::ledger::Ledger;
use store::{Change, Draft, State};
use types::NodeId;

use super::controller::{Controller, Next};

/// Pause after each node, so that they do not all ask at once.
const PACE: Duration = Duration::from_millis(20);

/// Follows the setting for the life of certificates.
#[derive(Default)]
pub(super) struct CertificateLife {
    /// The setting when it was last read.
    known: Option<Duration>,
    /// The nodes that are still to be looked at since it was shortened.
    queue: VecDeque<NodeId>,
}

impl CertificateLife {
    /// The next node to ask. It stays in the queue until it was asked.
    async fn next_node(&mut self, state: &State) -> Option<NodeId> {
        let life = life(state);
        loop {
            let Some(&id) = self.queue.front() else {
                if self.known.replace(life).is_some_and(|known| known <= life) {
                    return None;
                }
                self.queue.extend(state.nodes().iter().map(|node| node.id));
                continue;
            };
            // A setting that changes during a round is noted after it, and may start another.
            let limit = self.known.unwrap_or(life);
            if state
                .nodes()
                .get(id)
                .is_some_and(|node| outlives(node, limit))
            {
                return Some(id);
            }
            self.queue.pop_front();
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
        self.queue.pop_front();
        Next::after(PACE)
    }
}
