//! Ends the log streams of nodes that were removed.

use std::sync::Arc;

use cluster_state::{Change, State};
use raft_store::ReplicatedStore;

use crate::controller::{Controller, Next};
use crate::services::logs::LogBroker;

impl Controller for LogBroker {
    const NAME: &'static str = "log broker";

    async fn reconcile(&mut self, _: &Arc<ReplicatedStore>, _: Arc<State>) -> Next {
        self.forget_removed();
        Next::IDLE.or_change(|change| matches!(change, Change::Node(diff) if diff.new.is_none()))
    }
}
