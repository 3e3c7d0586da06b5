//! Closes a connection when its peer was removed from the cluster, or when the root of its
//! certificate is no longer trusted.

use std::sync::Arc;
use std::time::Duration;

use pki::chain::{ChainError, Usage};
use policy::NodeMembership;
use rustls_pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;
use types::NodeId;

use crate::clock;
use crate::credentials::Credentials;
use crate::forward::ClusterView;

/// The grace period for open calls, which include those that announce the new root or the removal.
/// Nodes that have a new certificate then reconnect with it.
const GRACE: Duration = Duration::from_secs(2);

/// Tells a listener which nodes were removed, if it serves a cluster.
#[derive(Clone, Default)]
pub(crate) struct Members(pub(crate) Option<Arc<dyn ClusterView>>);

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("members")
    }
}

/// Cancels `close` when a node's certificate is no longer accepted.
pub(crate) async fn watch(
    (credentials, members): (Arc<Credentials>, Members),
    (node, chain): (NodeId, Vec<CertificateDer<'static>>),
    close: CancellationToken,
) {
    let why = tokio::select! {
        Some(()) = root_replaced(&credentials, &chain) => "its root CA was replaced",
        Some(()) = wait_for_removal(members, node) => "it was removed",
        else => return,
    };
    tokio::time::sleep(GRACE).await;
    tracing::debug!(%node, why, "closing the connection of a node");
    close.cancel();
}

async fn wait_for_removal(members: Members, node: NodeId) -> Option<()> {
    let view = members.0?;
    let mut access_changes = view.access_changes();
    access_changes.mark_unchanged();
    while view.membership(node) != NodeMembership::Removed {
        access_changes.changed().await.ok()?;
    }
    Some(())
}

async fn root_replaced(credentials: &Credentials, chain: &[CertificateDer<'_>]) -> Option<()> {
    let mut changes = credentials.changes();
    // If the credentials were ever replaced, that may have happened since the handshake, so check
    // at once.
    if *changes.borrow_and_update() > 0 {
        changes.mark_changed();
    }
    loop {
        changes.changed().await.ok()?;
        if is_revoked(credentials, chain) {
            return Some(());
        }
    }
}

fn is_revoked(credentials: &Credentials, chain: &[CertificateDer<'_>]) -> bool {
    let Some((leaf, intermediates)) = chain.split_first() else {
        return false;
    };
    let current = credentials.current();
    let roots = &current.node().roots;
    let verified = roots.verify(leaf, intermediates, clock::now(), Usage::Client);
    // Ignore an expired peer certificate. Expiry blocks new calls, but this check also runs when
    // this node renews its own certificate, which must not end the peer's open streams.
    verified.is_err_and(|error| !matches!(error, ChainError::Clock(_)))
}
