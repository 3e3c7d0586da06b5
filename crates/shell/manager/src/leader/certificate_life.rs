//! Applies a shortened life of certificates to those that are issued already: their nodes are
//! asked to renew them.

use std::sync::Arc;
use std::time::Duration;

use control::certificate::{self, life, outlives};
use manager_store::ledger::Ledger;
use store::{Change, Draft};
use types::Node;

/// Pause after each node, so that they do not all ask at once.
const PACE: Duration = Duration::from_millis(20);

/// Pause after a write that the log did not take.
const RETRY: Duration = Duration::from_secs(1);

async fn ask_to_renew(ledger: &Arc<Ledger>, node: &Node) {
    let ask = |draft: &mut Draft| certificate::shorten(draft, node.id);
    while ledger.write(ask).await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
    tokio::time::sleep(PACE).await;
}

/// Follows the setting as long as this manager leads; runs until it is dropped.
pub(crate) async fn run(ledger: Arc<Ledger>) {
    let (mut state, mut cursor) = ledger.subscribe();
    let mut before = Duration::MAX;
    loop {
        let life = life(&state);
        if life < std::mem::replace(&mut before, life) {
            for node in state.nodes().iter() {
                if outlives(node, life) {
                    ask_to_renew(&ledger, node).await;
                }
                tokio::task::consume_budget().await;
            }
        }
        // Old tables must not be kept alive while nothing happens.
        drop(state);
        match cursor.next_where(|c| matches!(c, Change::Cluster(_))).await {
            Some(next) => state = next,
            None => return,
        }
    }
}
