//! Prepares a change of the root CA or of the external CAs, and validates it before it is written.

use cluster_state::{ApplyError, Draft, Kind, State};
use control::ControlError;
use control::ca::join_tokens;
use control::ca::rotation::{RootChange, affects_root, authorities, install, requested_change};
use pki::files::NodeCredentials;
use pki::rotation::{Signer, begin};
use pki::{RootCa, Serial};
use types::cluster::RootCa as Roots;
use types::{Cluster, ClusterSpec, Entropy, NodeId, SecretBytes, Timestamp};

use crate::signing::{Signing, load, precondition_error};

/// Returns the root CA that results from a new spec for the cluster at `version`, or `None` if the
/// spec does not affect it. The new signer is tested with a throwaway certificate.
///
/// # Errors
/// If `version` is stale, or the cluster could not issue certificates with this spec.
pub async fn prepare_root_change(
    state: &State,
    (version, spec): (u64, &mut ClusterSpec),
    client_credentials: Option<&NodeCredentials>,
    now: Timestamp,
    entropy: &mut (dyn Entropy + Send),
) -> Result<Option<Roots>, ControlError> {
    let Some(old) = state.cluster().filter(|cluster| affects_root(&cluster.spec.ca, &spec.ca))
    else {
        return Ok(None);
    };
    if old.meta.version != version {
        let stale = ApplyError::Stale {
            kind: Kind::Cluster,
            id: old.id.to_string(),
            have: old.meta.version,
            given: version,
        };
        return Err(ControlError::Store(stale.into()));
    }
    validate::counts(&*spec, Some(&old.spec))?;
    validate::cluster(spec)?;

    let change = requested_change(state, old, &mut spec.ca, now)?;
    let mut new = Cluster::clone(old);
    new.spec.ca = spec.ca.clone();
    let signing = Signing { cluster: &new, client_credentials, now, serial: Serial::draw(entropy) };
    new.root_ca = match change {
        RootChange::Roots(roots) => roots,
        RootChange::Successor(certificate, key) => rotate(signing, old, certificate, key).await?,
        RootChange::Fresh => {
            let root = RootCa::generate(now, Serial::draw(entropy)).map_err(precondition_error)?;
            let key = SecretBytes::new(root.key_pem().expose().as_bytes());
            rotate(signing, old, root.certificate_pem().to_vec(), key).await?
        }
    };

    let trial = Signing { cluster: &new, client_credentials, now, serial: Serial::draw(entropy) };
    // A failure rejects the update, so it is not reported as a retryable error.
    trial.manager(NodeId::random(entropy)).await.map_err(precondition_error)?;
    Ok(Some(new.root_ca))
}

async fn rotate(
    signing: Signing<'_>,
    old: &Cluster,
    certificate: Vec<u8>,
    key: SecretBytes,
) -> Result<Roots, ControlError> {
    let successor = Signer { certificate: &certificate, key: &key, intermediates: &[] };
    let config = &signing.cluster.spec.ca;
    if authorities(config, &certificate).is_empty() {
        load(successor)?;
    }
    // The new spec may omit the external CA of the outgoing root.
    let cluster =
        if authorities(config, &old.root_ca.ca_cert).is_empty() { old } else { signing.cluster };
    let cross_signed = Signing { cluster, ..signing }.cross_sign(successor).await?;
    Ok(begin(&old.root_ca, certificate, key, &cross_signed))
}

/// Revokes the join tokens and starts a root rotation, because a removed manager still has both.
///
/// It keeps a root that an operator has supplied, which only that operator can replace.
///
/// # Errors
/// If the new root cannot be signed or stored.
pub fn replace_cluster_keys(
    draft: &mut Draft,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Result<(), ControlError> {
    join_tokens::revoke_all(draft, entropy)?;

    let Some(cluster) = draft.state().cluster().cloned() else {
        return Ok(());
    };
    let trusted = Signer::trusted(&cluster.root_ca);
    let has_own_root = !trusted.key.is_empty()
        && cluster.spec.ca.external_cas.is_empty()
        && pki::root::is_generated(Signer::of(&cluster.root_ca).certificate);
    if !has_own_root {
        return Ok(());
    }

    let root = RootCa::generate(now, Serial::draw(entropy)).map_err(precondition_error)?;
    let certificate = root.certificate_pem().to_vec();
    let key = SecretBytes::new(root.key_pem().expose().as_bytes());
    let cross_signed = load(trusted)?
        .cross_sign(&certificate, Serial::draw(entropy))
        .map_err(precondition_error)?;

    let roots = begin(&cluster.root_ca, certificate, key, &cross_signed);
    install(draft, &cluster, roots).map(drop)
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Step, StepError};
    use types::ClusterId;
    use types::entropy::SeededEntropy;

    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

    /// Returns the root CA of a cluster after the removal of a manager.
    fn after_removal(certificate: &[u8], key: &str) -> Roots {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        cluster.root_ca.ca_cert = certificate.to_vec();
        cluster.root_ca.ca_key = SecretBytes::new(key.as_bytes());
        let mut draft = Draft::new(&State::default(), NOW);
        draft.add(Step::unguarded(Action::Create(cluster.into()))).unwrap();

        replace_cluster_keys(&mut draft, NOW, &mut SeededEntropy::new(1)).unwrap();
        draft.state().cluster().unwrap().root_ca.clone()
    }

    #[test]
    fn a_removal_rotates_only_a_root_that_the_cluster_has_generated() {
        let own = RootCa::generate(NOW, Serial::draw(&mut SeededEntropy::new(2))).unwrap();
        assert!(
            after_removal(own.certificate_pem(), own.key_pem().expose()).root_rotation.is_some()
        );

        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let supplied = params.self_signed(&key).unwrap().pem();
        let roots = after_removal(supplied.as_bytes(), &key.serialize_pem());
        assert!(roots.root_rotation.is_none());
        assert!(!roots.join_tokens.manager.is_empty());
    }

    #[tokio::test]
    async fn rejects_a_stale_version() {
        let cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        draft.add(Step::unguarded(Action::Create(cluster.into()))).unwrap();
        let mut spec = ClusterSpec::default();
        spec.ca.force_rotate += 1;
        let (state, mut entropy) = (draft.state(), SeededEntropy::new(1));
        let refused =
            prepare_root_change(state, (0, &mut spec), None, Timestamp::ZERO, &mut entropy).await;
        assert!(matches!(
            refused,
            Err(ControlError::Store(StepError::Action(ApplyError::Stale { .. })))
        ));
    }
}
