//! Replaces the join tokens as they age, according to [`control::ca::join_tokens`].

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ca::join_tokens;
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;

use crate::controller::{Controller, Next};

/// The interval between passes. A join checks the age itself, so a late pass admits nobody.
const PERIOD: Duration = Duration::from_secs(60);

/// Expires join tokens.
pub(super) struct TokenExpiry;

impl Controller for TokenExpiry {
    const NAME: &'static str = "expiry of join tokens";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, _: Arc<State>) -> Next {
        let expire = |draft: &mut Draft| join_tokens::expire(draft, &mut SystemEntropy);
        if store.write(expire).await.is_err() {
            return Next::RETRY;
        }
        Next::after(PERIOD).or_change(|change| matches!(change, Change::Cluster(_)))
    }
}
