//! The HTTPS client through which `instant-acme` reaches a CA.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{HOST, RETRY_AFTER};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::error::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Opens one connection for each request.
#[derive(Clone)]
pub(crate) struct Client {
    tls: TlsConnector,
    /// `Retry-After` of the last response, which `instant-acme` does not report with its errors.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

/// Whether a PEM text holds a certificate that can serve as a root.
pub fn check_roots(pem: &str) -> bool {
    !roots(pem).is_empty() && !pem.is_empty()
}

/// The given roots, or those of the machine if none are given.
fn roots(pem: &str) -> RootCertStore {
    let certificates = match pem {
        "" => rustls_native_certs::load_native_certs().certs,
        _ => CertificateDer::pem_slice_iter(pem.as_bytes())
            .flatten()
            .collect(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

impl Client {
    pub(crate) fn new(roots_pem: &str) -> Result<Self, Error> {
        let roots = roots(roots_pem);
        if roots.is_empty() {
            let why = "the leader has no root certificates; install the package ca-certificates";
            return Err(Error::transient(why));
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(Error::transient)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self {
            tls: Arc::new(config).into(),
            retry_after: Arc::default(),
        })
    }

    /// Adds the CA's `Retry-After` delay to an error.
    pub(crate) fn explain(&self, error: impl Into<Error>) -> Error {
        Error {
            retry_after: *self
                .retry_after
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            ..error.into()
        }
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (mut head, body) = request.into_parts();
        let body = Full::new(body.collect().await?.to_bytes());
        let uri = std::mem::take(&mut head.uri);
        let authority = uri
            .authority()
            .filter(|_| uri.scheme_str() == Some("https"));
        let authority = authority.ok_or("the CA named a URL that is not HTTPS")?;
        head.uri = uri.path_and_query().map_or("/", |p| p.as_str()).parse()?;
        head.headers.insert(HOST, authority.as_str().parse()?);
        let host = authority.host().trim_matches(['[', ']']);
        let tcp = TcpStream::connect((host, authority.port_u16().unwrap_or(443))).await?;
        let name = ServerName::try_from(host.to_owned())?;
        let io = TokioIo::new(Box::pin(self.tls.connect(name, tcp)).await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io).await?;
        tokio::spawn(connection);
        let response = sender.send_request(Request::from_parts(head, body)).await?;
        let (head, body) = response.into_parts();
        let pause = head.headers.get(RETRY_AFTER);
        let pause = pause.and_then(|value| retry_after(value.to_str().ok()?));
        *self
            .retry_after
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = pause;
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(head, Full::new(body.to_bytes())).into())
    }
}

fn retry_after(value: &str) -> Option<Duration> {
    let until = || httpdate::parse_http_date(value).ok();
    let seconds = value.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| until()?.duration_since(SystemTime::now()).ok())
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let sent: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(self.clone().send(request));
        Box::pin(async move {
            let answer = tokio::time::timeout(REQUEST_TIMEOUT, sent).await;
            let answer = answer.map_err(|late| instant_acme::Error::Other(Box::new(late)))?;
            answer.map_err(instant_acme::Error::Other)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        assert_eq!(retry_after("120"), Some(Duration::from_secs(120)));
        assert!(retry_after("Fri, 31 Dec 9999 23:59:59 GMT").is_some());
        assert_eq!(retry_after("soon"), None);
    }
}
