//! The receiving end of a [hop](crate::hop): delivers an entry proxy's request to a local task.

use http::header::UPGRADE;
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::body::Incoming;
use ingress_routes::retry::Failure;
use ingress_routes::{Cause, Upstream};

use crate::body::{self, Body, Payload};
use crate::hop::{CAUSE, FAILURE, RESERVE, TARGET, TICKET};
use crate::state::Proxy;
use crate::{headers, relay};

/// Handles a request from the proxy with the fingerprint `caller`.
pub(crate) async fn serve(
    proxy: &Proxy,
    caller: &str,
    request: Request<Incoming>,
) -> Response<Body> {
    // A node may have been removed since it connected.
    let is_allowed = proxy.view().is_some_and(|view| view.is_entry(caller));
    let served =
        if is_allowed { deliver(proxy, request).await } else { Err(Cause::NodeUnreachable) };
    served.unwrap_or_else(report_failure)
}

/// Tells the entry proxy why a request has failed, and whether it may have reached the task.
fn report_failure(cause: Cause) -> Response<Body> {
    let mut response = body::plain(StatusCode::BAD_GATEWAY, "");
    let word = match cause.failure() {
        Failure::Unsent => "unsent",
        Failure::Broken => "broken",
    };
    headers::set(response.headers_mut(), FAILURE, word);
    headers::set(response.headers_mut(), CAUSE, cause.code());
    response
}

fn destination(headers: &HeaderMap) -> Option<(&str, Upstream)> {
    let mut words = headers.get(TARGET)?.to_str().ok()?.split(' ');
    let task = words.next()?;
    let port = words.next()?.parse().ok()?;
    let protocol = words.next()?;
    Some((task, Upstream { port, h2c: protocol == "h2c", tls: protocol == "https" }))
}

async fn deliver(proxy: &Proxy, mut request: Request<Incoming>) -> Result<Response<Body>, Cause> {
    let has_upgrade = request.headers().contains_key(UPGRADE);
    let upgrade = has_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (head, incoming) = request.into_parts();
    let mut head = Box::new(head);

    let admission = match proxy.reservations.redeem(&head.headers) {
        Some(admission) => admission,
        None => {
            let (task, to) = destination(&head.headers).ok_or(Cause::NotAccepting)?;
            proxy.local_tasks.admit(task, to).await?
        }
    };
    if head.headers.contains_key(RESERVE) {
        let ticket = proxy.reservations.hold(admission);
        let mut response = Response::default();
        headers::set(response.headers_mut(), TICKET, &ticket);
        return Ok(response);
    }

    headers::normalize(&mut head).map_err(|_| Cause::NotAccepting)?;
    // The body may pause and has no size limit here, because the entry proxy enforces both.
    let body = Payload::stream(incoming, true, None).body();
    let (response, lease) = admission.send(head, body).await?;
    relay::relay(response, upgrade, lease.stream_end(), lease)
}
