//! Closes a connection when the root of its peer's certificate is no longer trusted.

use std::sync::Arc;
use std::time::Duration;

use pki::chain::{ChainError, Usage};
use rustls_pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

use crate::clock;
use crate::credentials::Credentials;

/// Time for the calls that are under way, among them those that tell of the new root. Nodes that
/// have a new certificate then reconnect with it.
const GRACE: Duration = Duration::from_secs(2);

/// Cancels `close` once the chain leads to none of the trusted roots.
pub(crate) async fn watch(
    credentials: Arc<Credentials>,
    chain: Vec<CertificateDer<'static>>,
    close: CancellationToken,
) {
    let mut changes = credentials.changes();
    // Credentials that were never replaced have the roots of the handshake.
    if *changes.borrow_and_update() > 0 {
        changes.mark_changed();
    }
    while changes.changed().await.is_ok() {
        if is_revoked(&credentials, &chain) {
            tokio::time::sleep(GRACE).await;
            tracing::debug!("closing a connection whose certificate has a replaced root CA");
            return close.cancel();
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
    // An expired certificate starts no call, and its streams must outlast a renewal of this node.
    verified.is_err_and(|error| !matches!(error, ChainError::Clock(_)))
}
