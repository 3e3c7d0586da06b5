//! Shared login checks, and the login of a local console, where one browser exchanges a single-use
//! link for a cookie.
//!
//! Browsers send cookies to every port of a host, so a task that listens on this machine could
//! receive a cookie for `localhost`. A local console therefore uses a random subdomain of
//! `localhost`.

use std::time::{Duration, Instant};

use http::{HeaderMap, Method, StatusCode};
use sha2::{Digest, Sha256};

use crate::reply::{self, Reply};
use crate::view::{Form, Freshness, Page, Part};

const LINK_VALIDITY: Duration = Duration::from_secs(15 * 60);
const COOKIE: &str = "swarm-console=";

/// Compares digests, so that timing reveals nothing about the secret.
fn is_same(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

fn random<const BYTES: usize>() -> Result<String, getrandom::Error> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes)?;
    Ok(hex::encode(bytes))
}

pub(crate) struct Login {
    pub(crate) host: String,
    pub(crate) token: String,
    cookie: String,
    /// When the login link expires, or `None` once it has been used.
    link_ends: Option<Instant>,
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or(""))
}

/// Checks the `Host` and `Origin` headers against the console's own origin.
pub(crate) fn is_same_origin(
    (scheme, own): (&str, &str),
    method: &Method,
    headers: &HeaderMap,
) -> bool {
    // Ignore the port of `Host`, because a tunnel or a load balancer may change it.
    let host = header(headers, "host").unwrap_or_default();
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    let is_own_origin = match header(headers, "origin") {
        Some(origin) => origin.strip_prefix(scheme) == Some(host),
        // A WebSocket begins with `GET`, but it can change things as a form does.
        None => method == Method::GET && !headers.contains_key("upgrade"),
    };
    is_same(name, own) && is_own_origin
}

/// Returns the values of the cookies with a given name. `start` is the name followed by `=`.
pub(crate) fn cookies<'a>(headers: &'a HeaderMap, start: &'a str) -> impl Iterator<Item = &'a str> {
    let all = header(headers, "cookie").unwrap_or_default().split(';');
    all.filter_map(move |cookie| cookie.trim().strip_prefix(start))
}

/// Returns the login form. Only its button redeems the link, because chat programs open links to
/// preview them.
pub(crate) fn form(text: String, token: String) -> Reply {
    let form = Form {
        text,
        hidden: vec![("token", token)],
        button: "Open the console",
        ..Form::default()
    };
    let page =
        Page { freshness: Freshness::Static, ..Page::new("", "Log in", vec![Part::Form(form)]) };
    reply::page(StatusCode::OK, &page)
}

impl Login {
    pub(crate) fn new(now: Instant) -> Result<Self, getrandom::Error> {
        Ok(Self {
            host: format!("{}.localhost", random::<12>()?),
            token: random::<32>()?,
            cookie: random::<32>()?,
            link_ends: Some(now + LINK_VALIDITY),
        })
    }

    pub(crate) fn is_same_origin(&self, method: &Method, headers: &HeaderMap) -> bool {
        is_same_origin(("http://", &self.host), method, headers)
    }

    pub(crate) fn has_cookie(&self, headers: &HeaderMap) -> bool {
        cookies(headers, COOKIE).any(|cookie| is_same(cookie, &self.cookie))
    }

    pub(crate) fn is_valid(&self, token: &str, now: Instant) -> bool {
        self.link_ends.is_some_and(|end| now < end) && is_same(token, &self.token)
    }

    /// Redeems the link, and returns the value for `Set-Cookie`.
    pub(crate) fn redeem(&mut self, token: &str, now: Instant) -> Option<String> {
        self.is_valid(token, now).then(|| {
            self.link_ends = None;
            format!("{COOKIE}{}; HttpOnly; SameSite=Strict; Path=/", self.cookie)
        })
    }
}
