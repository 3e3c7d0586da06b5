//! Creates the identity of a new cluster: its root CA, its seed and the first node's certificate.

use authority::Signing;
use disk_storage::StateDir;
use manager::clock;
use manager::entropy::SystemEntropy;
use manager::seed::Seed;
use pki::csr::CheckedCsr;
use pki::files::NodeCredentials;
use pki::rotation::Signer;
use pki::{CertificateOrder, Csr, PrivateKeyPem, RootCa, Serial};
use types::node::Availability;
use types::{Cluster, ClusterId, NodeId, NodeRole, SecretBytes, defaults};

use crate::error::NodeError;
use crate::identity::files::{self, ROOT_KEY_FILE};
use crate::identity::key_files;
use crate::saved_state::SavedState;

/// The first node's credentials and the seed of its cluster.
pub struct NewCluster {
    /// Credentials of this node.
    pub node: NodeCredentials,
    /// The data from which the first leader creates the cluster.
    pub seed: Seed,
}

fn identity_error(error: impl std::fmt::Display) -> NodeError {
    NodeError::Identity(error.to_string())
}

/// Creates and stores a new cluster's root CA and this node's manager certificate.
///
/// # Errors
/// If key generation fails or the files cannot be written.
pub fn create_cluster(dir: &StateDir, availability: Availability) -> Result<NewCluster, NodeError> {
    let new_cluster = generate(availability)?;
    key_files::write(dir.key_store(), ROOT_KEY_FILE, new_cluster.seed.root_key.expose())?;
    files::store(dir, &new_cluster.node)?;
    dir.bind_cluster(&new_cluster.seed.cluster_id.to_string())?;
    Ok(new_cluster)
}

/// Creates a new cluster's root CA and a manager certificate.
pub(crate) fn generate(availability: Availability) -> Result<NewCluster, NodeError> {
    let now = clock::now();
    let root = RootCa::generate(now, Serial::draw(&mut SystemEntropy)).map_err(identity_error)?;

    let cluster_id = ClusterId::random(&mut SystemEntropy);
    let node_id = NodeId::random(&mut SystemEntropy);
    let (chain, key) = issue_manager_certificate(&root, cluster_id, node_id)?;
    let node =
        NodeCredentials::check(root.certificate_pem(), &chain, key, now).map_err(identity_error)?;

    let root_key = root.key_pem().expose().as_bytes().to_vec();
    let seed = Seed {
        cluster_id,
        root_cert: root.certificate_pem().to_vec(),
        root_key: SecretBytes::new(root_key),
        own_chain: chain.into_bytes(),
        availability,
        address_pool: Vec::new(),
        subnet_size: 0,
        unlock_key: None,
        data_path_port: 0,
        encrypts_traffic: false,
        wants_encryption: false,
    };
    Ok(NewCluster { node, seed })
}

/// Issues a manager certificate, and returns it with its key.
///
/// # Errors
/// If signing fails.
pub(crate) fn issue_manager_certificate(
    root: &RootCa,
    cluster_id: ClusterId,
    node_id: NodeId,
) -> Result<(String, PrivateKeyPem), NodeError> {
    let (request, key) = Csr::generate().map_err(identity_error)?;
    let csr = CheckedCsr::parse(request.pem().as_bytes()).map_err(identity_error)?;

    let order = CertificateOrder {
        csr: &csr,
        node_id,
        role: NodeRole::Manager,
        cluster_id,
        now: clock::now(),
        validity: defaults::NODE_CERT_EXPIRY,
        serial: Serial::draw(&mut SystemEntropy),
    };
    let chain = pki::issue(root, &order).map_err(identity_error)?;
    Ok((chain, key))
}

/// Issues a manager's own credentials with the root key in its cluster state, or through the
/// external CA if the state has no key.
///
/// # Errors
/// If the state has no cluster object, or signing fails.
pub(crate) async fn self_issue(
    state: &cluster_state::State,
    node: NodeId,
) -> Result<NodeCredentials, NodeError> {
    let stored =
        state.cluster().ok_or_else(|| identity_error("the replicated log holds no cluster"))?;
    let mut cluster = Cluster::clone(stored);
    // With the root key at hand, sign locally instead of depending on an external CA.
    if !Signer::of(&cluster.root_ca).key.is_empty() {
        cluster.spec.ca.external_cas.clear();
    }

    let signing = Signing {
        cluster: &cluster,
        client_credentials: None,
        now: clock::now(),
        serial: Serial::draw(&mut SystemEntropy),
    };
    Box::pin(signing.manager(node)).await.map_err(identity_error)
}

/// Returns the seed of a cluster whose creation has not finished.
///
/// # Errors
/// If a file cannot be read.
pub(crate) fn unfinished_seed(
    dir: &StateDir,
    node: &NodeCredentials,
    availability: Availability,
    saved: &SavedState,
) -> Result<Option<Seed>, NodeError> {
    let path = dir.certificates().join(ROOT_KEY_FILE);
    if !path.exists() {
        return Ok(None);
    }

    let pool = saved.address_pool.clone().unwrap_or_default();
    Ok(Some(Seed {
        data_path_port: saved.data_path_port,
        encrypts_traffic: saved.encrypts_traffic,
        wants_encryption: saved.wants_encryption,
        cluster_id: node.identity.cluster_id,
        root_cert: node.roots.pem().to_vec(),
        root_key: SecretBytes::new(key_files::read(dir.key_store(), ROOT_KEY_FILE)?),
        own_chain: node.chain.pem().as_bytes().to_vec(),
        availability,
        address_pool: pool.ranges,
        subnet_size: pool.subnet_size,
        unlock_key: dir.key_store().unlock_key(),
    }))
}

/// Deletes the root key's file. Call this once the key is in the cluster state.
///
/// # Errors
/// If the file cannot be removed.
pub(crate) fn finish(dir: &StateDir) -> Result<(), NodeError> {
    let path = dir.certificates().join(ROOT_KEY_FILE);
    // Without the lock, a concurrent re-encryption could recreate the file.
    let _write_lock = path.exists().then(|| dir.key_store().write_lock());
    // On a read-only file system, even removing a missing file fails.
    if !path.exists() {
        return Ok(());
    }

    std::fs::remove_file(&path)
        .map_err(|source| NodeError::File { file: path.display().to_string(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_not_try_to_remove_a_missing_root_key() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = StateDir::open(temporary.path()).unwrap();
        // As on a read-only file system, every removal now fails with an error other than
        // `NotFound`.
        std::fs::remove_dir(dir.certificates()).unwrap();
        std::fs::write(dir.certificates(), "").unwrap();
        finish(&dir).unwrap();
    }
}
