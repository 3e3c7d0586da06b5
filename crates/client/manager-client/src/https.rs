//! Connects to a manager's HTTPS port with a user token. The token contains the fingerprint of the
//! port's CA, so the client can verify the manager before it sends the token.

use std::io;
use std::sync::Arc;

use docker_cli::parse::input::read_text;
use pki::users;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::codegen::http::HeaderValue;
use tonic::transport::Uri;
use types::image::Sha256;

use crate::error::{CliError, Result};
use crate::out;
use crate::ssh::FAILOVER_TIMEOUT;

/// Docker's port for TLS.
const PORT_DEFAULT: u16 = 2376;

/// Host and port of `https://HOST[:PORT]`.
pub(crate) fn address(url: &str) -> Option<(String, u16)> {
    let uri: Uri = url.parse().ok()?;
    let authority = uri.authority().filter(|a| !a.as_str().contains('@'))?;
    let is_plain = uri.scheme_str() == Some("https") && uri.path() == "/" && uri.query().is_none();
    let port =
        if authority.as_str() == authority.host() { PORT_DEFAULT } else { authority.port_u16()? };
    let host = authority.host().trim_matches(['[', ']']);
    (is_plain && !host.is_empty()).then(|| (host.to_owned(), port))
}

/// Reads the token from `SWARMCTL_TOKEN_FILE` or `SWARMCTL_TOKEN`, and returns its header with
/// the CA fingerprint that it pins. The token has no flag, because other local users can read
/// command lines.
pub(crate) fn token() -> Result<(HeaderValue, Sha256)> {
    let token = match std::env::var_os("SWARMCTL_TOKEN_FILE").filter(|path| !path.is_empty()) {
        Some(path) => read_text(&path).map_err(|error| {
            CliError::Failed(format!("cannot read {}: {error}", path.display()))
        })?,
        None => std::env::var("SWARMCTL_TOKEN").unwrap_or_default(),
    };
    let value = format!("Bearer {}", token.trim()).parse::<HeaderValue>();
    let (Some(pinned), Ok(mut value)) = (users::pinned_by(token.trim()), value) else {
        let text = "an https:// host needs a user token\nhint: set SWARMCTL_TOKEN or \
                    SWARMCTL_TOKEN_FILE to a token that begins with SWMUSR-1-";
        return Err(CliError::Usage(text.to_owned()));
    };
    value.set_sensitive(true);
    Ok((value, pinned))
}

/// Connects to the first of several managers that answers. A broken connection is dialed again,
/// so a command that is under way fails over too.
pub(crate) async fn dial_first(
    mut addresses: Vec<(String, u16)>,
    pinned: Sha256,
) -> io::Result<TlsStream<TcpStream>> {
    let last = addresses.pop().ok_or(io::ErrorKind::InvalidInput)?;
    for (host, port) in addresses {
        let attempt = Box::pin(dial((host.clone(), port), pinned));
        let why = match tokio::time::timeout(FAILOVER_TIMEOUT, attempt).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        out::note_with_hints(&format!("warning: trying the next manager after {host}: {why}"));
    }
    dial(last, pinned).await
}

/// Connects to a manager whose certificate is from the CA with this fingerprint.
///
/// # Errors
/// Fails if the connection fails or the certificate is not from that CA.
pub async fn dial(address: (String, u16), pinned: Sha256) -> io::Result<TlsStream<TcpStream>> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Pinned { pinned, provider }))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];

    let port = address.1;
    let tcp = TcpStream::connect(address).await.map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionRefused => io::Error::other(format!(
            "connection refused\nhint: the manager must be running; an admin opens its port for \
             users with `swarmctl cluster update --user-port {port}`"
        )),
        _ => error,
    })?;
    tcp.set_nodelay(true)?;

    let name = ServerName::try_from(users::SERVER_NAME).map_err(io::Error::other)?;
    let connected = TlsConnector::from(Arc::new(config)).connect(name, tcp).await;
    connected.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::other(
            "it closed the connection; it must be a manager of a cluster with users",
        ),
        _ => error,
    })
}

/// Accepts a server only if its certificate was issued by the CA whose fingerprint is `pinned`. The
/// server must send that CA's certificate in its chain.
#[derive(Debug)]
struct Pinned {
    pinned: Sha256,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let root = chain.iter().find(|one| users::digest(one) == self.pinned);
        let other = || Error::General("it is not a manager of the token's cluster".to_owned());
        let mut roots = RootCertStore::empty();
        roots.add(root.ok_or_else(other)?.clone())?;
        let verifier =
            WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone());
        let verifier = verifier.build().map_err(|e| Error::General(e.to_string()))?;
        verifier.verify_server_cert(leaf, &[], name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
