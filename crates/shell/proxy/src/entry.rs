//! A client's request, from its route to the response of a task.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_TYPE, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use routes::retry::{Attempts, Failure};
use routes::{Route, Target};
use tokio::time::{Instant, timeout};

use crate::body::{Body, Payload, plain};
use crate::hop::Destination;
use crate::limits::{HEADER_BYTES_MAX, WAIT_TIMEOUT};
use crate::state::{Member, Proxy, View};
use crate::{headers, upstream};

/// Pause before tasks that have all refused a request are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Who sent a request.
#[derive(Clone, Copy)]
pub(crate) struct Client {
    pub(crate) address: IpAddr,
    pub(crate) has_tls: bool,
}

/// A request on its way to a task.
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
    mut request: Request<Incoming>,
) -> Response<Body> {
    let has_upgrade = request.headers().contains_key(UPGRADE);
    let upgrade = has_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (mut head, incoming) = request.into_parts();
    // hyper's limit is that of a buffer, which may be somewhat larger than it was asked to be.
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
        .map(|view| screen(&view, client, &host, &mut head));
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
    forward(&proxy, exchange).await
}

/// Returns the proxy's own response, or prepares the request for a task.
fn screen(view: &View, client: Client, host: &str, head: &mut Parts) -> Option<Response<Body>> {
    let Some(entry) = view.entry() else {
        return Some(not_found());
    };
    if let Some(token) = routes::path::challenge_token(head.uri.path())
        && !entry.thumbprint.is_empty()
        && view.routes.has_host(host)
    {
        let answer = format!("{token}.{}", entry.thumbprint);
        return Some(plain(StatusCode::OK, answer));
    }
    let Some((route, _)) = view.routes.find(host, head.uri.path()) else {
        return Some(not_found());
    };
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
    let target = stripped(route, head);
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

/// The path and query without the route's prefix, if the route removes that.
fn stripped(route: &Route, head: &Parts) -> Option<String> {
    let rest = routes::path::below(&route.path, head.uri.path()).filter(|_| route.strip)?;
    let path = if rest.is_empty() { "/" } else { rest };
    Some(match head.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    })
}

/// Of two random tasks that were not tried, the one with fewer open requests.
fn choose<'a>(members: &'a [Member], tried: &[String]) -> Option<&'a Member> {
    let untried = members
        .iter()
        .filter(|member| !tried.contains(&member.task));
    let (suspects, others): (Vec<_>, Vec<_>) = untried.partition(|m| m.load.is_suspect());
    let candidates = if others.is_empty() { suspects } else { others };
    let (count, random) = (candidates.len(), RandomState::new().hash_one(()) as usize);
    let first = random.checked_rem(count)?;
    let second = (first + 1 + (random / count) % (count - 1).max(1)) % count;
    let pair = [candidates[first], candidates[second]];
    pair.into_iter().min_by_key(|member| member.load.open())
}

async fn forward(proxy: &Proxy, mut exchange: Exchange) -> Response<Body> {
    let unavailable = || plain(StatusCode::SERVICE_UNAVAILABLE, "no task is available\n");
    let (mut attempts, mut tried) = (Attempts::default(), Vec::new());
    let (mut changes, mut deadline) = (proxy.changes(), None);
    loop {
        let view = changes.borrow_and_update().clone();
        let routes = view.as_ref().map(|view| &view.routes);
        let found = routes.and_then(|all| all.find(&exchange.host, exchange.head.uri.path()));
        let Some((route, pool)) = found else {
            return not_found();
        };
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return unavailable();
        }
        let Some(member) = choose(&pool.members, &tried) else {
            let Ok(_place) = pool.waiting.try_acquire() else {
                return unavailable();
            };
            deadline.get_or_insert_with(|| Instant::now() + WAIT_TIMEOUT);
            let _either_way = timeout(RETRY_PAUSE, changes.changed()).await;
            tried.clear();
            continue;
        };
        let failure = match attempt(proxy, route, member, &mut exchange).await {
            Ok(response) => return response,
            Err(failure) => failure,
        };
        // A broken request may be the client's fault, which must not count against the task.
        if failure == Failure::Unsent {
            member.load.fail();
        }
        tried.push(member.task.clone());
        let (method, payload) = (exchange.head.method.as_str(), exchange.payload.reclaim());
        match (
            attempts.may_retry(failure, method, payload.is_some()),
            payload,
        ) {
            (true, Some(payload)) => exchange.payload = payload,
            _ => return plain(StatusCode::BAD_GATEWAY, "the task did not answer\n"),
        }
    }
}

async fn attempt(
    proxy: &Proxy,
    route: &Route,
    member: &Member,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Failure> {
    let Target::Tasks { port, h2c, .. } = route.target else {
        return Err(Failure::Unsent);
    };
    let mut head = exchange.head.clone();
    if let Some(uri) = stripped(route, &head).and_then(|target| target.parse().ok()) {
        head.uri = uri;
        headers::set(&mut head.headers, "x-forwarded-prefix", &route.path);
    }
    let (task, counted) = (member.task.as_str(), member.load.count());
    let (response, lease) = match &member.link {
        Some(link) => {
            let to = Destination { task, port, h2c };
            (link.send(to, head, &exchange.payload).await?, None)
        }
        None => {
            let admission = proxy.locals.admit(task, port, h2c).await?;
            let (response, lease) = admission.send(head, exchange.payload.body()).await?;
            (response, Some(lease))
        }
    };
    Ok(upstream::relay(
        response,
        exchange.upgrade.take(),
        (counted, lease),
    ))
}
