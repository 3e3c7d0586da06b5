//! Runs the middleware of a route. A request passes the steps in order until one answers it, and
//! the response returns through the steps that the request has passed.

mod basic_auth;
mod compress;
mod forward_auth;
mod password;
mod rate_limit;

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD, CONTENT_LENGTH, HOST, LOCATION,
    ORIGIN, SET_COOKIE, STRICT_TRANSPORT_SECURITY, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Uri};
use ingress_routes::middleware::{
    self, Compress, Cors, ExternalServer, Header, Maintenance, Middleware, Redirect, Rewrite,
};
use ingress_routes::network::{self, Network};
use ingress_routes::{Cause, Route, TooLong, header_name, path};

use self::basic_auth::BasicAuth;
pub(crate) use self::basic_auth::hashing_permits;
use self::forward_auth::ForwardAuth;
pub(crate) use self::rate_limit::Buckets;
use self::rate_limit::RateLimit;
use crate::body::{self, Body, plain};
use crate::forward::Visitor;
use crate::headers::{self, header_value};
use crate::state::Proxy;

/// The middleware of a route. It outlives tables, and with it its counters and caches.
pub(crate) struct Chain {
    steps: Vec<Step>,
    /// The server that gets the requests in place of tasks.
    pub(crate) server: Option<ExternalServer>,
}

enum Step {
    Allow(Vec<Network>),
    BasicAuth(BasicAuth),
    ForwardAuth(ForwardAuth),
    RateLimit(RateLimit),
    MaxBody(u64),
    RequestHeader(HeaderName, Option<HeaderValue>),
    ResponseHeader(HeaderName, Option<HeaderValue>),
    Hsts(HeaderValue),
    Cors(Cors),
    Redirect(Redirect),
    Rewrite(Rewrite),
    Compress(Compress),
    Maintenance(Maintenance),
    /// Stands for a chain that this release cannot read, and refuses every request.
    Unknown,
}

/// What one request has collected on its way through a chain.
pub(crate) struct Passage<'a> {
    proxy: &'a Proxy,
    route: &'a Route,
    client: IpAddr,
    is_secure: bool,
    https_port: u16,
    /// The number of steps that it has passed.
    passed: usize,
    origin: Option<HeaderValue>,
    accepts_gzip: bool,
    /// The cookies that an authentication service sets.
    cookies: Vec<HeaderValue>,
    pub(crate) body_limit: Option<u64>,
    /// Why a step could not decide.
    pub(crate) cause: Option<Cause>,
}

impl<'a> Passage<'a> {
    pub(crate) fn new(proxy: &'a Proxy, route: &'a Route, visitor: &Visitor, port: u16) -> Self {
        Self {
            proxy,
            route,
            client: visitor.address,
            is_secure: visitor.is_secure,
            https_port: port,
            passed: 0,
            origin: None,
            accepts_gzip: false,
            cookies: Vec::new(),
            body_limit: None,
            cause: None,
        }
    }
}

pub(crate) fn too_long() -> Response<Body> {
    plain(StatusCode::URI_TOO_LONG, "the URL or a header is too long\n")
}

pub(crate) fn too_large() -> Response<Body> {
    plain(StatusCode::PAYLOAD_TOO_LARGE, "the body is too large\n")
}

pub(crate) fn unknown_key() -> Response<Body> {
    let text = "this node cannot serve the route\n";
    plain(StatusCode::SERVICE_UNAVAILABLE, text)
}

/// Converts a configured header. An empty value becomes `None`, which removes the header.
fn header(Header { name, value }: Header) -> Option<(HeaderName, Option<HeaderValue>)> {
    let value = header_value(&value)?;
    Some((name.try_into().ok()?, Some(value).filter(|v| !v.is_empty())))
}

fn set_or_remove(headers: &mut HeaderMap, name: &HeaderName, value: Option<&HeaderValue>) {
    match value {
        Some(value) => headers.insert(name, value.clone()),
        None => headers.remove(name),
    };
}

/// Removes a request header, also where the client has spelled it with other punctuation.
fn remove_spellings(headers: &mut HeaderMap, name: &HeaderName) {
    headers::remove_where(headers, |given| header_name::is_same(given, name.as_str()));
}

fn add_vary(headers: &mut HeaderMap, name: &'static str) {
    if !headers::has_token(headers, VARY, name) {
        headers.append(VARY, HeaderValue::from_static(name));
    }
}

impl Step {
    fn new(middleware: Middleware) -> Option<Self> {
        Some(match middleware {
            Middleware::Allow(networks) => Self::Allow(networks),
            Middleware::Deny => Self::Allow(Vec::new()),
            Middleware::Maintenance(settings) => Self::Maintenance(settings),
            // The chain takes out a URL, and the leader resolves pages and secrets.
            Middleware::Url(_) | Middleware::ErrorPage => return None,
            Middleware::BasicAuth(settings) if settings.users.is_empty() => return None,
            Middleware::BasicAuth(settings) => Self::BasicAuth(BasicAuth::new(settings)?),
            Middleware::ForwardAuth(settings) => Self::ForwardAuth(ForwardAuth::new(settings)?),
            Middleware::RateLimit(settings) => Self::RateLimit(RateLimit::new(settings)?),
            Middleware::MaxBody(bytes) => Self::MaxBody(bytes),
            Middleware::RequestHeader(given) => {
                header(given).map(|(name, value)| Self::RequestHeader(name, value))?
            }
            Middleware::ResponseHeader(given) => {
                header(given).map(|(name, value)| Self::ResponseHeader(name, value))?
            }
            Middleware::Hsts(value) => Self::Hsts(value.try_into().ok()?),
            Middleware::Cors(settings) => Self::Cors(settings),
            Middleware::Redirect(settings) => Self::Redirect(settings),
            Middleware::Rewrite(settings) => Self::Rewrite(settings),
            Middleware::Compress(settings) => Self::Compress(settings),
        })
    }

    /// Returns the response if the request ends here.
    async fn enter(&self, passage: &mut Passage<'_>, head: &mut Parts) -> Option<Response<Body>> {
        match self {
            Self::Allow(networks) => {
                let is_allowed = networks.iter().any(|n| network::contains(*n, passage.client));
                return (!is_allowed).then(|| plain(StatusCode::FORBIDDEN, "access is denied\n"));
            }
            Self::Maintenance(settings) => return maintenance_notice(settings, passage),
            Self::BasicAuth(auth) => return auth.check(passage.proxy, head).await,
            Self::ForwardAuth(auth) => return Box::pin(auth.check(passage, head)).await,
            Self::RateLimit(limit) => return limit.check(&passage.proxy.buckets, passage.client),
            Self::MaxBody(bytes) => {
                passage.body_limit = Some(passage.body_limit.unwrap_or(u64::MAX).min(*bytes));
                let length = head.headers.get(CONTENT_LENGTH)?.to_str().ok()?;
                return (length.parse::<u64>().ok()? > *bytes).then(too_large);
            }
            Self::RequestHeader(name, value) => {
                remove_spellings(&mut head.headers, name);
                set_or_remove(&mut head.headers, name, value.as_ref());
            }
            Self::Cors(cors) => {
                passage.origin = head.headers.get(ORIGIN).cloned();
                return preflight(cors, head);
            }
            Self::Redirect(settings) => return redirect(settings, passage, head),
            Self::Rewrite(settings) => return rewrite(settings, head),
            Self::Compress(_) => passage.accepts_gzip = compress::is_accepted(head),
            Self::ResponseHeader(..) | Self::Hsts(_) => {}
            Self::Unknown => {
                passage.cause = Some(Cause::UnknownKey);
                return Some(unknown_key());
            }
        }
        None
    }

    fn leave(&self, passage: &Passage<'_>, response: &mut Response<Body>) {
        let headers = response.headers_mut();
        match self {
            Self::ResponseHeader(name, value) => set_or_remove(headers, name, value.as_ref()),
            Self::Hsts(value) if passage.is_secure => {
                headers.insert(STRICT_TRANSPORT_SECURITY, value.clone());
            }
            Self::Cors(cors) => {
                add_cors_headers(cors, passage.origin.as_ref(), headers);
                add_vary(headers, "Origin");
            }
            Self::Compress(settings) => compress::apply(settings, passage.accepts_gzip, response),
            _ => {}
        }
    }
}

impl Chain {
    /// Returns `None` for a route without middleware.
    pub(crate) fn of(route: &Route) -> Option<Arc<Self>> {
        let keys = &route.options.middlewares;
        if keys.is_empty() {
            return None;
        }

        let unknown = || Self { steps: vec![Step::Unknown], server: None };
        Some(Arc::new(middleware::parse(keys).ok().and_then(Self::new).unwrap_or_else(unknown)))
    }

    fn new(middlewares: Vec<Middleware>) -> Option<Self> {
        let mut chain = Self { steps: Vec::new(), server: None };
        for middleware in middlewares {
            match middleware {
                Middleware::Url(server) => chain.server = Some(server),
                other => chain.steps.push(Step::new(other)?),
            }
        }
        Some(chain)
    }

    pub(crate) fn maintenance(&self) -> Option<&Maintenance> {
        let Step::Maintenance(settings) = self.steps.first()? else { return None };
        Some(settings)
    }

    /// Prepares a request for its task, or returns the response that it gets instead.
    pub(crate) async fn enter(
        &self,
        passage: &mut Passage<'_>,
        head: &mut Parts,
    ) -> Option<Response<Body>> {
        for step in &self.steps {
            if let Some(response) = step.enter(passage, head).await {
                return Some(response);
            }
            passage.passed += 1;
        }
        None
    }

    pub(crate) fn leave(&self, passage: &Passage<'_>, response: &mut Response<Body>) {
        for cookie in &passage.cookies {
            response.headers_mut().append(SET_COOKIE, cookie.clone());
        }
        for step in self.steps[..passage.passed].iter().rev() {
            step.leave(passage, response);
        }
    }
}

/// Returns the notice, or `None` for a client that may pass.
fn maintenance_notice(settings: &Maintenance, passage: &mut Passage<'_>) -> Option<Response<Body>> {
    if settings.allows(passage.client) {
        return None;
    }
    passage.cause = Some(Cause::Maintenance);

    let message = match settings.message.as_str() {
        "" => "The site is down for maintenance. Please try again later.",
        message => message,
    };
    let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, format!("{message}\n"));
    headers::set(response.headers_mut(), "content-type", "text/plain; charset=utf-8");
    headers::set(response.headers_mut(), "retry-after", "60");
    Some(response)
}

fn add_cors_headers(cors: &Cors, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
    let origin = origin.and_then(|origin| origin.to_str().ok());
    let allowed = cors.allow(origin.unwrap_or_default());
    if let Some(value) = allowed.and_then(header_value) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, value);
    }
    for (name, value) in &cors.headers {
        headers::set(headers, *name, value);
    }
}

/// Answers a CORS preflight request. Returns `None` for any other request.
fn preflight(cors: &Cors, head: &Parts) -> Option<Response<Body>> {
    let origin = head.headers.get(ORIGIN)?;
    if head.method != Method::OPTIONS || !head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    let mut response = Response::new(body::whole(""));
    add_cors_headers(cors, Some(origin), response.headers_mut());
    for (name, value) in &cors.preflight_headers {
        headers::set(response.headers_mut(), *name, value);
    }
    Some(response)
}

/// Returns the redirect for a request, or `None` if the rule does not apply to it.
fn redirect(settings: &Redirect, passage: &Passage<'_>, head: &Parts) -> Option<Response<Body>> {
    let authority = head.headers.get(HOST)?.to_str().ok()?;
    let target = head.uri.path_and_query()?.as_str();
    let url = (passage.is_secure, authority, target);
    let location = match settings.location(url, passage.https_port) {
        Ok(location) => location?,
        Err(TooLong) => return Some(too_long()),
    };

    let status = StatusCode::from_u16(settings.status(head.method.as_str()));
    let mut response = plain(status.unwrap_or(StatusCode::FOUND), "");
    headers::set(response.headers_mut(), LOCATION, &location);
    Some(response)
}

/// Rewrites the path in `head`. Returns a response only if the request must be rejected.
fn rewrite(settings: &Rewrite, head: &mut Parts) -> Option<Response<Body>> {
    let new = match settings.apply(head.uri.path()) {
        Ok(new) => new?,
        Err(TooLong) => return Some(too_long()),
    };

    // Removing `/api` from `/api../x` must not lead out of a prefix that is added next.
    if path::has_dot_segment(&new.path)
        || path::has_hidden_dot_segment(&new.path)
        || path::may_ascend(&new.path)
    {
        return Some(plain(StatusCode::BAD_REQUEST, headers::DOT_SEGMENT));
    }

    if let Some((name, value)) = new.header {
        headers::set(&mut head.headers, name, value);
    }
    let target = match head.uri.query() {
        Some(query) => format!("{}?{query}", new.path),
        None => new.path,
    };
    let Ok(uri) = Uri::try_from(target) else {
        return Some(plain(StatusCode::BAD_REQUEST, "the path is invalid\n"));
    };
    head.uri = uri;
    None
}
