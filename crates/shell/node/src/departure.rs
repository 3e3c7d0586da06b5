//! Notifies the managers when this node's machine shuts down, or the node leaves the cluster.

use std::sync::Arc;
use std::time::Duration;

use rpc::api::dispatcher_client::DispatcherClient;
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::{Credentials, Dialer};
use types::container::MountKind;
use types::node::ABSENCE_LEFT;
use types::{NodeId, Task};
use wire::api::HeartbeatRequest;

/// How long a leaving node tries to notify the leader. There is no retry.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a machine's shutdown was not announced to the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AnnounceError {
    /// No manager is known, because the node has not had a session.
    #[error("no manager is known")]
    NoManager,
    /// The cluster loses its quorum without this node, and tasks here have writable volumes or bind
    /// mounts. The cluster could not replace the tasks during the shutdown anyway, so they are left
    /// to restart here with their data.
    #[error(
        "the cluster has no quorum without this node, and tasks here have volumes or bind mounts"
    )]
    KeepsData,
}

/// See [`crate::Node::announce_shutdown`].
pub(crate) async fn announce_shutdown(
    departure: &agent::Departure,
    node_id: NodeId,
    managers: &[(Option<NodeId>, String)],
    tasks: &[(Arc<Task>, i32)],
) -> Result<(), AnnounceError> {
    // A cluster of one or two managers needs all of them for a quorum.
    let ends_quorum = managers.len() < 3 && managers.iter().any(|(node, _)| *node == Some(node_id));
    let containers = tasks.iter().filter_map(|(task, _)| task.spec().container());
    let mut mounts = containers.flat_map(|container| &container.mounts);
    if ends_quorum && mounts.any(|mount| mount.kind != MountKind::Tmpfs && !mount.readonly) {
        return Err(AnnounceError::KeepsData);
    }

    if !departure.announce("the machine is shutting down").await {
        return Err(AnnounceError::NoManager);
    }
    Ok(())
}

/// Tells the managers that this node is leaving, so that it can be removed before its heartbeat
/// times out. Failures are ignored.
pub(crate) async fn announce_leave(
    credentials: Arc<Credentials>,
    managers: &[String],
    machine: u64,
) {
    let mut calls = JoinSet::new();
    for addr in managers {
        let addr = addr.clone();
        let dialer = Dialer::member(credentials.clone());
        let session_id = format!("{ABSENCE_LEFT}{machine}");
        calls.spawn(async move {
            let mut client = DispatcherClient::new(dialer.connect(&addr).await.ok()?);
            client.heartbeat(HeartbeatRequest { session_id }).await.ok()
        });
    }

    // A failed call yields `None`. One success is enough.
    let first_success = async { while let Some(Ok(None)) = calls.join_next().await {} };
    let _timed_out = timeout(LEAVE_TIMEOUT, first_success).await;
}
