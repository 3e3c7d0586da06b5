//! Handles a client's request on an entry node: routing, redirects and middleware.
//!
//! [`serve`] takes a request through these steps, of which each may answer it:
//!
//! ```text
//! receive ─> route_request ─> pass_middleware ─> deliver ─> forward
//! ```
//!
//! A route without middleware skips the third. See `design/ingress.md`.

use std::sync::Arc;

use http::header::{CONTENT_TYPE, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use ingress_routes::{Cause, Entry, Miss, Route, Target, path};

use crate::body::{Body, BodyLimit, Payload, plain};
use crate::forward::{Exchange, Visitor, forward, not_found, stripped_path};
use crate::headers::PeerAddress;
use crate::limits::HEADER_BYTES_MAX;
use crate::load_balancer::ServiceRoute;
use crate::middleware::{self, Passage};
use crate::request_record::RequestRecord;
use crate::state::{Proxy, View};
use crate::{error_page, external, headers, redirect};

/// The sender of a request.
pub(crate) struct Client {
    pub(crate) peer: PeerAddress,
    pub(crate) has_tls: bool,
}

/// A normalized request whose body has not been read.
struct Arrival {
    visitor: Visitor,
    has_tls: bool,
    head: Box<Parts>,
    /// The path and query before any middleware, if the route has some.
    original_uri: Option<Box<Uri>>,
    body: Incoming,
    upgrade: Option<OnUpgrade>,
}

pub(crate) async fn serve(
    proxy: &Proxy,
    client: &Client,
    request: Request<Incoming>,
) -> Response<Body> {
    let view = proxy.view();
    let Some((view, entry)) = view.as_deref().and_then(|view| Some((view, view.entry()?))) else {
        return not_found();
    };

    // A load balancer's check may have no host, and does not count as traffic.
    if request.uri().path() == path::HEALTH {
        return plain(StatusCode::OK, "ok\n");
    }

    let mut record = RequestRecord::begin(proxy, entry, client.peer.ip, &request);
    let wants_page = error_page::is_wanted(request.headers());
    let mut response = match receive(entry, client, request) {
        Ok(arrival) => route_request(proxy, view, entry, arrival, &mut record).await,
        Err((status, why)) => plain(status, why),
    };

    if wants_page {
        error_page::apply(&mut response, entry, &record);
    }
    record.status = response.status().as_u16();
    response
}

/// Validates and normalizes a request, and adds the forwarding headers.
fn receive(
    entry: &Entry,
    client: &Client,
    mut request: Request<Incoming>,
) -> Result<Arrival, (StatusCode, &'static str)> {
    let has_upgrade = request.headers().contains_key(UPGRADE);
    let upgrade = has_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (head, body) = request.into_parts();
    let mut head = Box::new(head);

    // hyper limits only its buffer, which may be somewhat larger than configured.
    if headers::size(&head) > HEADER_BYTES_MAX as usize {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err((status, "the headers are too large\n"));
    }
    let host = headers::normalize(&mut head).map_err(|why| (StatusCode::BAD_REQUEST, why))?;

    let trusts = |address| entry.trusts(address);
    let is_secure = client.has_tls
        || (trusts(client.peer.ip)
            && head.headers.get(headers::FORWARDED_PROTO).is_some_and(|proto| proto == "https"));
    let address = headers::forward(&mut head.headers, &client.peer, is_secure, trusts);

    Ok(Arrival {
        visitor: Visitor { host, address, is_secure },
        has_tls: client.has_tls,
        upgrade: if head.headers.contains_key(UPGRADE) { upgrade } else { None },
        head,
        original_uri: None,
        body,
    })
}

async fn route_request(
    proxy: &Proxy,
    view: &View,
    entry: &Entry,
    arrival: Arrival,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let host = arrival.visitor.host.as_str();
    let head = &arrival.head;
    let has_path = |route: &Route| !route.path.is_empty() || route.options.rule.is_some();
    if path::has_hidden_dot_segment(head.uri.path()) && view.routes.of_host(host).any(has_path) {
        return plain(StatusCode::BAD_REQUEST, headers::DOT_SEGMENT);
    }

    let found = arrival.visitor.lookup(view, head);
    let challenge = challenge_answer(view, entry, host, head);
    let is_for_task = found.is_ok_and(|services| services[0].0.takes_challenges());
    if let Some(answer) = &challenge
        && !is_for_task
    {
        return plain(StatusCode::OK, answer.clone());
    }

    let services = match found {
        Ok(services) => services,
        Err(miss) => return refuse(view, miss, &arrival, record),
    };
    record.meter = Some(services[0].1.meter.clone());
    let response = match &services[0].1.chain {
        None => deliver(proxy, view, services, arrival, None, record).await,
        Some(chain) => {
            Box::pin(pass_middleware(proxy, view, services, chain, arrival, record)).await
        }
    };

    // A task that takes challenges does not know the tokens of the cluster's own orders.
    if let Some(answer) = challenge
        && !response.status().is_success()
    {
        record.cause = None;
        return plain(StatusCode::OK, answer);
    }
    response
}

/// Returns the cluster's answer if a request is an ACME challenge for a routed host.
fn challenge_answer(view: &View, entry: &Entry, host: &str, head: &Parts) -> Option<String> {
    let token = path::challenge_token(head.uri.path())?;
    let can_answer = !entry.thumbprint.is_empty() && view.routes.has_host(host);
    can_answer.then(|| format!("{token}.{}", entry.thumbprint))
}

/// Answers a request that no route serves as it is, with an error or a redirect to HTTPS.
fn refuse(
    view: &View,
    miss: Miss<'_>,
    arrival: &Arrival,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    match miss {
        Miss::NoRoute => not_found(),
        Miss::Ambiguous => plain(StatusCode::BAD_REQUEST, "the path is ambiguous\n"),
        Miss::TooLong => middleware::too_long(),
        Miss::UnknownRule => {
            record.cause = Some(Cause::UnknownKey);
            middleware::unknown_key()
        }
        Miss::NeedsHttps(route) => {
            let mut routes = view.routes.with_host(&route.host).iter();
            let matched = routes.find(|(other, _)| std::ptr::eq(other, route));
            record.meter = matched.map(|(_, pool)| pool.meter.clone());
            match &route.target {
                Target::Redirect(other) if route.options.middlewares.is_empty() => {
                    to_https(view, other, stripped_path(route, &arrival.head), arrival)
                }
                _ => to_https(view, &arrival.visitor.host, None, arrival),
            }
        }
    }
}

/// Returns the port for a redirect to `host`: this proxy's if it serves the host, otherwise 443.
fn https_port(view: &View, host: &str, arrival: &Arrival) -> u16 {
    let is_served_here =
        host == arrival.visitor.host || (view.routes.of_host(host)).any(|route| route.host != "*");
    match view.entry() {
        Some(entry) if is_served_here => {
            redirect::public_https_port(entry, arrival.has_tls, &arrival.head)
        }
        _ => 443,
    }
}

fn to_https(view: &View, host: &str, target: Option<String>, arrival: &Arrival) -> Response<Body> {
    let target = target.unwrap_or_else(|| arrival.head.uri.to_string());
    redirect::to_https(host, https_port(view, host, arrival), &target)
}

/// Takes a request through the middleware of its route, and its response back.
async fn pass_middleware(
    proxy: &Proxy,
    view: &View,
    services: &[ServiceRoute],
    chain: &middleware::Chain,
    mut arrival: Arrival,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    arrival.original_uri = Some(Box::new(arrival.head.uri.clone()));
    let port = https_port(view, &arrival.visitor.host, &arrival);
    let mut passage = Passage::new(proxy, &services[0].0, &arrival.visitor, port);

    let mut response = match chain.enter(&mut passage, &mut arrival.head).await {
        Some(response) => {
            record.cause = passage.cause;
            response
        }
        None => {
            let limit = passage.body_limit.map(BodyLimit::new);
            let response = deliver(proxy, view, services, arrival, limit.clone(), record).await;
            if limit.is_some_and(|limit| limit.is_exceeded()) {
                record.cause = None;
                middleware::too_large()
            } else {
                response
            }
        }
    };

    chain.leave(&passage, &mut response);
    response
}

/// Sends a request to the target of its route.
async fn deliver(
    proxy: &Proxy,
    view: &View,
    services: &[ServiceRoute],
    arrival: Arrival,
    limit: Option<Arc<BodyLimit>>,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let (route, pool) = &services[0];
    let server = pool.chain.as_ref().and_then(|chain| chain.server.as_ref());
    match &route.target {
        Target::Redirect(other) => {
            return to_https(view, other, stripped_path(route, &arrival.head), &arrival);
        }
        // The web console has no port either, but it has no middleware.
        Target::Tasks { port: 0, .. }
            if server.is_none() && !route.options.middlewares.is_empty() =>
        {
            return not_found();
        }
        Target::Tasks { .. } => {}
    }

    // A gRPC stream may be silent for a long time, so its body has no stall timeout.
    let kind = arrival.head.headers.get(CONTENT_TYPE);
    let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let Some(payload) = Payload::read(arrival.body, is_grpc, limit).await else {
        return plain(StatusCode::REQUEST_TIMEOUT, "the body did not arrive\n");
    };

    let mut exchange = Exchange {
        visitor: arrival.visitor,
        head: arrival.head,
        original_uri: arrival.original_uri,
        payload,
        upgrade: arrival.upgrade,
    };
    if let Some(server) = server
        && let Some(Entry { cluster_ports, .. }) = view.entry()
    {
        let sent = external::forward(server, cluster_ports, &services[0], &mut exchange, record);
        return Box::pin(sent).await;
    }
    forward(proxy, view, services, &mut exchange, record).await
}
