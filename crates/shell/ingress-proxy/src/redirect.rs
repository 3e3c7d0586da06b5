//! The redirects that an entry proxy answers itself.

use http::header::HOST;
use http::request::Parts;
use http::uri::Authority;
use http::{Response, StatusCode};
use ingress_routes::Entry;

use crate::body::{Body, plain};
use crate::headers;

/// Returns the HTTPS port of this proxy as the client sees it.
///
/// A request without a port in its host was sent to port 80 or 443. If the proxy received it on
/// another port, a router forwards the standard ports.
pub(crate) fn public_https_port(entry: &Entry, has_tls: bool, head: &Parts) -> u16 {
    let host = head.headers.get(HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let names_port = host.is_some_and(|host| host.port().is_some());
    if names_port || (!has_tls && entry.http_port == 80) { entry.https_port } else { 443 }
}

pub(crate) fn to_https(host: &str, port: u16, target: &str) -> Response<Body> {
    let location = match port {
        443 => format!("https://{host}{target}"),
        port => format!("https://{host}:{port}{target}"),
    };
    let mut response = plain(StatusCode::PERMANENT_REDIRECT, "");
    headers::set(response.headers_mut(), "location", &location);
    response
}
