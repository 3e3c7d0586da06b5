//! Turns the proxy's own errors into pages for browsers. The responses of tasks never change.

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_ENCODING, CONTENT_LENGTH};
use http::{HeaderMap, Response, StatusCode};
use ingress_routes::{Cause, Entry};

use crate::body::{self, Body};
use crate::headers;
use crate::request_record::RequestRecord;

const DEFAULT_PAGE: &str = include_str!("error_page.html");
const DEFAULT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'";

/// Marks a response as an error of the proxy, and holds its text.
#[derive(Clone)]
pub(crate) struct OwnError(pub(crate) Bytes);

/// Returns whether a browser is loading a page. All of them list HTML first when they do.
pub(crate) fn is_wanted(request: &HeaderMap) -> bool {
    request.get(ACCEPT).is_some_and(|accepted| accepted.as_bytes().starts_with(b"text/html"))
}

/// Replaces the body of a response if it is an error of the proxy.
pub(crate) fn apply(response: &mut Response<Body>, entry: &Entry, record: &RequestRecord<'_>) {
    let Some(OwnError(text)) = response.extensions_mut().remove() else {
        return;
    };
    let status = response.status();
    let text = String::from_utf8_lossy(&text);
    let (title, message) = if record.cause == Some(Cause::Maintenance) {
        ("Down for maintenance", text.trim())
    } else {
        explain(status)
    };

    // A route's page says that the site is unavailable, so it does not suit a refused request.
    let page_id = record.meter.as_ref().and_then(|meter| meter.owner.error_page.as_ref());
    let head = response.headers_mut();
    let template = match page_id.and_then(|id| entry.error_pages.get(id)) {
        Some(page) if status.is_server_error() => page,
        _ => {
            headers::set(head, "content-security-policy", DEFAULT_POLICY);
            DEFAULT_PAGE
        }
    };

    head.remove(CONTENT_ENCODING);
    head.remove(CONTENT_LENGTH);
    headers::set(head, "content-type", "text/html; charset=utf-8");
    headers::set(head, "cache-control", "no-store");

    // The message comes last, so that placeholders in it stay text.
    let page = template.replace("{status}", status.as_str()).replace("{title}", title).replacen(
        "{message}",
        &escape(message),
        1,
    );
    *response.body_mut() = body::whole(page);
}

/// Returns a title and a sentence for visitors.
fn explain(status: StatusCode) -> (&'static str, &'static str) {
    match status.as_u16() {
        401 => ("Login required", "Reload the page, and enter your user name and password."),
        403 => ("Access denied", "You are not allowed to open this page."),
        404 => ("Page not found", "There is nothing at this address. Check its spelling."),
        408 => ("Request timed out", "Check your connection, and try again."),
        413 => ("Upload too large", "This site does not accept that much data at once."),
        429 => ("Too many requests", "Wait a moment, and try again."),
        431 => ("Request too large", "Delete the cookies of this site, and try again."),
        500.. => ("Site unavailable", "The site cannot answer right now. Please try again later."),
        _ => ("Invalid request", "The site does not accept this address. Check its spelling."),
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace('\'', "&#39;")
}
