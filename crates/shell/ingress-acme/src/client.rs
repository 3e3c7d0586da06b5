//! Adapts the HTTPS client for `instant-acme`.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::error::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Opens one connection for each request.
#[derive(Clone)]
pub(crate) struct Client {
    https: https_client::Client,
    /// `Retry-After` of the last response, which `instant-acme` does not report with its errors.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

/// Whether a PEM text holds a certificate that can serve as a root.
pub fn check_roots(pem: &str) -> bool {
    !roots(pem).is_empty() && !pem.is_empty()
}

/// The given roots, or those of the machine if none are given.
fn roots(pem: &str) -> RootCertStore {
    match pem {
        "" => https_client::system_roots(),
        _ => https_client::roots(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten()),
    }
}

impl Client {
    pub(crate) fn new(roots_pem: &str) -> Result<Self, Error> {
        let roots = roots(roots_pem);
        if roots.is_empty() {
            let why = "the leader has no root certificates; install the package ca-certificates";
            return Err(Error::transient(why));
        }
        Ok(Self {
            https: https_client::Client::https(roots, None)
                .map_err(Error::transient)?
                .with_system_proxy(),
            retry_after: Arc::default(),
        })
    }

    /// Adds the CA's `Retry-After` delay to an error.
    pub(crate) fn with_retry_after(&self, error: impl Into<Error>) -> Error {
        Error {
            retry_after: *self.retry_after.lock().unwrap_or_else(PoisonError::into_inner),
            ..error.into()
        }
    }

    async fn send(
        self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Result<BytesResponse, https_client::Error> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();

        let uri = std::mem::take(&mut head.uri);
        let (Some("https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err("the CA named a URL that is not HTTPS".into());
        };
        head.uri = uri.path_and_query().map_or("/", |p| p.as_str()).parse()?;

        let request = Request::from_parts(head, body);
        let (head, body) = self.https.send(authority, request).await?.into_parts();
        let pause = https_client::retry_after(&head.headers);
        *self.retry_after.lock().unwrap_or_else(PoisonError::into_inner) = pause;
        let body = https_client::read_body(body, RESPONSE_BYTES_MAX).await?;
        Ok(Response::from_parts(head, Full::new(body)).into())
    }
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
