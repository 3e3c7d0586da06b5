//! Deletes what [`releases::retention`] selects.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use raft_store::ReplicatedStore;
use releases::retention;

use crate::controller::{Controller, Next};

/// A deploy changes its release several times, and each pass visits all tasks.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// Deletes the files and images of the releases that are no longer kept.
pub(super) struct Retention;

impl Controller for Retention {
    const NAME: &'static str = "removal of old files and images";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, _: Arc<State>) -> Next {
        match store.write(retention::collect).await {
            Ok(true) => Next::NOW,
            Ok(false) => Next::IDLE
                .or_change(|change| matches!(change, Change::Release(_) | Change::Cluster(_)))
                .debounced(DEBOUNCE),
            Err(_) => Next::RETRY,
        }
    }
}
