//! Applies the cluster's snapshot and log retention settings to the local raft node.
//!
//! Each manager does this independently, from its applied state.

use std::sync::Arc;

use cluster_state::{Change, State};
use raft_node::{Handle, Retention};
use raft_store::ReplicatedStore;
use tokio_util::sync::CancellationToken;
use types::cluster::RaftConfig;
use types::defaults;

/// Converts the cluster's raft settings. At least one older snapshot is always kept, in case the
/// newest is damaged.
fn retention(raft: &RaftConfig) -> Retention {
    let interval = match raft.snapshot_interval {
        0 => defaults::RAFT.snapshot_interval,
        given => given,
    };
    let old = usize::try_from(raft.keep_old_snapshots).unwrap_or(usize::MAX);
    Retention {
        snapshot_entries: interval,
        keep_entries: raft.log_entries_for_slow_followers,
        // The setting counts only older snapshots, so add one for the newest.
        keep_snapshots: old.max(1).saturating_add(1),
    }
}

fn configured_retention(state: &State) -> Option<Retention> {
    state.cluster().map(|cluster| retention(&cluster.spec.raft))
}

/// Keeps the raft node's retention up to date, until `stop` is cancelled.
pub(crate) async fn sync_retention(
    store: Arc<ReplicatedStore>,
    handle: Handle,
    stop: CancellationToken,
) {
    let (_, mut cursor) = store.subscribe();
    let mut applied = None;
    let mut newest = configured_retention(&store.state());

    loop {
        if newest != applied
            && let Some(retention) = newest
        {
            handle.retain(retention).await;
            applied = newest;
        }

        let state = tokio::select! {
            state = cursor.next_where(|change| matches!(change, Change::Cluster(_))) => state,
            () = stop.cancelled() => return,
        };
        let Some(state) = state else { return };
        newest = configured_retention(&state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn always_keeps_one_older_snapshot() {
        for (old, files) in [(0, 2), (1, 2), (5, 6), (u64::MAX, usize::MAX)] {
            let raft = RaftConfig { keep_old_snapshots: old, ..defaults::RAFT };
            assert_eq!(retention(&raft).keep_snapshots, files);
        }
        let unset = retention(&RaftConfig::default());
        assert_eq!(unset.snapshot_entries, defaults::RAFT.snapshot_interval);
        assert_eq!(retention(&defaults::RAFT), Retention::default());
    }
}
