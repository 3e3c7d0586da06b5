//! Rotates the cluster's root CA, so that all nodes accept each other at every step.
//!
//! ```text
//!            begin              all nodes converge            all nodes converge
//! at rest ─────────> Reissue ───────────────────────> Settle ───────────────────> at rest
//!                     │  ▲    trust and tokens change  ▲  │
//!                     │  └──────────── begin ──────────┼──┘
//!                     └────────────── revert ──────────┘
//! ```
//!
//! A node has *converged* when its certificate is issued by the [`Signer`] and it trusts the
//! cluster's root. While any node may trust the previous root, chains include an *intermediate*:
//! the new root, cross-signed by the previous one. A chain has at most two, from this rotation and
//! from an unfinished earlier one.
//!
//! All progress is stored in the cluster and node objects, so a new leader resumes the rotation.

use std::collections::BTreeMap;
use std::time::Duration;

use types::cluster::{JoinTokens, RootCa as Roots, RootRotation};
use types::node::IssuanceState;
use types::{Node, NodeId, SecretBytes, Timestamp};

use crate::chain::{NodeChain, RootBundle};
use crate::csr::PrivateKeyPem;
use crate::external::{Issuer, is_same};
use crate::pem::split_first;
use crate::root::{RootCa, RootError};
use crate::token::root_digest;

/// The maximum number of nodes asked to renew in one step, which spreads the load.
const RENEWALS_PER_STEP: usize = 50;

/// The time for a node to report its new certificate, after which it is asked again in case it lost
/// the response. Docker Engines report at least every 20 s.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// The phase of a rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Nodes trust the old root and get certificates from the new one. This can be reverted.
    Reissue,
    /// The signing root is the trusted root, but some nodes have not converged yet.
    Settle,
}

/// The phase, while there is a rotation.
#[must_use]
pub fn phase(roots: &Roots) -> Option<Phase> {
    let is_trusted = roots.root_rotation.as_ref()?.ca_cert == roots.ca_cert;
    Some(if is_trusted { Phase::Settle } else { Phase::Reissue })
}

/// The root that signs certificates now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signer<'a> {
    /// Its certificate, PEM.
    pub certificate: &'a [u8],
    /// Its key, PEM; empty if only an external authority has it.
    pub key: &'a SecretBytes,
    /// The cross-signed certificates that are appended to each leaf, as PEM.
    pub intermediates: &'a [u8],
}

impl<'a> Signer<'a> {
    /// The signer of a cluster.
    #[must_use]
    pub fn of(roots: &'a Roots) -> Self {
        match &roots.root_rotation {
            None => Self::trusted(roots),
            Some(next) => Self {
                certificate: &next.ca_cert,
                key: &next.ca_key,
                intermediates: &next.cross_signed_ca_cert,
            },
        }
    }

    /// Returns the currently trusted root, which cross-signs the next one.
    #[must_use]
    pub fn trusted(roots: &'a Roots) -> Self {
        Self { certificate: &roots.ca_cert, key: &roots.ca_key, intermediates: &[] }
    }

    /// Loads the certificate and the key for signing.
    ///
    /// # Errors
    /// If the key is missing or not the certificate's.
    pub fn load(&self) -> Result<RootCa, RootError> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let key = PrivateKeyPem::new(text(self.key.expose()));
        Ok(RootCa::from_pem(self.certificate, &key)?.with_cross_signed(text(self.intermediates)))
    }
}

/// Returns whether the trusted root and the signer are unchanged between `then` and `now`. Only in
/// that case may a certificate that was signed under `then` be stored: a rotation that has advanced
/// in the meantime might not wait for its node.
#[must_use]
pub fn has_same_signer(then: &Roots, now: &Roots) -> bool {
    then.ca_cert == now.ca_cert && Signer::of(then) == Signer::of(now)
}

/// Returns the intermediates that link the trusted root to earlier roots.
fn earlier_intermediates(roots: &Roots) -> &[u8] {
    let intermediates = Signer::of(roots).intermediates;
    match phase(roots) {
        Some(Phase::Reissue) => split_first(intermediates).1,
        Some(Phase::Settle) | None => intermediates,
    }
}

fn with_rotation(
    roots: &Roots,
    ca_cert: Vec<u8>,
    ca_key: SecretBytes,
    intermediate: &str,
) -> Roots {
    let root_rotation = Some(RootRotation {
        ca_cert,
        ca_key,
        cross_signed_ca_cert: [intermediate.as_bytes(), earlier_intermediates(roots)].concat(),
    });
    Roots { root_rotation, ..roots.clone() }
}

/// Starts a rotation, replacing any in progress. `intermediate` is the new root, cross-signed by
/// the trusted one.
#[must_use]
pub fn begin(roots: &Roots, certificate: Vec<u8>, key: SecretBytes, intermediate: &str) -> Roots {
    debug_assert!(certificate != roots.ca_cert && !intermediate.is_empty());
    with_rotation(roots, certificate, key, intermediate)
}

/// Reverts a rotation to the trusted root.
#[must_use]
pub fn revert(roots: &Roots) -> Roots {
    match phase(roots) {
        Some(_) => with_rotation(roots, roots.ca_cert.clone(), roots.ca_key.clone(), ""),
        None => roots.clone(),
    }
}

/// Ends a phase after all nodes have converged. `tokens` generates the join tokens for a root.
#[must_use]
pub fn advance(roots: &Roots, tokens: impl FnOnce(&[u8]) -> JoinTokens) -> Roots {
    let mut next = roots.clone();
    match (&mut next.root_rotation, phase(roots)) {
        (Some(rotation), Some(Phase::Reissue)) => {
            // Every node trusts the previous root, so older intermediates can be dropped.
            let intermediates = &mut rotation.cross_signed_ca_cert;
            intermediates.truncate(split_first(intermediates).0.len());
            next.ca_cert.clone_from(&rotation.ca_cert);
            next.ca_key = rotation.ca_key.clone();
            next.ca_cert_hash = root_digest(&next.ca_cert);
            next.join_tokens = tokens(&next.ca_cert);
        }
        (rotation, _) => *rotation = None,
    }
    next
}

/// Returns whether a node reports this root as its issuer or its trusted root. A new rotation must
/// not target such a root, because an old report would be mistaken for progress.
#[must_use]
pub fn reports(node: &Node, root: &Issuer) -> bool {
    let report = node.description.as_ref().and_then(|d| d.tls_info.as_ref());
    report.is_some_and(|tls| {
        let trusted = || Issuer::of(&tls.trust_root);
        tls.cert_issuer_public_key == root.public_key
            || trusted().is_ok_and(|trusted| trusted.public_key == root.public_key)
    })
}

/// Returns whether `offered` is older than the root that the node trusts. A deposed leader may
/// offer such a root, and the chain would verify against it through the intermediate.
#[must_use]
pub fn is_older_root(chain: &NodeChain, trusted: &RootBundle, offered: &RootBundle) -> bool {
    let both = chain.distance_to(trusted).zip(chain.distance_to(offered));
    both.is_some_and(|(trusted, offered)| offered > trusted)
}

/// What a rotation is waiting for from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationBlocker {
    /// The node has not reported its TLS information.
    Report,
    /// Its certificate was not issued by the signer.
    Certificate,
    /// It does not trust the cluster's root yet.
    Trust,
}

/// What every node has to reach before a phase ends.
#[derive(Clone, Debug)]
pub struct Goal<'a> {
    /// The phase.
    pub phase: Phase,
    /// The cluster's root and the signer. A node can already trust the signer if the cluster was
    /// restored from a backup taken during the rotation.
    trusted: [&'a [u8]; 2],
    intermediate: &'a [u8],
    issuer: Issuer,
}

impl<'a> Goal<'a> {
    /// The goal, while there is a rotation.
    #[must_use]
    pub fn of(roots: &'a Roots) -> Option<Self> {
        let signer = Signer::of(roots);
        Some(Self {
            phase: phase(roots)?,
            trusted: [&roots.ca_cert, signer.certificate],
            intermediate: split_first(signer.intermediates).0,
            issuer: Issuer::of(signer.certificate).ok()?,
        })
    }

    /// Returns what the rotation still needs from a node, or `None` if it has converged.
    #[must_use]
    pub fn blocker(&self, node: &Node) -> Option<RotationBlocker> {
        let Some(tls) = node.description.as_ref().and_then(|d| d.tls_info.as_ref()) else {
            return Some(RotationBlocker::Report);
        };
        // Check the stored certificate too: the report may predate the node's latest certificate.
        if tls.cert_issuer_public_key != self.issuer.public_key || !self.was_issued(node) {
            return Some(RotationBlocker::Certificate);
        }
        let trusts = |root: &&[u8]| is_same(&tls.trust_root, root);
        (!self.trusted.iter().any(trusts)).then_some(RotationBlocker::Trust)
    }

    /// Returns whether the signer issued the node's stored certificate. The intermediate identifies
    /// the issuer, and a leaf without one is from the trusted root, so no signature is checked.
    fn was_issued(&self, node: &Node) -> bool {
        let intermediate = split_first(split_first(&node.certificate.certificate).1).0;
        let is_of_signer = || Issuer::of(intermediate).is_ok_and(|issuer| issuer == self.issuer);
        intermediate == self.intermediate
            || (self.phase == Phase::Settle && (intermediate.is_empty() || is_of_signer()))
    }
}

/// What a leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Asks these nodes to renew their certificates.
    RequestRenewal(Vec<NodeId>),
    /// Calls [`advance`], if all nodes are still converged when the change is written.
    Advance,
}

/// Drives rotations. Its state only throttles requests, so losing it causes one extra renewal.
#[derive(Clone, Debug, Default)]
pub struct Rotator {
    signer: Vec<u8>,
    asked: BTreeMap<NodeId, Timestamp>,
}

impl Rotator {
    /// Returns the next step, given all nodes of the cluster.
    pub fn step<'a>(
        &mut self,
        roots: &Roots,
        nodes: impl IntoIterator<Item = &'a Node>,
        now: Timestamp,
    ) -> Step {
        let Some(goal) = Goal::of(roots) else {
            return Step::Wait;
        };

        let signer = Signer::of(roots).certificate;
        if self.signer != signer {
            self.signer = signer.to_vec();
            self.asked.clear();
        }
        self.asked.retain(|_, asked_at| now.since(*asked_at) < REPORT_TIMEOUT);

        let mut all_converged = true;
        let mut due = Vec::new();
        for node in nodes {
            let blocker = goal.blocker(node);
            all_converged &= blocker.is_none();
            if blocker != Some(RotationBlocker::Certificate) {
                continue;
            }
            if node.certificate.state == IssuanceState::Rotate {
                // The report timeout starts only once the node has renewed.
                self.asked.insert(node.id, now);
            } else if due.len() < RENEWALS_PER_STEP && !self.asked.contains_key(&node.id) {
                self.asked.insert(node.id, now);
                due.push(node.id);
            }
        }

        if all_converged {
            Step::Advance
        } else if due.is_empty() {
            Step::Wait
        } else {
            Step::RequestRenewal(due)
        }
    }
}
