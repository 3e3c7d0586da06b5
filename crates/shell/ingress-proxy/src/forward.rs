//! Forwards a routed request to a task, waits for one, and retries.
//!
//! `services` is always the matched route, once for each service that shares it. Each retry looks
//! the route up again in the newest [`View`]. Middleware runs only once, so a request is refused if
//! its route has gained other protection in the meantime.

use std::net::IpAddr;
use std::time::Duration;

use http::header::SET_COOKIE;
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode, Uri};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use ingress_routes::middleware::MAINTENANCE;
use ingress_routes::retry::{Attempts, Failure};
use ingress_routes::{Cause, Miss, Owner, Route, header_name, path};
use tokio::time::{Instant, timeout};

use crate::abandonment::{Unserved, Watch};
use crate::body::{Body, Payload, plain};
use crate::ejection;
use crate::h2_pool::StreamSlot;
use crate::headers::{self, header_value};
use crate::limits::{UPDATE_WAIT_TIMEOUT, WAIT_TIMEOUT, WAKE_TIMEOUT};
use crate::load_balancer::{self, Basis, Choice, ServiceRoute};
use crate::local::Lease;
use crate::metrics::MeterGuard;
use crate::relay::{StreamEnd, relay};
use crate::request_record::RequestRecord;
use crate::state::{Endpoint, Proxy, View};

/// The delay before a retry after every task has refused a request.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What the proxy has established about the sender of a request.
pub(crate) struct Visitor {
    /// The host that it asks for, in lower case.
    pub(crate) host: String,
    /// Its address, also behind trusted proxies.
    pub(crate) address: IpAddr,
    pub(crate) is_secure: bool,
}

/// A request that is being forwarded to a task.
pub(crate) struct Exchange {
    pub(crate) visitor: Visitor,
    /// Boxed, because each async function that takes a value reserves room for it twice, and the
    /// futures of a request are copied.
    pub(crate) head: Box<Parts>,
    /// The path and query that the client sent, if the request has passed middleware.
    pub(crate) original_uri: Option<Box<Uri>>,
    pub(crate) payload: Payload,
    pub(crate) upgrade: Option<OnUpgrade>,
}

/// What has been tried for a request.
#[derive(Default)]
struct Progress {
    attempts: Attempts,
    tried: Vec<String>,
    waiting_since: Option<Instant>,
}

/// What must be kept until a task's response has ended.
pub(crate) type Held = (Option<StreamSlot>, Option<Lease>);

struct Headers<'a>(&'a HeaderMap);

impl ingress_routes::Headers for Headers<'_> {
    fn for_each(&self, name: &str, visit: &mut dyn FnMut(&str)) {
        for value in self.0.get_all(name) {
            visit(&String::from_utf8_lossy(value.as_bytes()));
        }
    }

    fn for_each_spelling(&self, name: &str, visit: &mut dyn FnMut(&str)) {
        for given in self.0.keys().filter(|given| header_name::is_same(given.as_str(), name)) {
            self.for_each(given.as_str(), visit);
        }
    }
}

impl Visitor {
    /// Finds the routes of this visitor's request.
    pub(crate) fn lookup<'a>(
        &self,
        view: &'a View,
        head: &Parts,
    ) -> Result<&'a [ServiceRoute], Miss<'a>> {
        let mut request = ingress_routes::Request {
            host: &self.host,
            path: head.uri.path(),
            query: head.uri.query().unwrap_or_default(),
            method: head.method.as_str(),
            is_secure: self.is_secure,
            client: self.address,
            headers: &Headers(&head.headers),
        };

        let found = match view.routes.lookup(&request) {
            // An ACME CA uses plain HTTP.
            Err(Miss::NeedsHttps(route)) if route.takes_challenges() => {
                request.is_secure = true;
                view.routes.lookup(&request)
            }
            found => found,
        };
        found.map(|services| load_balancer::for_client(services, self.address))
    }
}

pub(crate) fn not_found() -> Response<Body> {
    plain(StatusCode::NOT_FOUND, "no route matches this host and path\n")
}

/// Returns the path and query without the route's prefix, if the route strips it.
pub(crate) fn stripped_path(route: &Route, head: &Parts) -> Option<String> {
    if !route.strip {
        return None;
    }

    let rest = path::below(&route.path, head.uri.path())?;
    let path = if rest.is_empty() { "/" } else { rest };
    Some(match head.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    })
}

/// Returns the head of a request as the destination of its route gets it.
pub(crate) fn head_for(route: &Route, original: &Parts) -> Box<Parts> {
    let mut head = Box::new(original.clone());
    if let Some(uri) = stripped_path(route, &head).and_then(|target| target.parse().ok()) {
        head.uri = uri;
        headers::set(&mut head.headers, "x-forwarded-prefix", &route.path);
    }
    head
}

/// Returns how long a request waits for a task of this service.
fn wait_timeout(service: &Owner) -> Duration {
    if service.is_stopped {
        Duration::ZERO
    } else if service.is_updating {
        UPDATE_WAIT_TIMEOUT
    } else if service.may_sleep {
        WAKE_TIMEOUT
    } else {
        WAIT_TIMEOUT
    }
}

/// Forwards a request that has passed the middleware of `services`, which are in `first_view`.
pub(crate) async fn forward(
    proxy: &Proxy,
    first_view: &View,
    services: &[ServiceRoute],
    exchange: &mut Exchange,
    record: &mut RequestRecord<'_>,
) -> Response<Body> {
    let mut progress = Progress::default();
    if let Some(response) = try_once(proxy, services, exchange, &mut progress, record).await {
        return response;
    }

    let passed = &services[0].0;
    while let Some(view) = proxy.view() {
        let services = if passed.options.middlewares.is_empty() {
            exchange.visitor.lookup(&view, &exchange.head).ok()
        } else {
            // Middleware may have changed what the request was matched by.
            same_routes(&view, passed)
                .map(|all| load_balancer::for_client(all, exchange.visitor.address))
        };
        let Some(services) = services else { break };

        let current = &services[0].0.options;
        let has_new_protection =
            current.is_protected() && current.middlewares != passed.options.middlewares;
        let is_in_maintenance =
            current.middlewares.first().is_some_and(|(key, _)| key == MAINTENANCE)
                && current.middlewares != passed.options.middlewares;
        if has_new_protection
            || is_in_maintenance
            || is_protected_by_new_route(exchange, first_view, &view)
        {
            record.cause.get_or_insert(Cause::NoTask);
            return plain(StatusCode::SERVICE_UNAVAILABLE, "the route has changed\n");
        }
        if let Some(response) = try_once(proxy, services, exchange, &mut progress, record).await {
            return response;
        }
    }
    not_found()
}

/// Returns whether a route that was added or changed while a request waited protects its path.
fn is_protected_by_new_route(exchange: &Exchange, first_view: &View, view: &View) -> bool {
    let Some(uri) = &exchange.original_uri else {
        return false;
    };
    let mut head = exchange.head.clone();
    head.uri = Uri::clone(uri);

    // Middleware may have changed the headers, so only a difference between the views counts.
    let options_in = |view| exchange.visitor.lookup(view, &head).map(|found| &found[0].0.options);
    match (options_in(first_view), options_in(view)) {
        (Ok(before), Ok(now)) => now.is_protected() && now.middlewares != before.middlewares,
        (Err(_), Ok(now)) => now.is_protected(),
        (before, Err(_)) => before.is_ok(),
    }
}

/// Finds the successors of a route in a newer view.
fn same_routes<'a>(view: &'a View, old: &Route) -> Option<&'a [ServiceRoute]> {
    let all = view.routes.with_host(&old.host);
    let is_same = |(route, _): &ServiceRoute| route.is_same_as(old);
    Some(&all[all.iter().position(is_same)?..=all.iter().rposition(is_same)?])
}

/// Makes one attempt, or waits a moment for a task. Returns `None` to continue.
async fn try_once(
    proxy: &Proxy,
    services: &[ServiceRoute],
    exchange: &mut Exchange,
    progress: &mut Progress,
    record: &mut RequestRecord<'_>,
) -> Option<Response<Body>> {
    let Some(choice) = load_balancer::choose(services, &exchange.head.headers, &progress.tried)
    else {
        return Some(not_found());
    };
    let (route, pool) = choice.service;
    record.set_meter(&pool.meter);
    let open = pool.meter.open();

    // Without a task to try, wait for the next table, and then try all tasks again.
    let Some(endpoint) = choice.endpoint else {
        let since = progress.waiting_since.get_or_insert_with(Instant::now);
        record.unserved = Some(Unserved { since: *since, cause: Cause::NoTask });
        let permit = pool.waiting.try_acquire();
        if permit.is_err() || since.elapsed() >= wait_timeout(&route.owner) {
            record.cause.get_or_insert(Cause::NoTask);
            let status = StatusCode::SERVICE_UNAVAILABLE;
            return Some(plain(status, "no task is available\n"));
        }
        let _either_way = timeout(RETRY_PAUSE, proxy.changes().changed()).await;
        progress.tried.clear();
        return None;
    };

    record.set_task(&endpoint.task);
    record.unserved = None;

    let must_answer = !route.owner.has_long_polls;
    let watch = must_answer.then_some(&mut record.unserved).map(|verdict| {
        Watch::begin(&endpoint.load, open.since, exchange.payload.upload(), verdict)
    });
    let outcome = attempt(proxy, route, endpoint, open, exchange).await;
    watch.into_iter().for_each(Watch::end);

    let failure = match outcome {
        Ok(mut response) => {
            let is_error = response.status().is_server_error();
            endpoint.load.record_response(is_error);
            if is_error {
                ejection::record_failure(choice.service, endpoint, choice.basis);
            } else {
                ejection::record_success(choice.service, endpoint, choice.basis);

                // An error sets no cookie, which would bind the visitor to a task that fails.
                if route.owner.is_sticky && choice.basis != Basis::Cookie {
                    set_sticky_cookie(&mut response, endpoint, exchange.visitor.is_secure);
                }
            }
            record.cause = None;
            return Some(response);
        }
        // Over HTTP/2, a body that ends early looks like a lost connection.
        Err(_) if exchange.payload.is_broken() => record.cause.insert(Cause::RequestBody).failure(),
        Err(cause) => record.cause.insert(cause).failure(),
    };

    count_failure(failure, &choice, endpoint, &exchange.payload);
    progress.tried.push(endpoint.task.clone());
    let method = exchange.head.method.as_str();
    let can_resend_body = exchange.payload.reclaim();
    let may_retry = progress.attempts.may_retry(failure, method, can_resend_body);
    (!may_retry).then(|| plain(StatusCode::BAD_GATEWAY, "the task did not answer\n"))
}

/// Counts a failed attempt against its task.
fn count_failure(failure: Failure, choice: &Choice<'_>, endpoint: &Endpoint, payload: &Payload) {
    // A broken request may be the client's fault, which must not count against the task.
    match failure {
        Failure::Unsent => endpoint.load.fail(),
        Failure::Broken if matches!(payload, Payload::Whole(_)) => {
            endpoint.load.record_response(true);
            ejection::record_failure(choice.service, endpoint, choice.basis);
        }
        Failure::Broken => {}
    }
}

/// Sets the cookie that sends the client's next requests to the same task.
fn set_sticky_cookie(response: &mut Response<Body>, endpoint: &Endpoint, is_secure: bool) {
    let cookie = &endpoint.cookie;
    let secure = if is_secure { " Secure;" } else { "" };
    let text = format!("{cookie}; Path=/;{secure} HttpOnly; SameSite=Lax");
    if let Some(value) = header_value(&text) {
        response.headers_mut().append(SET_COOKIE, value);
    }
}

async fn attempt(
    proxy: &Proxy,
    route: &Route,
    endpoint: &Endpoint,
    open: MeterGuard,
    exchange: &mut Exchange,
) -> Result<Response<Body>, Cause> {
    let head = head_for(route, &exchange.head);
    let counted = endpoint.load.count();
    let (response, held) = send(proxy, endpoint, head, &exchange.payload).await?;

    let end = match (&endpoint.link, &held) {
        (_, (_, Some(lease))) => lease.stream_end(),
        (Some(link), _) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            let task = endpoint.task.clone();
            StreamEnd::TaskLost { monitor: link.monitor(), task, views: proxy.changes() }
        }
        _ => StreamEnd::Never,
    };
    let upgrade = exchange.upgrade.take();
    relay(response, upgrade, end, (counted, held, open))
}

/// Sends a request to a task of this node or of another.
pub(crate) async fn send(
    proxy: &Proxy,
    endpoint: &Endpoint,
    head: Box<Parts>,
    payload: &Payload,
) -> Result<(Response<Incoming>, Held), Cause> {
    if let Some(link) = &endpoint.link {
        let sent = link.send(&endpoint.hop_target, head, payload).await;
        if matches!(sent, Err(Cause::NodeUnreachable)) {
            link.avoid_until_it_answers();
        }
        let (response, slot) = sent?;
        return Ok((response, (slot, None)));
    }
    let admitted = proxy.local_tasks.admit(&endpoint.task, endpoint.upstream);
    let (response, lease) = admitted.await?.send(head, payload.body()).await?;
    Ok((response, (None, Some(lease))))
}
