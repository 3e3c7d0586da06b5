//! HTTP responses, all with the same protective headers, and the fields of requests.

use std::convert::Infallible;
use std::time::Duration;

use askama::Template;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use manager_client::error::{CliError, Result};

use crate::view::Page;

/// A response of the console.
pub(crate) type Reply = Response<UnsyncBoxBody<Bytes, Infallible>>;

const FORM_BYTES_MAX: usize = 4 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; form-action 'self'; base-uri 'none'; \
                      frame-ancestors 'none'";

pub(crate) fn with_body(kind: &'static str, body: UnsyncBoxBody<Bytes, Infallible>) -> Reply {
    let mut reply = Response::new(body);
    for (name, value) in [
        ("content-type", kind),
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        // Other sites must not learn the host name. `no-referrer` would blank `Origin` in forms.
        ("referrer-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        let name = HeaderName::from_static(name);
        let value = HeaderValue::from_static(value);
        reply.headers_mut().insert(name, value);
    }
    reply
}

/// Allows inline styles, which xterm.js needs. Inline scripts stay forbidden.
pub(crate) fn with_inline_styles(mut reply: Reply) -> Reply {
    let policy = POLICY.replace("style-src 'self'", "style-src 'self' 'unsafe-inline'");
    if let Ok(policy) = HeaderValue::from_bytes(policy.as_bytes()) {
        let headers = reply.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    reply
}

fn whole(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = with_body(kind, Full::new(body.into()).boxed_unsync());
    *reply.status_mut() = status;
    reply
}

pub(crate) fn text(status: StatusCode, text: &'static str) -> Reply {
    whole(status, "text/plain; charset=utf-8", text)
}

pub(crate) fn page(status: StatusCode, page: &Page) -> Reply {
    match page.render() {
        Ok(html) => whole(status, "text/html; charset=utf-8", html),
        Err(_) => text(StatusCode::INTERNAL_SERVER_ERROR, "cannot render the page"),
    }
}

pub(crate) fn redirect(to: &str) -> Reply {
    let mut reply = text(StatusCode::SEE_OTHER, "");
    let to = HeaderValue::from_bytes(to.as_bytes()).unwrap_or(HeaderValue::from_static("/"));
    reply.headers_mut().insert(header::LOCATION, to);
    reply
}

pub(crate) fn with_cookie(mut reply: Reply, cookie: &str) -> Reply {
    if let Ok(cookie) = HeaderValue::from_bytes(cookie.as_bytes()) {
        reply.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    reply
}

/// The terminal emulator with its add-on, behind the license that must accompany them.
const XTERM: &str = concat!(
    "/*\n",
    include_str!("../assets/xterm/LICENSE"),
    "*/\n",
    include_str!("../assets/xterm/xterm.js"),
    "\n",
    include_str!("../assets/xterm/xterm-addon-fit.js"),
);

/// The files that are embedded in the program. They need no login.
pub(crate) fn asset(path: &str) -> Option<Reply> {
    let (kind, body) = match path {
        "/console.css" => ("text/css", include_str!("../assets/console.css")),
        "/console.js" => ("text/javascript", include_str!("../assets/console.js")),
        "/logs.js" => ("text/javascript", include_str!("../assets/logs.js")),
        "/shell.js" => ("text/javascript", include_str!("../assets/shell.js")),
        "/xterm.css" => ("text/css", include_str!("../assets/xterm/xterm.css")),
        "/xterm.js" => ("text/javascript", XTERM),
        "/icons.svg" => ("image/svg+xml", include_str!("../assets/icons.svg")),
        _ => return None,
    };
    let mut reply = whole(StatusCode::OK, kind, body);
    let keep = HeaderValue::from_static("private, max-age=600");
    reply.headers_mut().insert(header::CACHE_CONTROL, keep);
    Some(reply)
}

/// The fields of a query string or a form.
#[derive(Default)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(text: &[u8]) -> Self {
        Self(form_urlencoded::parse(text).into_owned().collect())
    }

    /// Reads a form from a request body. Returns `None` if the body is too large or arrives too
    /// slowly.
    pub(crate) async fn read(body: Incoming) -> Option<Self> {
        let whole = Limited::new(body, FORM_BYTES_MAX).collect();
        let whole = tokio::time::timeout(FORM_TIMEOUT, whole).await.ok()?.ok()?;
        Some(Self::parse(&whole.to_bytes()))
    }

    /// Returns the value of a field, or an empty string if the field is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64> {
        let invalid = |_| CliError::Usage(format!("{name} must be a whole number of at least 0"));
        self.get(name).parse().map_err(invalid)
    }

    /// Returns the fields as a query string, except for one.
    pub(crate) fn encode_without(&self, name: &str) -> String {
        let others = self.0.iter().filter(|(key, _)| key != name);
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(others).finish()
    }
}
