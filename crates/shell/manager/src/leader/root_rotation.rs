//! Drives a root CA rotation according to [`pki::rotation`].

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ca::rotation::{advance, request_renewal};
use pki::rotation::{Rotator, Step};
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;
use tokio::time::Instant;
use types::Timestamp;

use crate::controller::{Controller, Next};

/// The interval between steps. A step whose write failed is repeated later.
const PERIOD: Duration = Duration::from_millis(250);

/// Advances a rotation of the root.
pub(super) struct RootRotation {
    rotator: Rotator,
    start: Instant,
}

impl RootRotation {
    pub(super) fn new() -> Self {
        Self { rotator: Rotator::default(), start: Instant::now() }
    }
}

impl Controller for RootRotation {
    const NAME: &'static str = "rotation of the root";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        // This is the monotonic time since the leadership began, not the time of day.
        let now = Timestamp::ZERO.plus(self.start.elapsed());
        match next_step(&mut self.rotator, &state, now) {
            None => return Next::IDLE.or_change(|change| matches!(change, Change::Cluster(_))),
            Some(Step::Wait) => {}
            Some(Step::RequestRenewal(nodes)) => {
                drop(store.write(|draft: &mut Draft| request_renewal(draft, &nodes)).await)
            }
            Some(Step::Advance) => {
                let written = store.write(|draft: &mut Draft| advance(draft, &mut SystemEntropy));
                if let Ok(Some(phase)) = written.await {
                    tracing::info!(?phase, "a phase of the root's rotation has ended");
                }
            }
        }
        Next::after(PERIOD)
    }
}

/// Returns the next step of the rotation, or `None` if there is no rotation.
fn next_step(rotator: &mut Rotator, state: &State, now: Timestamp) -> Option<Step> {
    let roots = &state.cluster()?.root_ca;
    let nodes = state.nodes().iter().map(AsRef::as_ref);
    roots.root_rotation.is_some().then(|| rotator.step(roots, nodes, now))
}
