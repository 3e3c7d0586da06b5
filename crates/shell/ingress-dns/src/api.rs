//! What the HTTP APIs of providers have in common: JSON, a bearer token and the kinds of errors.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::uri::Authority;
use http::{HeaderMap, Method, Request, Uri};
use ingress_entry::records::NameRecords;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use crate::error::{Error, Result, printable};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// A listing with more pages is given up, so that a faulty API cannot hold a pass for ever.
pub(crate) const PAGES_MAX: u64 = 200;

/// The pause after a rate limit that names none.
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(10);

/// The requests that one pass needs for its changes.
const PASS_REQUESTS: u32 = 120;

pub(crate) struct Api {
    provider: &'static str,
    client: https_client::Client,
    authority: Authority,
    base_path: String,
    token: String,
}

impl Api {
    pub(crate) fn new(provider: &'static str, url: &str, token: &str) -> Result<Self> {
        let invalid = || Error::of_zone(format!("{url:?} is not a URL"));
        let uri: Uri = url.parse().map_err(|_| invalid())?;

        // The control API accepts plain HTTP only for a loopback address.
        let client = match uri.scheme_str() {
            Some("http") => https_client::Client::plaintext(),
            _ => {
                let roots = https_client::system_roots();
                if roots.is_empty() {
                    return Err(Error::of_zone(
                        "the leader has no root certificates; install the package ca-certificates",
                    ));
                }
                https_client::Client::https(roots, None)
                    .map_err(Error::of_zone)?
                    .with_system_proxy()
            }
        };

        Ok(Self {
            provider,
            client,
            authority: uri.authority().cloned().ok_or_else(invalid)?,
            base_path: uri.path().trim_end_matches('/').to_owned(),
            token: token.to_owned(),
        })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.call(Method::GET, path, None).await
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<T> {
        let provider = self.provider;
        let sent = timeout(REQUEST_TIMEOUT, Box::pin(self.send(method, path, body)))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.into()));
        let (head, body) = sent.map_err(|error| {
            let error = self.quote(&error.to_string());
            Error::of_zone(format!("no answer from {provider}: {error}"))
        })?;

        if head.status.is_success() {
            // The parser's error would quote the answer.
            let unexpected = |_| Error::of_zone(format!("{provider} sent an unexpected answer"));
            return serde_json::from_slice(&body).map_err(unexpected);
        }

        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = json["error"]["message"].as_str().or(json["errors"][0]["message"].as_str());
        let detail = message.map_or_else(|| head.status.to_string(), |text| self.quote(text));
        Err(match head.status.as_u16() {
            401 | 403 => Error::of_zone(format!(
                "{provider} rejects the token ({detail}); it must be valid, and allowed to edit \
                 the zone's records"
            )),
            429 => Error {
                retry_after: Some(rate_limit_pause(&head.headers, SystemTime::now())),
                ..Error::of_zone(format!("the rate limit of {provider} is reached"))
            },
            400 | 409 | 412 | 422 | 423 => {
                Error::of_name(format!("{provider} refused the request ({detail})"))
            }
            _ => Error::of_zone(format!("{provider} failed ({detail})")),
        })
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> std::result::Result<(http::response::Parts, Bytes), https_client::Error> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base_path))
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .header(USER_AGENT, concat!("swarmd/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(body.map_or_else(Bytes::new, |json| json.to_string().into()))?;
        let (head, body) = self.client.send(&self.authority, request).await?.into_parts();
        let body = https_client::read_body(body, RESPONSE_BYTES_MAX).await?;
        Ok((head, body))
    }

    /// Prepares a text of the provider for an error.
    pub(crate) fn quote(&self, text: &str) -> String {
        printable(&text.replace(&self.token, "<token>"))
    }

    pub(crate) fn too_many_pages(&self) -> Error {
        let provider = self.provider;
        Error::of_name(format!("{provider} sent more than {PAGES_MAX} pages"))
    }
}

/// Returns how long to wait after status 429.
///
/// Hetzner names the time at which its whole limit is available again, up to an hour later. The
/// limit refills steadily, so the cluster waits only for the requests of one pass.
fn rate_limit_pause(headers: &HeaderMap, now: SystemTime) -> Duration {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u32>().ok();
    let refill_time = || {
        let reset = SystemTime::UNIX_EPOCH + Duration::from_secs(number("ratelimit-reset")?.into());
        let limit = number("ratelimit-limit")?.max(PASS_REQUESTS);
        Some(reset.duration_since(now).ok()? / limit * PASS_REQUESTS)
    };
    https_client::retry_after(headers).or_else(refill_time).unwrap_or(RATE_LIMIT_PAUSE)
}

/// Returns the value of a TXT record from its form in a zone file. Escapes stay, because the
/// cluster's own values have none.
pub(crate) fn unquote(content: &str) -> String {
    let inner = content.strip_prefix('"').and_then(|c| c.strip_suffix('"'));
    inner.map_or_else(|| content.to_owned(), |inner| inner.replace("\" \"", ""))
}

/// Adds a record in text form to the records of its name.
pub(crate) fn collect(found: &mut NameRecords, kind: &str, content: &str) -> Result<()> {
    match kind {
        // An address that cannot be read must not make its name look unused.
        "A" | "AAAA" => {
            let unreadable = |_| Error::of_name(format!("an {kind} record has no valid address"));
            found.addresses.insert(content.parse().map_err(unreadable)?);
        }
        "CNAME" => {
            let target = content.trim_end_matches('.').to_ascii_lowercase();
            found.alias = Some(printable(&target));
        }
        "TXT" => drop(found.texts.insert(unquote(content))),
        "NS" => found.is_delegated = true,
        _ => found.has_other_types = true,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_refills_is_awaited_for_one_pass() {
        let mut headers = HeaderMap::new();
        headers.insert("ratelimit-limit", 3_600.into());
        headers.insert("ratelimit-reset", 4_600.into());
        let pause_at =
            |now| rate_limit_pause(&headers, SystemTime::UNIX_EPOCH + Duration::from_secs(now));

        assert_eq!(pause_at(1_000), Duration::from_secs(120));
        assert_eq!(pause_at(5_000), RATE_LIMIT_PAUSE);
    }
}
