//! TLS toward clients, and between proxies, which know each other by fingerprint.

use std::sync::Arc;

use ingress_routes::KeyedChain;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ProducesTickets};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, NamedGroup,
    ServerConfig, SignatureScheme,
};
use sha2::{Digest, Sha256};

use crate::body::BoxError;

pub(crate) const H2: &[u8] = b"h2";
pub(crate) const HTTP1: &[u8] = b"http/1.1";

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Generates a key and a self-signed certificate for the hop.
pub(crate) fn generate_identity() -> Result<KeyedChain, rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let certificate = CertificateParams::new(["proxy".to_owned()])?.self_signed(&key)?;
    Ok(KeyedChain(certificate.pem() + &key.serialize_pem()))
}

pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    hex::encode(Sha256::digest(certificate))
}

pub(crate) fn fingerprint_of(identity: &KeyedChain) -> String {
    let certificate = CertificateDer::from_pem_slice(identity.0.as_bytes());
    certificate.map(|der| fingerprint(&der)).unwrap_or_default()
}

fn load(pem: &KeyedChain) -> Result<Arc<SingleCertAndKey>, BoxError> {
    let text = text::decode_lossy(pem.0.as_bytes());
    let pem = text.as_bytes();

    let invalid = |_| "it is not valid PEM";
    let chain: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(invalid)?;
    let certified = CertifiedKey::from_der(chain.map_err(invalid)?, key, &provider());
    let certified = certified.map_err(|error| match error {
        Error::InconsistentKeys(_) => "its private key belongs to another certificate".to_owned(),
        other => other.to_string(),
    })?;
    Ok(Arc::new(certified.into()))
}

/// Encrypts the tickets with which visitors resume their sessions, so that the proxy stores nothing
/// for them. All hosts share it. Its key stays in memory, and changes every six hours.
pub(crate) struct Tickets(Option<Arc<dyn ProducesTickets>>);

impl Tickets {
    /// Generates the first key. If that fails, every visitor gets a full handshake.
    pub(crate) fn new() -> Self {
        Self(rustls::crypto::aws_lc_rs::Ticketer::new().ok())
    }
}

/// The configurations that serve clients with one certificate.
///
/// rustls insists on the strongest key exchange that both sides support. A client sends its key
/// share for the group that it prefers, so a stronger one would cost it a second round trip. Each
/// configuration therefore lacks the groups that would outrank its own. See decision 0800.
pub(crate) struct PublicConfigs {
    post_quantum: Arc<ServerConfig>,
    p384: Arc<ServerConfig>,
    x25519_or_p256: Arc<ServerConfig>,
}

impl PublicConfigs {
    /// Selects the configuration for a client with these groups, in its order of preference.
    pub(crate) fn for_groups(&self, offered: &[NamedGroup]) -> Arc<ServerConfig> {
        let preferred = offered.iter().find_map(|group| match group {
            NamedGroup::X25519MLKEM768 => Some(&self.post_quantum),
            NamedGroup::secp384r1 => Some(&self.p384),
            NamedGroup::X25519 | NamedGroup::secp256r1 => Some(&self.x25519_or_p256),
            _ => None,
        });
        preferred.unwrap_or(&self.x25519_or_p256).clone()
    }
}

/// Builds the configurations that serve clients with one certificate.
pub(crate) fn public(pem: &KeyedChain, tickets: &Tickets) -> Result<Arc<PublicConfigs>, BoxError> {
    let certificate = load(pem)?;
    let without = |stronger: &[NamedGroup]| -> Result<_, Error> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.kx_groups.retain(|group| !stronger.contains(&group.name()));

        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(certificate.clone());
        config.alpn_protocols = vec![H2.to_vec(), HTTP1.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        if let Some(ticketer) = &tickets.0 {
            config.ticketer = ticketer.clone();
        }
        Ok(Arc::new(config))
    };

    Ok(Arc::new(PublicConfigs {
        post_quantum: without(&[])?,
        p384: without(&[NamedGroup::X25519MLKEM768])?,
        x25519_or_p256: without(&[NamedGroup::X25519MLKEM768, NamedGroup::secp384r1])?,
    }))
}

/// Builds a server configuration that accepts only proxies with these fingerprints.
pub(crate) fn hop_server(
    identity: &KeyedChain,
    callers: Vec<String>,
) -> Result<Arc<ServerConfig>, BoxError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(Pinned(callers, provider())))
        .with_cert_resolver(load(identity)?);
    config.alpn_protocols = vec![H2.to_vec(), HTTP1.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(Arc::new(config))
}

/// Builds a client configuration that accepts only the proxy with this fingerprint.
pub(crate) fn hop_client(
    identity: &KeyedChain,
    peer: &str,
    protocol: &[u8],
) -> Result<Arc<ClientConfig>, BoxError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned(vec![peer.to_owned()], provider())))
        .with_client_cert_resolver(load(identity)?);
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

/// Accepts a peer that has the key of a certificate with one of these fingerprints.
#[derive(Debug)]
struct Pinned(Vec<String>, Arc<CryptoProvider>);

impl Pinned {
    fn check(&self, certificate: &[u8]) -> Result<(), Error> {
        let is_known = self.0.contains(&fingerprint(certificate));
        is_known.then_some(()).ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// The methods that the verifiers of clients and of servers have in common.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("proxies use TLS 1.3".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.1.signature_verification_algorithms;
            verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.1.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(certificate).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(certificate).map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
