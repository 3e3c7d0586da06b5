//! Root CA rotation: interprets new CA settings, and applies each step to the cluster state. The
//! state machine is [`pki::rotation`].

use std::sync::Arc;

use cluster_state::{Draft, State};
use pki::external::{self, Issuer, is_same};
use pki::rotation::{self, Goal, Phase, Signer};
use types::cluster::{CaConfig, ExternalCa, JoinTokens, RootCa};
use types::node::{IssuanceState, TlsInfo};
use types::{Cluster, Entropy, Node, NodeId, SecretBytes, Timestamp};

use crate::ca::join_tokens::{begin_lifetimes, fresh_token};
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// The change of the root CA that new settings request.
#[derive(Debug)]
pub enum RootChange {
    /// The root CA record to store as it is. No new root has to be cross-signed.
    Roots(RootCa),
    /// A rotation to a root that the cluster generates.
    Fresh,
    /// A rotation to this root certificate and key. The key is empty if only an external CA has it.
    Successor(Vec<u8>, SecretBytes),
}

fn refused(why: impl ToString) -> ControlError {
    ControlError::Argument(why.to_string())
}

/// Returns whether new settings affect the root CA or external CAs.
pub fn affects_root(old: &CaConfig, new: &CaConfig) -> bool {
    old.force_rotate != new.force_rotate
        || old.external_cas != new.external_cas
        || !new.signing_ca_cert.is_empty()
        || !new.signing_ca_key.is_empty()
}

/// The external authorities that sign for a root.
pub fn authorities<'a>(config: &'a CaConfig, root: &[u8]) -> Vec<&'a ExternalCa> {
    let signs = |authority: &&ExternalCa| is_same(&authority.ca_cert, root);
    config.external_cas.iter().filter(signs).collect()
}

/// Interprets new CA settings. It removes the signing certificate and key from them, since those
/// are not stored, and fills in the root of each external CA.
pub fn requested_change(
    state: &State,
    cluster: &Cluster,
    new: &mut CaConfig,
    now: Timestamp,
) -> Result<RootChange> {
    let roots = &cluster.root_ca;
    let certificate = std::mem::take(&mut new.signing_ca_cert);
    let key = std::mem::take(&mut new.signing_ca_key);

    // An external CA that names no root signs for the new one, or else for the current one.
    for authority in &mut new.external_cas {
        let root = [&authority.ca_cert, &certificate]
            .into_iter()
            .find(|pem| !pem.is_empty())
            .unwrap_or(&roots.ca_cert);
        authority.ca_cert = external::normalized(root).map_err(refused)?;
    }

    if certificate.is_empty() {
        if !key.is_empty() {
            return Err(refused("the key of a new root was given without its certificate"));
        }
        let is_forced = new.force_rotate != cluster.spec.ca.force_rotate;
        return Ok(if is_forced { RootChange::Fresh } else { RootChange::Roots(roots.clone()) });
    }

    let certificate = external::normalized(&certificate).map_err(refused)?;
    if !key.is_empty() {
        let signer = Signer { certificate: &certificate[..], key: &key, intermediates: &[] };
        signer.load().map_err(refused)?;
    }

    let is_external = !authorities(new, &certificate).is_empty();
    if let Some(roots) = with_known_root(roots, &certificate, &key, is_external) {
        return Ok(RootChange::Roots(roots));
    }

    external::check_root(&certificate, now).map_err(refused)?;
    check_unused(state, roots, &certificate)?;
    Ok(RootChange::Successor(certificate, key))
}

/// Returns the new root CA record if `given` is the trusted root or the target of a rotation, and
/// `None` otherwise. Giving the trusted root during a rotation reverts the rotation. The request
/// may also supply the root's key, or drop the key so that an external CA signs.
fn with_known_root(
    roots: &RootCa,
    given: &[u8],
    key: &SecretBytes,
    is_external: bool,
) -> Option<RootCa> {
    let reverts_rotation = !is_same(given, Signer::of(roots).certificate);
    let mut next = if reverts_rotation {
        is_same(given, &roots.ca_cert).then(|| rotation::revert(roots))?
    } else {
        roots.clone()
    };
    if !key.is_empty() || (is_external && !reverts_rotation) {
        if rotation::phase(&next) != Some(Phase::Reissue) {
            next.ca_key = key.clone();
        }
        if let Some(rotation) = &mut next.root_rotation {
            rotation.ca_key = key.clone();
        }
    }
    Some(next)
}

/// Refuses a new root that has the key of a current root, or that a node still reports.
fn check_unused(state: &State, roots: &RootCa, given: &[u8]) -> Result<()> {
    let issuer = Issuer::of(given).map_err(refused)?;
    let has_key = |root| Issuer::of(root).is_ok_and(|root| root.public_key == issuer.public_key);
    if has_key(&roots.ca_cert) || has_key(Signer::of(roots).certificate) {
        return Err(refused(
            "the new root has the key of the present one; it needs a key of its own",
        ));
    }
    match state.nodes().iter().find(|node| rotation::reports(node, &issuer)) {
        None => Ok(()),
        Some(node) => Err(ControlError::Precondition(format!(
            "node {} still uses that root from an earlier rotation; let the rotation that is under \
             way end first",
            node.hostname().escape_debug()
        ))),
    }
}

/// Stores roots that were prepared for the current version of the cluster object. It keeps the join
/// tokens, which the same transaction may have rotated.
pub fn install(draft: &mut Draft, cluster: &Cluster, roots: RootCa) -> Result<Arc<Cluster>> {
    debug_assert_eq!(roots.ca_cert, cluster.root_ca.ca_cert);
    let mut cluster = cluster.clone();
    cluster.root_ca.ca_key = roots.ca_key;
    cluster.root_ca.root_rotation = roots.root_rotation;
    cluster.root_ca.last_forced_rotation = cluster.spec.ca.force_rotate;
    crud::update(draft, cluster, State::clusters)
}

/// Asks nodes to renew their certificates.
pub fn request_renewal(draft: &mut Draft, nodes: &[NodeId]) -> Result<()> {
    for id in nodes {
        if let Some(node) = draft.state().nodes().get(*id) {
            let mut node = Node::clone(node);
            node.certificate.state = IssuanceState::Rotate;
            crud::update(draft, node, State::nodes)?;
        }
    }
    Ok(())
}

/// Completes the current phase if every node has reached its goal, and returns that phase.
pub fn advance(draft: &mut Draft, entropy: &mut dyn Entropy) -> Result<Option<Phase>> {
    let Some(old) = draft.state().cluster().cloned() else {
        return Ok(None);
    };
    let is_reached =
        |goal: &Goal<'_>| draft.state().nodes().iter().all(|n| goal.blocker(n).is_none());
    let Some(Goal { phase, .. }) = Goal::of(&old.root_ca).filter(is_reached) else {
        return Ok(None);
    };

    let mut cluster = Cluster::clone(&old);
    cluster.root_ca = rotation::advance(&old.root_ca, |root| JoinTokens {
        worker: fresh_token(root, entropy),
        manager: fresh_token(root, entropy),
    });
    if phase == Phase::Reissue {
        begin_lifetimes(&mut cluster, draft.state().time());

        let root = &cluster.root_ca.ca_cert;
        let of_root = |authority: &ExternalCa| is_same(&authority.ca_cert, root);
        cluster.spec.ca.external_cas.retain(of_root);
    }

    crud::update(draft, cluster, State::clusters)?;
    Ok(Some(phase))
}

/// Returns the trust root and the issuer that every node should report.
pub fn tls_info(cluster: &Cluster) -> Option<TlsInfo> {
    let issuer = Issuer::of(Signer::of(&cluster.root_ca).certificate).ok()?;
    Some(TlsInfo {
        trust_root: cluster.root_ca.ca_cert.clone(),
        cert_issuer_subject: issuer.subject,
        cert_issuer_public_key: issuer.public_key,
    })
}
