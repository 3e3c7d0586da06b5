//! Reconciles a manager's blob files with the images in the cluster state.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Change, State};
use raft_store::offload::blocking;
use tonic::Status;
use types::image::Blob;

use super::ImageStore;

/// The delay after an incomplete pass.
const RETRY_PERIOD: Duration = Duration::from_secs(10);

/// The interval of the periodic check for lost or damaged files.
const CHECK_PERIOD: Duration = Duration::from_secs(60);

fn changes_blobs(change: &Change) -> bool {
    match change {
        Change::Secret(diff) => types::seed::blob_of(diff.latest()).is_some(),
        change => matches!(change, Change::StoredImage(_)),
    }
}

impl ImageStore {
    /// Reconciles the files periodically and whenever the needed blobs change, until the manager
    /// stops.
    pub(crate) async fn run_reconciler(self) {
        let (_, mut cursor) = self.store.subscribe();
        let mut last_error = None;
        loop {
            let state = self.store.state();
            let result = self.reconcile_blobs(&state).await;
            let period = match result {
                Ok(true) => CHECK_PERIOD,
                Ok(false) | Err(_) => RETRY_PERIOD,
            };

            let error = result.err();
            // Log only when the error code changes. The message may include the free space, which
            // changes all the time.
            if let Some(error) = error.as_ref().filter(|error| Some(error.code()) != last_error) {
                let error = error.message();
                tracing::warn!(error, "cannot fetch all stored images; retrying");
            }
            last_error = error.map(|error| error.code());

            let is_known = state.nodes().contains(self.peers.local_node);
            drop(state);
            let changed = cursor.next_where(move |change| !is_known || changes_blobs(change));
            if let Ok(None) = tokio::time::timeout(period, changed).await {
                return;
            }
        }
    }

    /// Deletes first, to free space, and then fetches. Returns whether no unreferenced file
    /// remains.
    async fn reconcile_blobs(&self, state: &State) -> Result<bool, Status> {
        let held = blocking(|| self.peers.files.list());
        let unreferenced = &held - &super::used_blobs(state);
        let all_deleted = unreferenced.is_empty() || self.delete_unused(unreferenced).await;

        // A manager that is still catching up may not have its own record yet.
        if state.nodes().get(self.peers.local_node).is_none_or(|node| node.is_witness()) {
            return Ok(all_deleted);
        }

        let images = state.stored_images().iter().map(|image| image.manifest.blobs());
        let archives = control::image::content::blobs(state).into_iter().map(|blob| [blob].into());
        let wanted: Vec<_> = images.chain(archives).collect();

        let mut result = Ok(all_deleted);
        for blobs in wanted {
            let missing = &blobs - &held;
            if !missing.is_empty() {
                result = self.peers.fetch_missing(&missing).await.and(result);
            }
        }
        result
    }

    /// Deletes the blobs that the leader confirms as unused, since a follower may lag and does not
    /// know of pushes. Returns whether all were deleted.
    async fn delete_unused(&self, unreferenced: BTreeSet<Blob>) -> bool {
        let files = &self.peers.files;
        let count = unreferenced.len();
        let claims = files.claims();

        let answer = if self.store.leadership().is_some() {
            transport::as_manager(self.select_unused(unreferenced)).await
        } else {
            self.peers.query_unused(unreferenced).await
        };
        let unused = answer.unwrap_or_default();
        blocking(|| unused.iter().all(|blob| files.delete(*blob, claims))) && unused.len() == count
    }
}
