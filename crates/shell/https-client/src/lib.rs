//! A minimal HTTP/1.1 client for servers outside the cluster: ACME CAs, external CAs and webhooks.
//!
//! Each request opens its own connection. The client follows no redirects, never retries, and uses
//! a proxy only if asked to. Callers set their own timeouts: dropping a request or a response
//! closes the connection.

mod proxy;
mod self_signed;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{HOST, RETRY_AFTER};
use http::uri::Authority;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::proxy::Proxy;
pub use crate::proxy::private_addresses;

/// An I/O, TLS or HTTP error. Its message never contains the request's path, which may be secret.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A response whose body has not been read yet.
pub type Response = http::Response<Incoming>;

/// The credentials for a server that requires mutual TLS.
pub struct ClientCertificate {
    /// The certificate chain, leaf first.
    pub chain: Vec<CertificateDer<'static>>,
    /// The leaf's private key.
    pub key: PrivateKeyDer<'static>,
}

/// Builds a trust store, and skips certificates that cannot be parsed.
pub fn roots<'a>(certificates: impl IntoIterator<Item = CertificateDer<'a>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

/// Loads the operating system's trust store, which may be empty.
pub fn system_roots() -> RootCertStore {
    roots(rustls_native_certs::load_native_certs().certs)
}

/// Sends requests. The constructor decides whether it uses TLS, so no URL can turn TLS off.
#[derive(Clone)]
pub struct Client {
    tls: Option<TlsConnector>,
    proxy: Option<Arc<Proxy>>,
}

impl Client {
    /// Creates an HTTPS client that trusts only `roots`.
    ///
    /// # Errors
    /// If the TLS library rejects the client certificate or its key.
    pub fn https(roots: RootCertStore, own: Option<ClientCertificate>) -> Result<Self, Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let config = match own {
            Some(own) => builder.with_client_auth_cert(own.chain, own.key)?,
            None => builder.with_no_client_auth(),
        };
        let tls = Some(Arc::new(config).into());
        Ok(Self { tls, proxy: None })
    }

    /// Creates an HTTPS client that trusts only the certificates in `pem`. Each is that of a CA, or
    /// the self-signed one of a server.
    ///
    /// # Errors
    /// If none of them can be parsed.
    pub fn https_trusting(pem: &str) -> Result<Self, Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let trusted = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        let verifier = self_signed::Verifier::new(trusted, provider.clone())?;
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(Self { tls: Some(Arc::new(config).into()), proxy: None })
    }

    /// Creates a client for unencrypted HTTP.
    pub fn plaintext() -> Self {
        Self { tls: None, proxy: None }
    }

    /// Makes the client honor `HTTPS_PROXY` and `NO_PROXY`. Unencrypted requests never use a proxy,
    /// which could read their secrets.
    #[must_use]
    pub fn with_system_proxy(self) -> Self {
        Self { proxy: Proxy::of_process(), ..self }
    }

    /// Sends a request to `server`, and returns when the response's headers have arrived. The
    /// request's URI must have only a path and a query. The `Host` header is set from `server`.
    ///
    /// # Errors
    /// If the connection or the TLS handshake fails, or the response is malformed.
    pub async fn send(
        &self,
        server: &Authority,
        mut request: Request<Bytes>,
    ) -> Result<Response, Error> {
        request.headers_mut().insert(HOST, server.as_str().parse()?);
        let (host, port) = self.endpoint(server);
        let Some(tls) = &self.tls else {
            let tcp = TcpStream::connect((host, port)).await?;
            return exchange(tcp, request).await;
        };

        let name = ServerName::try_from(host.to_owned())?;
        let tcp = match &self.proxy {
            Some(proxy) => Box::pin(proxy.connect(host, port)).await?,
            None => TcpStream::connect((host, port)).await?,
        };
        let stream = Box::pin(tls.connect(name, tcp)).await?;
        Box::pin(exchange(stream, request)).await
    }

    fn endpoint<'a>(&self, server: &'a Authority) -> (&'a str, u16) {
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let host = server.host().trim_matches(['[', ']']);
        (host, server.port_u16().unwrap_or(default_port))
    }
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Bytes>,
) -> Result<Response, Error> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(io)).await?;
    // The task exits when the sender and the response are dropped.
    tokio::spawn(connection);
    Ok(sender.send_request(request.map(Full::new)).await?)
}

/// Returns how long a response asks the client to wait. `Retry-After` holds seconds or a date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let until = || httpdate::parse_http_date(value).ok();
    let seconds = value.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| until()?.duration_since(SystemTime::now()).ok())
}

/// Reads a whole response body.
///
/// # Errors
/// If the body is longer than `bytes_max`, or the connection breaks.
pub async fn read_body(body: Incoming, bytes_max: usize) -> Result<Bytes, Error> {
    Ok(Limited::new(body, bytes_max).collect().await?.to_bytes())
}

#[cfg(test)]
mod tests;
