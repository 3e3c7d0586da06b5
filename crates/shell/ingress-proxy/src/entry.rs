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
use ingress_routes::{Route, Target};
use tokio::time::{Instant, timeout};

use crate::body::{Body, Payload, plain};
use crate::hop::Destination;
use crate::limits::{HEADER_BYTES_MAX, WAIT_TIMEOUT, WAKE_TIMEOUT};
use crate::metrics::MeterGuard;
use crate::request_record::RequestRecord;
use crate::state::{Endpoint, Proxy, View};
use crate::{headers, load_balancer, upstream};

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
    let own = proxy
        .view()
        .map(|view| respond_or_prepare(&view, client, &host, &mut head, record));
    if let Some(response) = own.unwrap_or_else(|| Some(not_found())) {
        return response;
    }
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
    forward(proxy, exchange, record).await
}

/// Returns the proxy's own response, or prepares the request for a task.
fn respond_or_prepare(
    view: &View,
    client: Client,
    host: &str,
    head: &mut Parts,
    record: &mut RequestRecord<'_>,
) -> Option<Response<Body>> {
    let Some(entry) = view.entry() else {
        return Some(not_found());
    };
    if let Some(token) = ingress_routes::path::challenge_token(head.uri.path())
        && !entry.thumbprint.is_empty()
        && view.routes.has_host(host)
    {
        let answer = format!("{token}.{}", entry.thumbprint);
        return Some(plain(StatusCode::OK, answer));
    }
    let Some((route, pool)) = view.routes.find(host, head.uri.path()) else {
        return Some(not_found());
    };
    record.meter = Some(pool.meter.clone());
    let is_trusted = entry.trusts(client.address);
    let claimed = head.headers.get(headers::FORWARDED_PROTO);
    let is_secure = client.has_tls || (is_trusted && claimed.is_some_and(|p| p == "https"));
    let to = match &route.target {
        Target::Redirect(other) => other.as_str(),
        Target::Tasks { .. } if !is_secure => host,
        Target::Tasks { .. } => {
            headers::forward(&mut head.headers, client.address, is_trusted);
            return None;
        }
    };
    let target = stripped_path(route, head);
    let target = target.filter(|_| matches!(route.target, Target::Redirect(_)));
    let target = target.unwrap_or_else(|| head.uri.to_string());
    let location = match entry.https_port {
        port if port != 443 && view.routes.find(to, head.uri.path()).is_some() => {
            format!("https://{to}:{port}{target}")
        }
        _ => format!("https://{to}{target}"),
    };
    let mut response = plain(StatusCode::PERMANENT_REDIRECT, "");
    headers::set(response.headers_mut(), "location", &location);
    Some(response)
}

/// Returns the path and query without the route's prefix, if the route strips it.
fn stripped_path(route: &Route, head: &Parts) -> Option<String> {
    let rest = ingress_routes::path::below(&route.path, head.uri.path()).filter(|_| route.strip)?;
    let path = if rest.is_empty() { "/" } else { rest };
    Some(match head.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    })
}

async fn forward(
    proxy: &Proxy,
    mut exchange: Exchange,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let unavailable = || plain(StatusCode::SERVICE_UNAVAILABLE, "no task is available\n");
    let (mut attempts, mut tried) = (Attempts::default(), Vec::new());
    let (mut changes, mut deadline) = (proxy.changes(), None);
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
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return unavailable();
        }
        let open = pool.meter.open();
        let Some(endpoint) = choice.endpoint else {
            let Ok(_permit) = pool.waiting.try_acquire() else {
                return unavailable();
            };
            let wait_timeout = if route.owner.may_sleep {
                WAKE_TIMEOUT
            } else {
                WAIT_TIMEOUT
            };
            deadline.get_or_insert_with(|| Instant::now() + wait_timeout);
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
                return response;
            }
            Err(failure) => failure,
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
) -> Result<Response<Body>, Failure> {
    let Target::Tasks { port, h2c, .. } = route.target else {
        return Err(Failure::Unsent);
    };
    let mut head = exchange.head.clone();
    if let Some(uri) = stripped_path(route, &head).and_then(|target| target.parse().ok()) {
        head.uri = uri;
        headers::set(&mut head.headers, "x-forwarded-prefix", &route.path);
    }
    let (task, counted) = (endpoint.task.as_str(), endpoint.load.count());
    let (response, lease) = match &endpoint.link {
        Some(link) => {
            let to = Destination { task, port, h2c };
            (link.send(to, head, &exchange.payload).await?, None)
        }
        None => {
            let admission = proxy.local_tasks.admit(task, port, h2c).await?;
            let (response, lease) = admission.send(head, exchange.payload.body()).await?;
            (response, Some(lease))
        }
    };
    Ok(upstream::relay(
        response,
        exchange.upgrade.take(),
        (counted, lease, open),
    ))
}
