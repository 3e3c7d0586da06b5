//! Advances the reboot queue, as [`reboots`] decides.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;

use crate::controller::{Controller, Next};

/// The polling interval. The health of the managers does not appear in the change feed.
const PERIOD: Duration = Duration::from_secs(1);

/// Takes nodes through their reboots, one at a time.
pub(super) struct RebootQueue {
    pub(super) quorum: Arc<dyn Quorum>,
}

impl Controller for RebootQueue {
    const NAME: &'static str = "reboot queue";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let is_cluster = |change: &Change| matches!(change, Change::Cluster(_));
        if reboots::is_idle(&state) {
            return Next::IDLE.or_change(is_cluster);
        }

        // Most passes change nothing, and need not take the store's lock to find that out.
        let advance = |draft: &mut Draft| reboots::advance(draft, &self.quorum.members());
        let is_due = {
            let mut trial = Draft::new(&state, store.now());
            advance(&mut trial).is_err() || !trial.is_empty()
        };
        if is_due {
            if let Err(error) = store.write(advance).await {
                tracing::warn!(%error, "cannot advance the reboot queue");
                return Next::RETRY;
            }
        } else if reboots::must_transfer_leadership(&state, &self.quorum.members())
            && let Err(error) = self.quorum.transfer(None).await
        {
            tracing::warn!(%error, "cannot transfer leadership before a reboot");
        }
        Next::after(PERIOD).or_change(is_cluster)
    }
}
