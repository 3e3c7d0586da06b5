//! Raises the cluster's feature level according to [`leadership::level`].

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, State};
use control::{ControlError, crud};
use ingress_rules::auth_service::bindings;
use leadership::level::{GRACE, LevelRaiser, missing_defaults};
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use types::level::NEWEST;

use crate::controller::{Controller, Next};
use crate::feature_level::member_levels;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Raises the feature level when it is due.
pub(super) struct FeatureLevel {
    quorum: Arc<dyn Quorum>,
    raiser: LevelRaiser,
}

impl FeatureLevel {
    pub(super) fn new(quorum: Arc<dyn Quorum>) -> Self {
        let raiser = LevelRaiser::new(GRACE);
        Self { quorum, raiser }
    }
}

impl Controller for FeatureLevel {
    const NAME: &'static str = "feature level";
    const START_DELAY: Duration = POLL_INTERVAL;

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        if state.feature_level() >= NEWEST {
            return Next::IDLE;
        }

        let raise = |draft: &mut Draft| -> Result<_, ControlError> {
            // Read the members inside the write, which holds the store's lock. See
            // `leadership::level`.
            let mut members = member_levels(&*self.quorum);
            // Ignore the levels of unreachable members. A report is seconds old, and its member may
            // have been stopped since.
            for (support, member) in members.iter_mut().zip(self.quorum.members()) {
                if !member.reachable {
                    support.level_max = None;
                }
            }

            let Some(raise) = self.raiser.poll(draft.state(), &members, draft.state().time())
            else {
                return Ok(false);
            };

            crud::run(draft, raise)?;
            if draft.state().feature_level() == NEWEST {
                for action in missing_defaults(draft.state()) {
                    crud::run(draft, action)?;
                }
                bindings::mark_guesses(draft)?;
            }
            Ok(true)
        };

        // The next pass or the next leader retries a failed write.
        if let Ok(true) = store.write(raise).await {
            let level = store.state().feature_level();
            tracing::info!(level, "the feature level of the cluster has risen");
        }
        Next::after(POLL_INTERVAL)
    }
}
