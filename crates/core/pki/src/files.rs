//! Names and contents of the files in a node's certificate directory, as SwarmKit has them.
//!
//! All files are PEM: the root bundle with its exact bytes, the chain with the leaf first, and the
//! key as PKCS#8. The caller writes them, and must replace the key and the chain atomically.

use types::Timestamp;

use crate::chain::{ChainError, NodeChain, RootBundle, RootBundleError};
use crate::csr::PrivateKeyPem;
use crate::identity::Identity;

/// Directory below the state directory.
pub const DIRECTORY: &str = "certificates";
/// The trusted roots.
pub const ROOT_FILE: &str = "swarm-root-ca.crt";
/// The node's chain.
pub const CHAIN_FILE: &str = "swarm-node.crt";
/// The node's private key.
pub const KEY_FILE: &str = "swarm-node.key";
/// File mode of the key.
pub const KEY_MODE: u32 = 0o600;
/// File mode of certificates.
pub const CERTIFICATE_MODE: u32 = 0o644;

/// A node's credentials, after local verification.
#[derive(Clone, Debug)]
pub struct NodeCredentials {
    /// The trusted roots.
    pub roots: RootBundle,
    /// The node's certificate chain.
    pub chain: NodeChain,
    /// The node's private key.
    pub key: PrivateKeyPem,
    /// The identity in the certificate.
    pub identity: Identity,
}

/// Why credentials cannot be used. The message names the file that normally holds them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The root file is invalid.
    #[error("cannot use {ROOT_FILE}: {0}")]
    Roots(#[source] RootBundleError),
    /// The chain file cannot be parsed.
    #[error("cannot use {CHAIN_FILE}: {0}")]
    Chain(#[source] RootBundleError),
    /// The key file cannot be parsed.
    #[error("cannot use {KEY_FILE}: {0}")]
    Key(#[source] ChainError),
    /// The chain is untrusted, is outside its validity period, or does not match the key.
    #[error("cannot use {CHAIN_FILE}: {0}")]
    Refused(#[source] ChainError),
}

// === impl NodeCredentials ===

impl NodeCredentials {
    /// Parses the content of the three files, and verifies it at the time `now`.
    ///
    /// # Errors
    /// [`CredentialsError`]; an expired certificate is [`ChainError::Clock`] inside it.
    pub fn check(
        roots_pem: &[u8],
        chain_pem: &str,
        key: PrivateKeyPem,
        now: Timestamp,
    ) -> Result<Self, CredentialsError> {
        let roots = RootBundle::parse(roots_pem).map_err(CredentialsError::Roots)?;
        let chain = NodeChain::parse(chain_pem).map_err(CredentialsError::Chain)?;
        let identity = chain.verify(&roots, &key, now).map_err(|error| match error {
            ChainError::Key(_) => CredentialsError::Key(error),
            error => CredentialsError::Refused(error),
        })?;
        Ok(Self { roots, chain, key, identity })
    }
}
