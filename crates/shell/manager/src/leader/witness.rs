//! Hands the leadership of a witness to a full manager, as [`leadership::witness`] decides.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cluster_state::State;
use leadership::member::Member;
use leadership::witness::{Offers, is_witness, successors};
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use tokio::time::Instant;
use types::NodeId;

use crate::controller::{Controller, Next};

/// The polling interval. The progress of the managers does not appear in the change feed.
const PERIOD: Duration = Duration::from_millis(500);

/// The offers of this manager's earlier leaderships, with the clock that dates them.
pub struct PastOffers {
    offers: Mutex<Offers>,
    began: Instant,
}

impl Default for PastOffers {
    fn default() -> Self {
        Self { offers: Mutex::default(), began: Instant::now() }
    }
}

/// Ends the leadership of a witness. Does nothing on a full manager.
pub(super) struct WitnessHandover {
    pub(super) quorum: Arc<dyn Quorum>,
    pub(super) local_node: NodeId,
    pub(super) past: Arc<PastOffers>,
}

impl WitnessHandover {
    /// Returns the raft ID of the manager that gets the next offer, if one is due.
    fn choose(&self, state: &State) -> Option<u64> {
        // The commit index is read first, so that a manager which keeps pace has reached it.
        let committed = self.quorum.raft_status().committed;
        let members = self.quorum.members();
        let reports = self.quorum.reports();
        let is_healthy = |member: &&Member| {
            reports.get(&member.raft_id).is_none_or(|report| report.problems.is_empty())
        };

        let able = successors(state, &members).filter(is_healthy);
        let mut offers = self.past.offers.lock().unwrap_or_else(PoisonError::into_inner);
        offers.make(able, committed, self.past.began.elapsed()).map(|member| member.raft_id)
    }
}

impl Controller for WitnessHandover {
    const NAME: &'static str = "handover of a witness";

    /// Gives a manager that has stepped down in order to stop the time to do so.
    const START_DELAY: Duration = PERIOD;

    async fn reconcile(&mut self, _: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        if !is_witness(&state, self.local_node) {
            return Next::IDLE;
        }

        if let Some(successor) = self.choose(&state) {
            tracing::info!(member = successor, "this witness hands its leadership over");
            if let Err(why) = self.quorum.transfer(Some(successor)).await {
                tracing::warn!(%why, "this witness has to lead for longer");
            }
        }
        Next::after(PERIOD)
    }
}
