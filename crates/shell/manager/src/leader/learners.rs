//! Promotes learners to voters when they have caught up. A slow learner does not block the others.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use raft_node::{Handle, Status};
use raft_store::ReplicatedStore;
use tokio::sync::watch;

use crate::controller::{Controller, Next};

/// The polling interval while learners exist. A new manager is ready only once it votes, which
/// should take less than 200 ms in total.
const LEARNERS_PERIOD: Duration = Duration::from_millis(20);

/// Promotes learners.
pub(super) struct LearnerPromotion {
    handle: Handle,
    status: watch::Receiver<Arc<Status>>,
    /// The last pass found no learner.
    is_idle: bool,
}

impl LearnerPromotion {
    pub(super) fn new(handle: Handle) -> Self {
        Self { status: handle.status(), handle, is_idle: false }
    }
}

impl Controller for LearnerPromotion {
    const NAME: &'static str = "promotion of learners";

    async fn reconcile(&mut self, _: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        drop(state);
        let learners = self.status.borrow().membership.learners.clone();
        self.is_idle = learners.is_empty();
        if self.is_idle {
            return Next::IDLE;
        }

        for id in learners {
            // Do not wait for the learner. The next pass tries again.
            match self.handle.promote_when_caught_up(id, Duration::ZERO).await {
                Ok(_) => tracing::info!(member = id.get(), "a new manager votes"),
                Err(error) => tracing::trace!(%error, "a learner cannot vote yet"),
            }
        }
        Next::after(LEARNERS_PERIOD)
    }

    /// Completes when a learner appears while the controller is idle. Otherwise the timer triggers
    /// the next pass.
    async fn woken(&mut self) {
        let has_learners = |status: &Arc<Status>| !status.membership.learners.is_empty();
        // An error means that the raft node has stopped, which ends the leadership.
        if !self.is_idle || self.status.wait_for(has_learners).await.is_err() {
            pending().await
        }
    }
}
