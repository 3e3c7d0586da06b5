//! Replacing the root of a cluster, without a moment in which a node refuses another.
//!
//! ```text
//!            begin              every node follows            every node follows
//! at rest ─────────> Reissue ───────────────────────> Settle ───────────────────> at rest
//!                     │  ▲    trust and tokens change  ▲  │
//!                     │  └──────────── begin ──────────┼──┘
//!                     └────────────── revert ──────────┘
//! ```
//!
//! A node *follows* when its certificate is by the [`Signer`] and it trusts the cluster's root.
//! Leaves travel with *bridges*, copies of a root that the one before has signed, for as long as
//! some node may trust that one. There are two at most: of this rotation, and of one that had not
//! settled.
//!
//! All that counts is in the cluster's record and those of its nodes, so any leader goes on.

use std::collections::BTreeMap;
use std::time::Duration;

use types::cluster::{JoinTokens, RootCa as Roots, RootRotation};
use types::node::IssuanceState;
use types::{Node, NodeId, SecretBytes, Timestamp};

use crate::chain::{NodeChain, RootBundle};
use crate::csr::PrivateKeyPem;
use crate::pem::split_first;
use crate::root::{RootCa, RootError};
use crate::successor::{Issuer, is_same};
use crate::token::root_digest;

/// Nodes that are asked in one step, so that they do not all call at once.
const ASKED_MAX: usize = 50;

/// How long a node that was given a certificate has to report it. Then it is asked again: it may
/// have lost the answer. Agents of 0.1.0 and Docker Engines report every 20 s at least.
pub const ASK_AGAIN: Duration = Duration::from_secs(30);

/// Where a rotation stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Nodes trust the old root and get certificates of the new one. There is a way back.
    Reissue,
    /// The root that signs is the one to trust; not every node has caught up with that.
    Settle,
}

/// The phase, while there is a rotation.
#[must_use]
pub fn phase(roots: &Roots) -> Option<Phase> {
    let is_trusted = roots.root_rotation.as_ref()?.ca_cert == roots.ca_cert;
    Some(if is_trusted {
        Phase::Settle
    } else {
        Phase::Reissue
    })
}

/// The root that signs certificates now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signer<'a> {
    /// Its certificate, PEM.
    pub certificate: &'a [u8],
    /// Its key, PEM; empty if only an external authority has it.
    pub key: &'a SecretBytes,
    /// What follows each leaf, PEM.
    pub bridges: &'a [u8],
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
                bridges: &next.cross_signed_ca_cert,
            },
        }
    }

    /// The root that nodes are told to trust, which signs its successors.
    #[must_use]
    pub fn trusted(roots: &'a Roots) -> Self {
        Self {
            certificate: &roots.ca_cert,
            key: &roots.ca_key,
            bridges: &[],
        }
    }

    /// Makes it ready to sign.
    ///
    /// # Errors
    /// If the key is missing or not the certificate's.
    pub fn load(&self) -> Result<RootCa, RootError> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let key = PrivateKeyPem::new(text(self.key.expose()));
        Ok(RootCa::from_pem(self.certificate, &key)?.with_cross_signed(text(self.bridges)))
    }
}

/// Whether what was signed with the roots `then` may be stored with those of `now`. A rotation that
/// has taken a step since might not wait for its node.
#[must_use]
pub fn signs_alike(then: &Roots, now: &Roots) -> bool {
    then.ca_cert == now.ca_cert && Signer::of(then) == Signer::of(now)
}

/// The bridges that lead from the trusted root to those before it.
fn earlier_bridges(roots: &Roots) -> &[u8] {
    let bridges = Signer::of(roots).bridges;
    match phase(roots) {
        Some(Phase::Reissue) => split_first(bridges).1,
        Some(Phase::Settle) | None => bridges,
    }
}

fn with_rotation(roots: &Roots, ca_cert: Vec<u8>, ca_key: SecretBytes, bridge: &str) -> Roots {
    let root_rotation = Some(RootRotation {
        ca_cert,
        ca_key,
        cross_signed_ca_cert: [bridge.as_bytes(), earlier_bridges(roots)].concat(),
    });
    Roots {
        root_rotation,
        ..roots.clone()
    }
}

/// Begins a rotation, in place of one that is under way. `bridge` is the new root, signed by the
/// trusted one.
#[must_use]
pub fn begin(roots: &Roots, certificate: Vec<u8>, key: SecretBytes, bridge: &str) -> Roots {
    debug_assert!(certificate != roots.ca_cert && !bridge.is_empty());
    with_rotation(roots, certificate, key, bridge)
}

/// Goes back to the trusted root.
#[must_use]
pub fn revert(roots: &Roots) -> Roots {
    match phase(roots) {
        Some(_) => with_rotation(roots, roots.ca_cert.clone(), roots.ca_key.clone(), ""),
        None => roots.clone(),
    }
}

/// Ends a phase in which every node follows. `tokens` makes join tokens for a root.
#[must_use]
pub fn advance(roots: &Roots, tokens: impl FnOnce(&[u8]) -> JoinTokens) -> Roots {
    let mut next = roots.clone();
    match (&mut next.root_rotation, phase(roots)) {
        (Some(rotation), Some(Phase::Reissue)) => {
            // Every node trusts the root before this one, so the bridge from there will do.
            let bridges = &mut rotation.cross_signed_ca_cert;
            bridges.truncate(split_first(bridges).0.len());
            next.ca_cert.clone_from(&rotation.ca_cert);
            next.ca_key = rotation.ca_key.clone();
            next.ca_cert_hash = root_digest(&next.ca_cert);
            next.join_tokens = tokens(&next.ca_cert);
        }
        (rotation, _) => *rotation = None,
    }
    next
}

/// Whether a node reports this root, as its issuer or as what it trusts. Such a root is no goal of
/// a new rotation: an old report would be taken for progress.
#[must_use]
pub fn reports(node: &Node, root: &Issuer) -> bool {
    let report = node.description.as_ref().and_then(|d| d.tls_info.as_ref());
    report.is_some_and(|tls| {
        let trusted = || Issuer::of(&tls.trust_root);
        tls.cert_issuer_public_key == root.public_key
            || trusted().is_ok_and(|trusted| trusted.public_key == root.public_key)
    })
}

/// Whether `offered` is a root from before the one that a node with this chain trusts. A leader
/// that was deposed unawares offers such a one, and the bridge would make it seem good.
#[must_use]
pub fn is_step_back(chain: &NodeChain, trusted: &RootBundle, offered: &RootBundle) -> bool {
    let both = chain.distance_to(trusted).zip(chain.distance_to(offered));
    both.is_some_and(|(trusted, offered)| offered > trusted)
}

/// Why a node holds a rotation back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// It has not said what it has.
    Report,
    /// Its certificate is by another root than the signer.
    Certificate,
    /// It trusts another root than the cluster's.
    Trust,
}

/// What every node has to reach before a phase ends.
#[derive(Clone, Debug)]
pub struct Goal<'a> {
    /// The phase.
    pub phase: Phase,
    /// The cluster's root and the signer. A node is ahead and trusts the signer where the cluster
    /// was restored from a backup that was taken during the rotation.
    trusted: [&'a [u8]; 2],
    bridge: &'a [u8],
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
            bridge: split_first(signer.bridges).0,
            issuer: Issuer::of(signer.certificate).ok()?,
        })
    }

    /// What a node lacks; `None` if it follows.
    #[must_use]
    pub fn lack(&self, node: &Node) -> Option<Lack> {
        let Some(tls) = node.description.as_ref().and_then(|d| d.tls_info.as_ref()) else {
            return Some(Lack::Report);
        };
        // A report may be older than the certificate that the node was given last.
        if tls.cert_issuer_public_key != self.issuer.public_key || !self.was_issued(node) {
            return Some(Lack::Certificate);
        }
        let trusts = |root: &&[u8]| is_same(&tls.trust_root, root);
        (!self.trusted.iter().any(trusts)).then_some(Lack::Trust)
    }

    /// Whether the node's recorded certificate is by the signer. The bridge behind a leaf tells,
    /// and a leaf without one is by the trusted root: no signature has to be checked.
    fn was_issued(&self, node: &Node) -> bool {
        let bridge = split_first(split_first(&node.certificate.certificate).1).0;
        let is_of_signer = || Issuer::of(bridge).is_ok_and(|issuer| issuer == self.issuer);
        bridge == self.bridge
            || (self.phase == Phase::Settle && (bridge.is_empty() || is_of_signer()))
    }
}

/// What a leader does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing.
    Wait,
    /// Asks these nodes to renew their certificates.
    Ask(Vec<NodeId>),
    /// [`advance`], if every node still follows when that is written.
    Advance,
}

/// Drives rotations. It remembers only whom it need not ask yet: a new one asks once too often.
#[derive(Clone, Debug, Default)]
pub struct Rotator {
    signer: Vec<u8>,
    asked: BTreeMap<NodeId, Timestamp>,
}

impl Rotator {
    /// The next step, by all nodes of the cluster.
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
            (self.signer, self.asked) = (signer.to_vec(), BTreeMap::new());
        }
        self.asked.retain(|_, at| now.since(*at) < ASK_AGAIN);
        let (mut all_follow, mut due) = (true, Vec::new());
        for node in nodes {
            let lack = goal.lack(node);
            all_follow &= lack.is_none();
            if lack != Some(Lack::Certificate) {
                continue;
            }
            if node.certificate.state == IssuanceState::Rotate {
                // Its time to report begins when it has renewed.
                self.asked.insert(node.id, now);
            } else if due.len() < ASKED_MAX && !self.asked.contains_key(&node.id) {
                self.asked.insert(node.id, now);
                due.push(node.id);
            }
        }
        match (all_follow, due.is_empty()) {
            (true, _) => Step::Advance,
            (false, true) => Step::Wait,
            (false, false) => Step::Ask(due),
        }
    }
}
