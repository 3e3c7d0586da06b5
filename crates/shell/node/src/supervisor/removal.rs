//! Finds out whether this node was removed, after a root rotation has made its certificate useless.
//!
//! The removal of a manager rotates the root, so a manager that returns cannot open a session to
//! learn that its tasks run elsewhere. It can still verify the managers, whose certificates are
//! cross-signed by the root that it trusts. It therefore asks them without a certificate.

use std::time::Duration;

use agent::AgentState;
use rpc::api::node_ca_client::NodeCaClient;
use transport::Dialer;
use wire::api;

use super::Supervisor;

const TIMEOUT: Duration = Duration::from_secs(3);

impl Supervisor {
    /// Returns the address of a manager that has a different root CA, if this node has met one.
    pub(super) fn manager_with_other_root(&self, agent: &AgentState) -> Option<String> {
        if let AgentState::Connecting { last: Some(why) } = agent
            && let Some(addr) = why.root_ca_mismatch()
        {
            return Some(addr.to_owned());
        }

        let discovered = self.discovery.other_root();
        discovered.borrow().clone()
    }
}

/// Returns whether a verified manager at `addr` says that the node with these credentials was
/// removed.
pub(super) async fn is_confirmed_by(addr: &str, own: &pki::files::NodeCredentials) -> bool {
    let ask = async {
        let dialer = Dialer::first_certificate(own.roots.clone()).ok()?;
        let mut client = NodeCaClient::new(dialer.connect(addr).await.ok()?);
        let node_id = own.identity.node_id.to_string();
        client.node_certificate_status(api::NodeCertificateStatusRequest { node_id }).await.err()
    };

    let refusal = tokio::time::timeout(TIMEOUT, ask).await.ok().flatten();
    refusal.is_some_and(|status| rpc::Refusal::of(&status) == Some(rpc::Refusal::Removed))
}
