//! Certificate checks inside TLS handshakes: `pki` decides, the TLS library checks signatures.
//!
//! A certificate that chains to a root but has no node identity is rejected here, so that later
//! code never has to handle one.

use pki::chain::{ChainError, RootBundle, Usage};
use pki::renewal::ClockProblem;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::clock;

/// The one crypto provider of the process.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    PROVIDER.get_or_init(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider())).clone()
}

/// Accepts clients with a node certificate or with none.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    roots: RootBundle,
}

/// Accepts servers whose node certificate has the expected name.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    roots: RootBundle,
}

/// Accepts any server that has the key of the certificate that it presents.
#[derive(Debug)]
pub(crate) struct AnyServer;

impl ClientVerifier {
    pub(crate) fn new(roots: RootBundle) -> Self {
        Self { roots }
    }
}

impl ServerVerifier {
    pub(crate) fn new(roots: RootBundle) -> Self {
        Self { roots }
    }
}

/// Converts a verification error to the TLS error that selects the peer's alert.
fn tls_error(error: ChainError, now: UnixTime) -> Error {
    let seconds = now.as_secs();
    let unix_time = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let reason = match error {
        ChainError::Clock(ClockProblem::Expired { by }) => CertificateError::ExpiredContext {
            time: now,
            not_after: unix_time(seconds.saturating_sub(by.as_secs())),
        },
        ChainError::Clock(ClockProblem::NotYetValid { by }) => {
            CertificateError::NotValidYetContext {
                time: now,
                not_before: unix_time(seconds.saturating_add(by.as_secs())),
            }
        }
        ChainError::UnknownAuthority => CertificateError::UnknownIssuer,
        ChainError::Identity(_) => CertificateError::ApplicationVerificationFailure,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    };
    Error::InvalidCertificate(reason)
}

macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            verify_tls12_signature(message, cert, dss, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = provider().signature_verification_algorithms;
            verify_tls13_signature(message, cert, dss, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        // Joining nodes have no certificate yet.
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Without hints, clients present their certificate whichever root issued it.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.roots
            .verify(end_entity, intermediates, clock::of_handshake(now), Usage::Client)
            .map_err(|error| tls_error(error, now))?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.roots
            .verify(end_entity, intermediates, clock::of_handshake(now), Usage::Server)
            .map_err(|error| tls_error(error, now))?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}
