//! A certificate that runs out while its node runs: the machine slept, or no manager answered.

use manager::clock;
use pki::files::NodeCredentials;

use super::Supervisor;
use crate::error::NodeError;
use crate::identity::{comeback, found, skew};

impl Supervisor {
    /// Whether nobody would accept the certificate, by this machine's clock. One that is not valid
    /// yet counts where this manager may have signed it, with a clock that was set right since.
    pub(super) fn has_lapsed(&self) -> bool {
        let own = self.credentials.identity();
        let is_early = self.managing.is_some() && clock::now() < own.not_before;
        is_early || comeback::has_expired(&own)
    }

    /// New credentials in place of such ones.
    pub(super) async fn come_back(&self) -> Result<NodeCredentials, NodeError> {
        let own = self.credentials.current();
        let own = own.node();
        if !comeback::has_expired(&own.identity) {
            skew::check_manager(self.other_managers()).await?;
        } else if let Some(renewed) = comeback::ask(own, self.other_managers()).await? {
            return Ok(renewed);
        }
        let Some(managing) = &self.managing else {
            return Err(NodeError::NotRenewed {
                addr: "any manager".to_owned(),
                why: "it has expired, and no leader gives another yet".to_owned(),
            });
        };
        found::recertify(&managing.manager.ledger().state(), own.identity.node_id).await
    }
}
