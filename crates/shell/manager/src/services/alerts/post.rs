//! Posts JSON to a URL. It follows no redirect and reads no body.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::uri::{Authority, Uri};
use http::{Request, StatusCode};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Shorter than the timeout of `swarmctl` for a webhook test.
const POST_MAX: Duration = Duration::from_secs(8);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP or HTTPS URL. No error quotes its path, which may be secret.
pub(super) struct Url {
    is_tls: bool,
    authority: Authority,
    path: String,
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected =
            || "expected http://HOST/PATH or https://HOST/PATH, without a user".to_owned();
        let uri: Uri = text.parse().map_err(|_| expected())?;
        let authority = uri
            .authority()
            .filter(|a| !a.as_str().contains('@') && !a.host().is_empty());
        let query = uri.query().map(|query| format!("?{query}"));
        match (uri.scheme_str(), authority) {
            (Some(scheme @ ("http" | "https")), Some(authority)) => Ok(Self {
                is_tls: scheme == "https",
                authority: authority.clone(),
                path: uri.path().to_owned() + &query.unwrap_or_default(),
            }),
            _ => Err(expected()),
        }
    }
}

impl Url {
    /// Scheme, host and port.
    pub(super) fn origin(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority)
    }

    /// Fails unless the receiver answers with success in time.
    pub(super) async fn post(&self, json: String) -> Result<(), String> {
        let origin = self.origin();
        match tokio::time::timeout(POST_MAX, Box::pin(self.send(json))).await {
            Ok(Ok(status)) if status.is_success() => Ok(()),
            Ok(Ok(status)) => Err(format!("{origin} answered {status}")),
            Ok(Err(error)) => Err(format!("cannot reach {origin}: {error}")),
            Err(_) => Err(format!("{origin} did not answer in time")),
        }
    }

    async fn send(&self, json: String) -> Result<StatusCode, BoxError> {
        let request = Request::post(&self.path)
            .header(HOST, self.authority.as_str())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(json)))?;
        let host = self.authority.host().trim_matches(['[', ']']);
        let port = self.authority.port_u16();
        let tcp =
            TcpStream::connect((host, port.unwrap_or(if self.is_tls { 443 } else { 80 }))).await?;
        if !self.is_tls {
            return exchange(tcp, request).await;
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from(host.to_owned())?;
        let tls = TlsConnector::from(Arc::new(config)).connect(name, tcp);
        exchange(Box::pin(tls).await?, request).await
    }
}

async fn exchange(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> Result<StatusCode, BoxError> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(io)).await?;
    // It ends when the sender and the response are dropped.
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?.status())
}
