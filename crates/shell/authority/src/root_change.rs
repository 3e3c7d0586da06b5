//! Validates a change of the root CA or of the external CAs before it is written.

use cluster_state::{ApplyError, Kind, State};
use control::ControlError;
use control::ca::rotation::{RootChange, affects_root, authorities, requested_change};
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

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Step, StepError};
    use types::ClusterId;
    use types::entropy::SeededEntropy;

    use super::*;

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
