//! Handles a certificate that expires while the node runs, after a suspend or a manager outage.

use manager::clock;
use pki::files::NodeCredentials;

use super::Supervisor;
use crate::error::NodeError;
use crate::identity::{bootstrap, clock_skew, expired};

impl Supervisor {
    /// Returns whether the certificate is invalid according to the local clock. On a manager, this
    /// includes one that is not valid yet, which it may have signed before its clock was corrected.
    pub(super) fn has_invalid_certificate(&self) -> bool {
        let identity = self.credentials.identity();
        let is_early = self.managing.is_some() && clock::now() < identity.not_before;
        is_early || expired::has_expired(&identity)
    }

    /// Obtains credentials to replace the invalid ones.
    pub(super) async fn replace_invalid_certificate(&self) -> Result<NodeCredentials, NodeError> {
        let current = self.credentials.current();
        let node = current.node();
        if !expired::has_expired(&node.identity) {
            // The certificate is not valid yet. Replace it only if this clock is right.
            clock_skew::check_manager(self.other_managers()).await?;
        } else if let Some(renewed) =
            expired::request_from_leader(node, self.other_managers()).await?
        {
            return Ok(renewed);
        }

        // Without a certificate from the leader, only a manager can continue: it signs its own.
        let Some(managing) = &self.managing else {
            return Err(NodeError::NotRenewed {
                addr: "any manager".to_owned(),
                why: "it has expired, and no leader gives another yet".to_owned(),
            });
        };
        bootstrap::self_issue(&managing.manager.store().state(), node.identity.node_id).await
    }
}
