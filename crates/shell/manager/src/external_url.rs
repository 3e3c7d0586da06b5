//! The URL of a webhook or of a provider's API, and requests to it.

use std::str::FromStr;
use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::request::Builder;
use http::uri::{Authority, Uri};
use http::{Method, Request};
use https_client::Client;
use monitoring::webhook::DeliveryError;
use tokio::time::{Instant, timeout_at};

/// The timeout of a delivery. It is shorter than the timeout of `swarmctl`, so that a webhook test
/// can report the error.
pub(crate) const POST_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the body of a response may take after its status.
const BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// A longer error response is not quoted.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// How much of an error response is quoted.
const EXPLANATION_CHARS_MAX: usize = 200;

/// Shorter parts of a path, such as `api`, are common words and no credentials.
const SECRET_CHARS_MIN: usize = 6;

/// An HTTP or HTTPS URL. No error quotes its path, which may be secret.
pub(crate) struct Url {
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
            .filter(|authority| !authority.as_str().contains('@') && !authority.host().is_empty());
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
    pub(crate) fn origin(&self) -> String {
        let scheme = if self.is_tls { "https" } else { "http" };
        format!("{scheme}://{}", self.authority)
    }

    /// Whether anything but a query follows the host.
    pub(crate) fn has_path(&self) -> bool {
        self.path.split('?').next() != Some("/")
    }

    /// Posts `json`, with a bearer token if there is one. Fails unless the receiver returns a
    /// success status in time. Returns the start of its answer, without secrets.
    pub(crate) async fn post(
        &self,
        json: String,
        token: Option<&str>,
    ) -> Result<String, DeliveryError> {
        self.deliver(json_request(Method::POST), json, token).await
    }

    /// Like [`Self::post`], with the method and headers of `request`.
    pub(crate) async fn deliver(
        &self,
        request: Builder,
        body: String,
        token: Option<&str>,
    ) -> Result<String, DeliveryError> {
        let origin = self.origin();
        let deadline = Instant::now() + POST_TIMEOUT;
        let sent = Box::pin(self.exchange(request.uri(&self.path), token, body));
        let response = timeout_at(deadline, sent).await;
        let (head, body) = response
            .map_err(|_| unanswered(format!("{origin} did not answer in time")))?
            .map_err(|error| unanswered(format!("cannot reach {origin}: {error}")))?
            .into_parts();

        let read = https_client::read_body(body, RESPONSE_BYTES_MAX);
        let mut answer = None;
        if let Ok(Ok(bytes)) = timeout_at(deadline.min(Instant::now() + BODY_TIMEOUT), read).await {
            let mut text = String::from_utf8_lossy(&bytes).into_owned();
            if let Some(token) = token {
                text = text.replace(token, "(hidden)");
            }
            answer = self.explanation(&text);
        }
        if head.status.is_success() {
            return Ok(answer.unwrap_or_default());
        }

        let answer = answer.map(|text| format!(": {text}")).unwrap_or_default();
        let message = format!("{origin} answered {}{answer}", head.status);
        Err(DeliveryError {
            message,
            status: Some(head.status.as_u16()),
            retry_after: https_client::retry_after(&head.headers),
        })
    }

    /// Shortens a response to one line. Many servers quote the request's path, so this hides each
    /// word that contains the path, or a part of it that is long enough to be a credential.
    fn explanation(&self, body: &str) -> Option<String> {
        let parts = self.path.split(|c: char| !c.is_ascii_alphanumeric());
        let mut secrets: Vec<_> = parts.filter(|part| part.len() >= SECRET_CHARS_MIN).collect();
        if self.path != "/" {
            secrets.push(&self.path);
        }

        let is_separator = |c: char| c.is_whitespace() || c.is_control();
        let words = body.split(is_separator).filter(|word| !word.is_empty()).map(|word| {
            let is_secret = secrets.iter().any(|secret| word.contains(secret));
            if is_secret { "(hidden)" } else { word }
        });
        let line = words.collect::<Vec<_>>().join(" ");
        (!line.is_empty()).then(|| line.chars().take(EXPLANATION_CHARS_MAX).collect())
    }

    /// Sends a request to this URL, or to a path below it. The caller sets the timeout.
    pub(crate) async fn send(
        &self,
        method: Method,
        subpath: &str,
        token: Option<&str>,
        json: String,
    ) -> Result<https_client::Response, https_client::Error> {
        let path = match subpath {
            "" => self.path.clone(),
            _ => self.path.trim_end_matches('/').to_owned() + subpath,
        };

        self.exchange(json_request(method).uri(path), token, json).await
    }

    async fn exchange(
        &self,
        mut request: Builder,
        token: Option<&str>,
        body: String,
    ) -> Result<https_client::Response, https_client::Error> {
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let request = request
            .header(USER_AGENT, concat!("swarmd/", env!("CARGO_PKG_VERSION")))
            .body(body.into())?;

        let client = if self.is_tls {
            Client::https(https_client::system_roots(), None)?.with_system_proxy()
        } else {
            Client::plaintext()
        };
        client.send(&self.authority, request).await
    }
}

fn json_request(method: Method) -> Builder {
    Request::builder().method(method).header(CONTENT_TYPE, "application/json")
}

/// The error of a delivery that got no response.
pub(crate) fn unanswered(message: String) -> DeliveryError {
    DeliveryError { message, ..DeliveryError::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_is_one_short_line_without_the_secret_of_the_url() {
        let explain = |url: &str, body: &str| url.parse::<Url>().unwrap().explanation(body);
        let url = "https://chat.example/in/T0k3nT0k3n?key=s3cr3t-x";
        let body = "Cannot POST %2Fin%2FT0k3nT0k3n\r\n\u{1b}bad key \"s3cr3t-x\" in request";
        let line = "Cannot POST (hidden) bad key (hidden) in request";
        assert_eq!(explain(url, body).unwrap(), line);
        assert_eq!(explain("http://a/b/c", "no /b/c").unwrap(), "no (hidden)");
        assert_eq!(explain(url, &"é".repeat(999)).unwrap().chars().count(), 200);
        assert_eq!(explain(url, " \n"), None);
    }
}
