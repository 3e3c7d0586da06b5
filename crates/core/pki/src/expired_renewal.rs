//! Renews the certificate of a node after it has expired.
//!
//! TLS rejects an expired certificate, so the node connects without one. It sends the expired chain
//! and a CSR signed with the same key. The new certificate is for that key, so the response is
//! useless to anyone else.

use std::time::Duration;

use types::meta::Labels;
use types::node::{Certificate, IssuanceState};
use types::{Node, NodeRole, NodeState, Timestamp};

use crate::chain::{ChainError, NodeChain, RootBundle, Usage};
use crate::csr::{CheckedCsr, Csr, CsrError, PrivateKeyPem};
use crate::identity::Identity;
use crate::renewal::renew_at;
use crate::time::human;

/// The cluster label that sets for how many seconds after expiry a worker may still renew.
pub const GRACE_LABEL: &str = "swarmd.cert-grace";

/// The grace period where the label is not set.
pub const GRACE_DEFAULT: Duration = Duration::from_secs(30 * 86_400);

/// The common name that marks a CSR as the renewal of an expired certificate. Ordinary CSRs have no
/// common name and are public. Without the marker, anyone could replay one to keep an absent node's
/// certificate valid.
const REQUEST_NAME: &str = "swarm-comeback";

/// Why an expired certificate is not renewed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpiredRenewalError {
    /// This cluster did not issue the chain.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The CSR is invalid.
    #[error(transparent)]
    Request(#[from] CsrError),
    /// The CSR is for a different key, or lacks the required common name.
    #[error("the request was not made for this purpose with the key of the expired certificate")]
    NoProof,
    /// The node has been given a certificate for another key since.
    #[error(
        "the node has had a newer certificate since, so this is an old copy of its state directory"
    )]
    Superseded,
    /// The caller has the previous key, and a holder of the current key may still connect.
    #[error("a new leader waits to hear whether this node runs elsewhere; try again")]
    Undecided,
    /// The grace period has passed.
    #[error(
        "the certificate expired {} ago and the cluster allows {}, which `swarmctl cluster update \
         --cert-grace` changes", human(*.by), human(*.grace)
    )]
    TooLate {
        /// The time since the certificate expired.
        by: Duration,
        /// The limit.
        grace: Duration,
    },
}

/// Returns the cluster's grace period, or `None` if its label is not a number.
#[must_use]
pub fn grace(labels: &Labels) -> Option<Duration> {
    let set = |seconds: &String| seconds.parse().ok().map(Duration::from_secs);
    labels.get(GRACE_LABEL).map_or(Some(GRACE_DEFAULT), set)
}

/// Creates the CSR that renews an expired certificate with this key.
///
/// # Errors
/// If the key cannot sign.
pub fn request(key: &PrivateKeyPem) -> Result<Csr, CsrError> {
    let mut name = rcgen::DistinguishedName::new();
    name.push(rcgen::DnType::CommonName, REQUEST_NAME);
    Csr::signed(key, name)
}

fn stored_chain(certificate: &Certificate) -> Option<NodeChain> {
    NodeChain::parse(&String::from_utf8_lossy(&certificate.certificate)).ok()
}

/// Returns the public key that a renewing node holds, and keeps if the response is lost.
///
/// That is normally the key of the stored certificate. A node that renews before its renewal
/// window, without being asked to, is assumed to have lost the last response and to hold the
/// previous key.
#[must_use]
pub fn held_key(certificate: &Certificate, now: Timestamp) -> Vec<u8> {
    let Some(chain) = stored_chain(certificate) else {
        return Vec::new();
    };
    let is_early = |own: Identity| now < renew_at(own.not_before, own.not_after, 0);
    let repeats = certificate.state == IssuanceState::Issued
        && !certificate.previous_key.is_empty()
        && chain.claimed_identity().is_ok_and(is_early);
    if repeats { certificate.previous_key.clone() } else { chain.public_key().unwrap_or_default() }
}

/// Proof that the caller holds the key of a certificate that this cluster issued.
#[derive(Clone, Debug)]
pub struct Proof {
    /// The identity in that certificate.
    pub identity: Identity,
    csr: CheckedCsr,
}

impl Proof {
    /// Verifies the chain as of its expiry time, and verifies the CSR.
    ///
    /// # Errors
    /// Fails unless the chain and the CSR prove that the caller holds the certificate's key.
    pub fn check(
        roots: &RootBundle,
        chain: &NodeChain,
        csr: &[u8],
    ) -> Result<Self, ExpiredRenewalError> {
        let end = chain.claimed_identity().map_err(ChainError::from)?.not_after;
        let identity =
            roots.verify(chain.leaf(), &chain.certificates()[1..], end, Usage::Client)?;
        let csr = CheckedCsr::parse(csr)?;
        if csr.is_for(chain.leaf()) && csr.name.as_deref() == Some(REQUEST_NAME) {
            Ok(Self { identity, csr })
        } else {
            Err(ExpiredRenewalError::NoProof)
        }
    }

    /// Checks whether `node` may renew now. The grace period does not limit managers, because their
    /// disks hold more sensitive data than a certificate.
    ///
    /// # Errors
    /// Fails if the certificate has been superseded or the grace period has passed.
    pub fn admits(
        &self,
        node: &Node,
        grace: Duration,
        now: Timestamp,
    ) -> Result<(), ExpiredRenewalError> {
        debug_assert_eq!(node.id, self.identity.node_id);

        // A stored certificate with another key supersedes the caller's, unless it is older. It can
        // be older after a restore, or if a manager has signed its own certificate.
        let supersedes = |chain: NodeChain| {
            let is_older = |recorded: Identity| recorded.not_before < self.identity.not_before;
            !self.csr.is_for(chain.leaf()) && !chain.claimed_identity().is_ok_and(is_older)
        };
        if stored_chain(&node.certificate).is_some_and(supersedes) {
            // A caller with the previous key may just have lost the last response. But if the node
            // is connected, it did receive that response, and the caller is an old copy of the
            // node.
            if !self.csr.has_key(&node.certificate.previous_key) {
                return Err(ExpiredRenewalError::Superseded);
            }
            match node.status.state {
                NodeState::Ready => return Err(ExpiredRenewalError::Superseded),
                NodeState::Unknown => return Err(ExpiredRenewalError::Undecided),
                NodeState::Down | NodeState::Disconnected => {}
            }
        }

        let overdue = now.since(self.identity.not_after);
        let is_manager = node.role == NodeRole::Manager && self.identity.role == NodeRole::Manager;
        if overdue > grace && !is_manager {
            Err(ExpiredRenewalError::TooLate { by: overdue, grace })
        } else {
            Ok(())
        }
    }
}
