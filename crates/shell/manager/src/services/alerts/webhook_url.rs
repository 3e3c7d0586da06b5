//! Posts JSON to a URL. It follows no redirect and reads no body.

use std::str::FromStr;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::uri::{Authority, Uri};
use http::{Request, StatusCode};
use https_client::Client;

/// The timeout of a delivery. It is shorter than the timeout of `swarmctl`, so that a webhook test
/// can report the error.
const POST_TIMEOUT: Duration = Duration::from_secs(8);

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

    /// Posts `json`. Fails unless the receiver returns a success status in time.
    pub(super) async fn post(&self, json: String) -> Result<(), String> {
        let origin = self.origin();
        match tokio::time::timeout(POST_TIMEOUT, Box::pin(self.send(json))).await {
            Ok(Ok(status)) if status.is_success() => Ok(()),
            Ok(Ok(status)) => Err(format!("{origin} answered {status}")),
            Ok(Err(error)) => Err(format!("cannot reach {origin}: {error}")),
            Err(_) => Err(format!("{origin} did not answer in time")),
        }
    }

    async fn send(&self, json: String) -> Result<StatusCode, https_client::Error> {
        let request = Request::post(&self.path)
            .header(CONTENT_TYPE, "application/json")
            .body(json.into())?;
        let client = match self.is_tls {
            true => Client::https(https_client::system_roots(), None)?,
            false => Client::plaintext(),
        };
        Ok(client.send(&self.authority, request).await?.status())
    }
}
