//! The way back for a node whose certificate has expired.
//!
//! TLS refuses such a certificate, so the node calls without one. It sends the expired chain and a
//! request signed with the same key, and gets a new certificate for that key: an answer is of no
//! use to anybody else.

use std::time::Duration;

use types::meta::Labels;
use types::node::{Certificate, IssuanceState};
use types::{Node, NodeRole, NodeState, Timestamp};

use crate::chain::{ChainError, NodeChain, RootBundle, Usage};
use crate::csr::{CheckedCsr, Csr, CsrError, PrivateKeyPem};
use crate::identity::Identity;
use crate::renewal::renew_at;
use crate::time::human;

/// Label of the cluster: for how many seconds after its certificate's end a worker may come back.
pub const GRACE_LABEL: &str = "swarmd.cert-grace";

/// The grace period where the label is not set.
pub const GRACE_DEFAULT: Duration = Duration::from_secs(30 * 86_400);

/// Common name of such requests. Those of renewals have none, and anybody can read them: they must
/// not serve to keep an absent node's certificate alive.
const REQUEST_NAME: &str = "swarm-comeback";

/// Why a node is not taken back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The chain never was one of this cluster.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The request is none.
    #[error(transparent)]
    Request(#[from] CsrError),
    /// The request proves nothing.
    #[error("the request was not made for this purpose with the key of the expired certificate")]
    NoProof,
    /// The node has been given a certificate for another key since.
    #[error(
        "the node has had a newer certificate since, so this is an old copy of its state directory"
    )]
    Superseded,
    /// It has the key before the last, and whoever has the last may yet call.
    #[error("a new leader waits to hear whether this node runs elsewhere; try again")]
    Undecided,
    /// It was away for too long.
    #[error(
        "the certificate expired {} ago and the cluster allows {}, which `swarmctl cluster update \
         --cert-grace` changes", human(*.by), human(*.grace)
    )]
    TooLate {
        /// Since the certificate's end.
        by: Duration,
        /// The limit.
        grace: Duration,
    },
}

/// The grace period that a cluster's labels set; `None` if the label is no number.
#[must_use]
pub fn grace(labels: &Labels) -> Option<Duration> {
    let set = |seconds: &String| seconds.parse().ok().map(Duration::from_secs);
    labels.get(GRACE_LABEL).map_or(Some(GRACE_DEFAULT), set)
}

/// The request of a node that comes back with this key.
///
/// # Errors
/// If the key cannot sign.
pub fn request(key: &PrivateKeyPem) -> Result<Csr, CsrError> {
    let mut name = rcgen::DistinguishedName::new();
    name.push(rcgen::DnType::CommonName, REQUEST_NAME);
    Csr::signed(key, name)
}

fn recorded(certificate: &Certificate) -> Option<NodeChain> {
    NodeChain::parse(&String::from_utf8_lossy(&certificate.certificate)).ok()
}

/// The key that a node has when it renews the certificate of its record, and keeps if the answer is
/// lost. One that comes unasked and before its time does so because it lost the last answer too.
#[must_use]
pub fn held_key(certificate: &Certificate, now: Timestamp) -> Vec<u8> {
    let Some(chain) = recorded(certificate) else {
        return Vec::new();
    };
    let is_early = |own: Identity| now < renew_at(own.not_before, own.not_after, 0);
    let repeats = certificate.state == IssuanceState::Issued
        && !certificate.previous_key.is_empty()
        && chain.claimed_identity().is_ok_and(is_early);
    match repeats {
        true => certificate.previous_key.clone(),
        false => chain.public_key().unwrap_or_default(),
    }
}

/// A caller that holds the key of a certificate which the cluster once issued.
#[derive(Clone, Debug)]
pub struct Proof {
    /// What that certificate says.
    pub identity: Identity,
    csr: CheckedCsr,
}

impl Proof {
    /// Checks chain and request; the end of the certificate stands in for the present.
    ///
    /// # Errors
    /// [`Refused`] if they prove nothing.
    pub fn check(roots: &RootBundle, chain: &NodeChain, csr: &[u8]) -> Result<Self, Refused> {
        let end = chain
            .claimed_identity()
            .map_err(ChainError::from)?
            .not_after;
        let identity =
            roots.verify(chain.leaf(), &chain.certificates()[1..], end, Usage::Client)?;
        let csr = CheckedCsr::parse(csr)?;
        match csr.is_for(chain.leaf()) && csr.name.as_deref() == Some(REQUEST_NAME) {
            true => Ok(Self { identity, csr }),
            false => Err(Refused::NoProof),
        }
    }

    /// Whether the node with this record may come back now. A manager may at any time: what it has
    /// on its disk is worth more than a certificate.
    ///
    /// # Errors
    /// [`Refused`] with the reason.
    pub fn admits(&self, node: &Node, grace: Duration, now: Timestamp) -> Result<(), Refused> {
        debug_assert_eq!(node.id, self.identity.node_id);
        // The record is the older of the two after a restore, and where a manager signed its own.
        let supersedes = |chain: NodeChain| {
            let is_older = |recorded: Identity| recorded.not_before < self.identity.not_before;
            !self.csr.is_for(chain.leaf()) && !chain.claimed_identity().is_ok_and(is_older)
        };
        if recorded(&node.certificate).is_some_and(supersedes) {
            // It may have lost the last answer, unless somebody is connected who has got that.
            let has_previous = self.csr.has_key(&node.certificate.previous_key);
            match (has_previous, node.status.state) {
                (false, _) | (true, NodeState::Ready) => return Err(Refused::Superseded),
                (true, NodeState::Unknown) => return Err(Refused::Undecided),
                (true, NodeState::Down | NodeState::Disconnected) => {}
            }
        }
        let by = now.since(self.identity.not_after);
        let is_manager = node.role == NodeRole::Manager && self.identity.role == NodeRole::Manager;
        match by > grace && !is_manager {
            true => Err(Refused::TooLate { by, grace }),
            false => Ok(()),
        }
    }
}
