//! Frees memory after many objects were removed from the cluster state.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Change;
use leadership::HISTORY_CHANGES_MAX;
use tokio::time::sleep;

use crate::replicated::ReplicatedStore;

/// A mass removal stays in the feed for between one and two of these periods.
const REMOVALS_KEPT: Duration = Duration::from_secs(10);

/// This many removals in the feed indicate a mass removal. Normally, one in eight changes of a task
/// is its removal.
const REMOVALS_MANY: usize = HISTORY_CHANGES_MAX / 4;

/// A mass removal has ended when only this many removals remain in the feed.
const REMOVALS_FEW: usize = 256;

/// The feed keeps the changes of between one and two times this many deploys.
const DEPLOYS_KEPT: usize = 20;

/// Evicts mass removals from the feed. Never returns. In an idle cluster no new commits would
/// displace them, and the objects that they retain fragment the heap.
///
/// After each mass removal, `compact` frees the log entries of those objects.
pub async fn evict_mass_removals<F: Future>(store: Arc<ReplicatedStore>, compact: impl Fn() -> F) {
    let mut limit = REMOVALS_MANY;
    loop {
        let is_due = store.feed().removals() > limit;
        let version = store.feed().version();
        if !is_due && limit == REMOVALS_FEW {
            compact().await;
        }
        sleep(REMOVALS_KEPT).await;
        if is_due {
            store.feed().forget(version);
        }
        limit = if is_due { REMOVALS_FEW } else { REMOVALS_MANY };
    }
}

/// Evicts old deploys from the feed, and has `compact` free their log entries. A deploy makes few
/// but large changes, so the limits on their number would let memory grow for hundreds of deploys.
pub async fn evict_old_deploys<F: Future>(store: Arc<ReplicatedStore>, compact: impl Fn() -> F) {
    let is_deploy = |change: &Change| matches!(change, Change::Release(diff) if diff.old.is_none());
    let (_, mut cursor) = store.subscribe();

    loop {
        let version = store.feed().version();
        for _ in 0..DEPLOYS_KEPT {
            if cursor.next_where(is_deploy).await.is_none() {
                return;
            }
        }
        store.feed().forget(version);
        compact().await;
    }
}
