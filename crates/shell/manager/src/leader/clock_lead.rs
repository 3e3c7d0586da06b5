//! Records how far cluster time is ahead of the wall clock, as [`leadership::clock_lead`] decides.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft, State};
use leadership::Leadership;
use leadership::clock_lead::{self, Reading};
use raft_store::ReplicatedStore;
use types::NodeId;

use crate::controller::{Controller, Next};
use crate::services::observations::NodeClocks;

const CHECK_PERIOD: Duration = Duration::from_secs(3);

/// Compares the clock of a leadership with the wall clock.
pub(super) struct ClockLeadRecorder {
    pub(super) leadership: Leadership,
    pub(super) local_node: NodeId,
    pub(super) node_clocks: NodeClocks,
}

impl Controller for ClockLeadRecorder {
    const NAME: &'static str = "recorder of the clock's lead";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let next = Next::after(CHECK_PERIOD);
        self.node_clocks.offsets().forget_absent(&state);
        let Some(clock) = store.clock(self.leadership) else { return next };
        if self.node_clocks.offsets().is_leader_wrong(self.local_node) {
            return next;
        }

        let reading = Reading { began: clock.start(), now: clock.now(), wall: store.wall_time() };
        if clock_lead::plan(&state, reading).is_none() {
            return next;
        }

        let record = |draft: &mut Draft| match clock_lead::plan(draft.state(), reading) {
            Some(cluster) => control::crud::run(draft, Action::Update(cluster.into())),
            None => Ok(()),
        };
        // The next pass retries a failed write.
        if store.write(record).await.is_ok() {
            let seconds = reading.now.since(reading.wall).as_secs();
            tracing::info!(seconds, "recorded how far the cluster's time is ahead of the clock");
        }
        next
    }
}
