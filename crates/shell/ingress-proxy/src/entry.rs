//! Handles a client's request on an entry node: routing, redirects, forwarding and retries.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_TYPE, SET_COOKIE, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use ingress_routes::retry::{Attempts, Failure};
use ingress_routes::{Cause, Owner, Route, Target, path};
use tokio::time::{Instant, timeout};

use crate::body::{Body, Payload, plain};
use crate::limits::{HEADER_BYTES_MAX, UPDATE_WAIT_TIMEOUT, WAIT_TIMEOUT, WAKE_TIMEOUT};
use crate::metrics::MeterGuard;
use crate::relay::{StreamEnd, relay};
use crate::request_record::RequestRecord;
use crate::state::{Endpoint, Proxy, View};
use crate::{headers, load_balancer, redirect};

/// The delay before a retry after every task has refused a request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The sender of a request.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
}

/// A request that is being forwarded to a task.
struct Exchange {
    host: String,
    head: Parts,
    payload: Payload,
    upgrade: Option<OnUpgrade>,
}

/// What the proxy does with a request.
enum Action {
    Respond(Response<Body>),
    Forward {
        /// The cluster's answer to an ACME challenge, in case the task does not know the token.
        challenge: Option<String>,
    },
}

fn not_found() -> Response<Body> {
    plain(
        StatusCode::NOT_FOUND,
        "no route matches this host and path\n",
    )
}

pub(crate) async fn serve(
    proxy: Arc<Proxy>,
    client: Client,
    request: Request<Incoming>,
) -> Response<Body> {
    let mut record = RequestRecord::begin(&proxy, client.address, &request);
    let response = answer(&proxy, client, request, &mut record).await;
    record.status = response.status().as_u16();
    response
}

async fn answer(
    proxy: &Proxy,
    client: Client,
    mut request: Request<Incoming>,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let has_upgrade = request.headers().contains_key(UPGRADE);
    let upgrade = has_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (mut head, incoming) = request.into_parts();
    // hyper limits only its buffer, which may be somewhat larger than configured.
    if headers::size(&head) > HEADER_BYTES_MAX as usize {
        return plain(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            "the headers are too large\n",
        );
    }
    let host = match headers::normalize(&mut head) {
        Ok(host) => host,
        Err(why) => return plain(StatusCode::BAD_REQUEST, why),
    };
    let action = proxy
        .view()
        .map(|view| decide(&view, client, &host, &mut head, record));
    let challenge = match action {
        None => return not_found(),
        Some(Action::Respond(response)) => return response,
        Some(Action::Forward { challenge }) => challenge,
    };
    let kind = head.headers.get(CONTENT_TYPE);
    let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
    let Some(payload) = Payload::read(incoming, is_grpc).await else {
        return plain(StatusCode::REQUEST_TIMEOUT, "the body did not arrive\n");
    };
    let exchange = Exchange {
        host,
        upgrade: upgrade.filter(|_| head.headers.contains_key(UPGRADE)),
        head,
        payload,
    };
    let response = forward(proxy, exchange, record).await;
    match challenge.filter(|_| !response.status().is_success()) {
        Some(answer) => {
            record.cause = None;
            plain(StatusCode::OK, answer)
        }
        None => response,
    }
}

/// Returns the proxy's own response, or prepares the request for a task.
fn decide(
    view: &View,
    client: Client,
    host: &str,
    head: &mut Parts,
    record: &mut RequestRecord<'_>,
) -> Action {
    let Some(entry) = view.entry() else {
        return Action::Respond(not_found());
    };
    let has_path_routes = || view.routes.of_host(host).any(|r| !r.path.is_empty());
    if path::has_hidden_dot_segment(head.uri.path()) && has_path_routes() {
        return Action::Respond(plain(StatusCode::BAD_REQUEST, headers::DOT_SEGMENT));
    }
    let found = view.routes.find(host, head.uri.path());
    let token = path::challenge_token(head.uri.path());
    let token = token.filter(|_| !entry.thumbprint.is_empty() && view.routes.has_host(host));
    let challenge = token.map(|token| format!("{token}.{}", entry.thumbprint));
    let is_task_challenge = found.is_some_and(|(route, _)| route.takes_challenges());
    if let Some(answer) = challenge.as_ref().filter(|_| !is_task_challenge) {
        return Action::Respond(plain(StatusCode::OK, answer.clone()));
    }
    let Some((route, pool)) = found else {
        return Action::Respond(not_found());
    };
    record.meter = Some(pool.meter.clone());
    let claimed = head.headers.get(headers::FORWARDED_PROTO);
    let is_secure =
        client.has_tls || (entry.trusts(client.address) && claimed.is_some_and(|p| p == "https"));
    let (to, target) = match &route.target {
        Target::Redirect(other) => (other.as_str(), stripped_path(route, head)),
        Target::Tasks { .. } if !is_secure && !is_task_challenge => (host, None),
        Target::Tasks { .. } => {
            let trusts = |address| entry.trusts(address);
            headers::forward(&mut head.headers, client.address, is_secure, trusts);
            return Action::Forward { challenge };
        }
    };
    let port = match view.routes.find(to, head.uri.path()) {
        Some(_) => redirect::public_https_port(entry, client.has_tls, head),
        None => 443,
    };
    let target = target.unwrap_or_else(|| head.uri.to_string());
    Action::Respond(redirect::to_https(to, port, &target))
}

/// Returns the path and query without the route's prefix, if the route strips it.
fn stripped_path(route: &Route, head: &Parts) -> Option<String> {
    let rest = path::below(&route.path, head.uri.path()).filter(|_| route.strip)?;
    let path = if rest.is_empty() { "/" } else { rest };
    Some(match head.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    })
}

/// Returns how long a request waits for a task of this service.
fn wait_timeout(service: &Owner) -> Duration {
    if service.is_updating {
        UPDATE_WAIT_TIMEOUT
    } else if service.may_sleep {
        WAKE_TIMEOUT
    } else {
        WAIT_TIMEOUT
    }
}

async fn forward(
    proxy: &Proxy,
    mut exchange: Exchange,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let (mut attempts, mut tried) = (Attempts::default(), Vec::new());
    let (mut changes, mut waiting_since) = (proxy.changes(), None);
    loop {
        let view = changes.borrow_and_update().clone();
        let (head, routes) = (&exchange.head, view.as_ref().map(|view| &view.routes));
        let services = routes.map(|all| all.find_all(&exchange.host, head.uri.path()));
        let Some(choice) =
            load_balancer::choose(services.unwrap_or_default(), &head.headers, &tried)
        else {
            return not_found();
        };
        let (route, pool) = choice.service;
        record.meter = Some(pool.meter.clone());
        let open = pool.meter.open();
        let Some(endpoint) = choice.endpoint else {
            let waited = waiting_since.get_or_insert_with(Instant::now).elapsed();
            let permit = pool.waiting.try_acquire();
            if permit.is_err() || waited >= wait_timeout(&route.owner) {
                record.cause.get_or_insert(Cause::NoTask);
                return plain(StatusCode::SERVICE_UNAVAILABLE, "no task is available\n");
            }
            let _either_way = timeout(RETRY_PAUSE, changes.changed()).await;
            tried.clear();
            continue;
        };
        record.task.clone_from(&endpoint.task);
        let failure = match attempt(proxy, route, (endpoint, open), &mut exchange).await {
            Ok(mut response) => {
                endpoint
                    .load
                    .record_response(response.status().is_server_error());
                if route.owner.is_sticky && !choice.has_cookie {
                    set_sticky_cookie(&mut response, endpoint);
                }
                record.cause = None;
                return response;
            }
            Err(cause) => record.cause.insert(cause).failure(),
        };
        // A broken request may be the client's fault, which must not count against the task.
        match failure {
            Failure::Unsent => endpoint.load.fail(),
            Failure::Broken if matches!(exchange.payload, Payload::Whole(_)) => {
                endpoint.load.record_response(true)
            }
            Failure::Broken => {}
        }
        tried.push(endpoint.task.clone());
        let (method, payload) = (exchange.head.method.as_str(), exchange.payload.reclaim());
        let may_retry = attempts.may_retry(failure, method, payload.is_some());
        match payload.filter(|_| may_retry) {
            Some(payload) => exchange.payload = payload,
            None => return plain(StatusCode::BAD_GATEWAY, "the task did not answer\n"),
        }
    }
}

/// Sets the cookie that sends the client's next requests to the same task.
fn set_sticky_cookie(response: &mut Response<Body>, endpoint: &Endpoint) {
    let cookie = format!(
        "{}; Path=/; Secure; HttpOnly; SameSite=Lax",
        endpoint.cookie
    );
    if let Ok(value) = cookie.try_into() {
        response.headers_mut().append(SET_COOKIE, value);
    }
}

async fn attempt(
    proxy: &Proxy,
    route: &Route,
    (endpoint, open): (&Endpoint, MeterGuard),
    exchange: &mut Exchange,
) -> Result<Response<Body>, Cause> {
    let mut head = exchange.head.clone();
    if let Some(uri) = stripped_path(route, &head).and_then(|target| target.parse().ok()) {
        head.uri = uri;
        headers::set(&mut head.headers, "x-forwarded-prefix", &route.path);
    }
    let (task, counted) = (endpoint.task.as_str(), endpoint.load.count());
    let (response, end, held) = match &endpoint.link {
        Some(link) => {
            let to = (task, endpoint.upstream);
            let (response, slot) = link.send(to, head, &exchange.payload).await?;
            let end = match response.status() {
                StatusCode::SWITCHING_PROTOCOLS => StreamEnd::LinkFailure(link.monitor()),
                _ => StreamEnd::Never,
            };
            (response, end, (slot, None))
        }
        None => {
            let admission = proxy.local_tasks.admit(task, endpoint.upstream).await?;
            let (response, lease) = admission.send(head, exchange.payload.body()).await?;
            (response, lease.stream_end(), (None, Some(lease)))
        }
    };
    relay(
        response,
        exchange.upgrade.take(),
        end,
        (counted, held, open),
    )
}
