//! A node's credentials, which listeners and channels share. They can be replaced while in use.
//!
//! Handshakes take the configuration current at their start. Sessions are never resumed: a resumed
//! session would skip the check of the peer's certificate against the present roots and time.

use std::sync::Arc;

use arc_swap::ArcSwap;
use pki::Identity;
use pki::chain::RootBundle;
use pki::files::{CredentialsError, NodeCredentials};
use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use tokio::sync::watch;

use crate::clock;
use crate::detours::Detours;
use crate::network::{Network, NetworkChoice};
use crate::verify::{AnyServer, ClientVerifier, ServerVerifier, provider};

/// The ALPN protocol of every connection. grpc-go clients reject a server that does not negotiate
/// it.
pub(crate) const ALPN_H2: &[u8] = b"h2";

/// Shared credentials of a node.
#[derive(Debug)]
pub struct Credentials {
    current: ArcSwap<Snapshot>,
    generation: watch::Sender<u64>,
    network: NetworkChoice,
    detours: Detours,
}

/// One generation of credentials.
#[derive(Debug)]
pub struct Snapshot {
    node: NodeCredentials,
    generation: u64,
    pub(crate) server: Arc<ServerConfig>,
    pub(crate) client: Arc<ClientConfig>,
}

/// Why credentials were rejected. The previous ones remain in use.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The files do not match each other or are not currently valid.
    #[error(transparent)]
    Check(#[from] CredentialsError),
    /// The TLS library refuses them.
    #[error("cannot use the node's certificate and key for TLS: {0}")]
    Tls(String),
}

impl Credentials {
    /// Builds the TLS configurations for verified credentials.
    ///
    /// # Errors
    /// [`ReplaceError::Tls`] if the TLS library does not support the kind of key.
    pub fn new(node: NodeCredentials) -> Result<Arc<Self>, ReplaceError> {
        Self::over(None, node)
    }

    /// Like [`Credentials::new`], but listeners and dialers use a simulated network.
    ///
    /// # Errors
    /// As [`Credentials::new`].
    pub fn simulated(
        network: Arc<dyn Network>,
        node: NodeCredentials,
    ) -> Result<Arc<Self>, ReplaceError> {
        Self::over(Some(network), node)
    }

    fn over(network: NetworkChoice, node: NodeCredentials) -> Result<Arc<Self>, ReplaceError> {
        let current = ArcSwap::from_pointee(Snapshot::new(node, 0)?);
        Ok(Arc::new(Self {
            current,
            generation: watch::Sender::new(0),
            network,
            detours: Detours::default(),
        }))
    }

    /// Returns the detours that the dialers with these credentials share.
    pub fn detours(&self) -> &Detours {
        &self.detours
    }

    /// Returns the network for listeners and dialers.
    pub(crate) fn network(&self) -> NetworkChoice {
        self.network.clone()
    }

    /// Uses new credentials for all future handshakes. Existing connections stay open, unless their
    /// peer's root is no longer trusted.
    ///
    /// # Errors
    /// As [`Credentials::new`]; then nothing changes.
    pub fn replace(&self, node: NodeCredentials) -> Result<(), ReplaceError> {
        // The sender's lock gives concurrent replacements distinct generations.
        let mut result = Ok(());
        self.generation.send_if_modified(|generation| match Snapshot::new(node, *generation + 1) {
            Ok(snapshot) => {
                *generation = snapshot.generation;
                self.current.store(Arc::new(snapshot));
                true
            }
            Err(error) => {
                result = Err(error);
                false
            }
        });
        result
    }

    /// Replaces the trusted roots. The node's own certificate must chain to one of them.
    ///
    /// # Errors
    /// [`ReplaceError::Check`] if the certificate does not chain to the new roots, or the PEM is
    /// invalid. The credentials are then unchanged.
    pub fn replace_roots(&self, roots_pem: &[u8]) -> Result<(), ReplaceError> {
        let current = self.current();
        let NodeCredentials { chain, key, .. } = &current.node;
        let node = NodeCredentials::check(roots_pem, chain.pem(), key.clone(), clock::now())?;
        self.replace(node)
    }

    /// Returns the current credentials.
    #[must_use]
    pub fn current(&self) -> Arc<Snapshot> {
        self.current.load_full()
    }

    /// Returns the identity in the current certificate.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.current.load().node.identity.clone()
    }

    /// Watches the generation, which increases with every replacement.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }
}

impl Snapshot {
    fn new(node: NodeCredentials, generation: u64) -> Result<Self, ReplaceError> {
        let server = Arc::new(server_config(&node)?);
        let client = Arc::new(client_config(&node)?);
        Ok(Self { node, generation, server, client })
    }

    /// Roots, chain, key and identity.
    #[must_use]
    pub fn node(&self) -> &NodeCredentials {
        &self.node
    }

    /// Returns the number of earlier replacements.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }
}

fn server_config(node: &NodeCredentials) -> Result<ServerConfig, ReplaceError> {
    let verifier = Arc::new(ClientVerifier::new(node.roots.clone()));
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)
        .map_err(tls)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(node.chain.certificates().to_vec(), key(node)?)
        .map_err(tls)?;
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client_config(node: &NodeCredentials) -> Result<ClientConfig, ReplaceError> {
    let verifier = Arc::new(ServerVerifier::new(node.roots.clone()));
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)
        .map_err(tls)?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(node.chain.certificates().to_vec(), key(node)?)
        .map_err(tls)?;
    Ok(h2_without_resumption(config))
}

/// Trusts `roots` and presents no certificate. Used for the first certificate request.
pub(crate) fn joining_config(roots: RootBundle) -> Result<ClientConfig, ReplaceError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)
        .map_err(tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier::new(roots)))
        .with_no_client_auth();
    Ok(h2_without_resumption(config))
}

/// Trusts any server. Used to download the root, whose digest is verified afterwards.
pub(crate) fn trusting_config() -> Result<ClientConfig, ReplaceError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)
        .map_err(tls)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer))
        .with_no_client_auth();
    Ok(h2_without_resumption(config))
}

fn h2_without_resumption(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![ALPN_H2.to_vec()];
    config.resumption = Resumption::disabled();
    config
}

fn key(node: &NodeCredentials) -> Result<PrivateKeyDer<'static>, ReplaceError> {
    PrivateKeyDer::from_pem_slice(node.key.expose().as_bytes())
        .map_err(|error| ReplaceError::Tls(error.to_string()))
}

fn tls(error: rustls::Error) -> ReplaceError {
    ReplaceError::Tls(error.to_string())
}
