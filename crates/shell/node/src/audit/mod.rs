//! The audit log: one event for each change and each denied call, on the manager that received it.
//!
//! This layer wraps the authorization layer, so it also sees denied and forwarded calls. It logs
//! only the name of a request's object and a few known fields, because the rest may be secret.

mod detail;
mod object;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use executor::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};
use transport::PeerInfo;
use types::NodeRole;

use object::FirstMessage;

/// Target of the events: changes at level INFO, refusals at WARN.
pub const AUDIT_TARGET: &str = "audit";

/// The most refusals that are logged per [`WINDOW`]. Anyone who reaches the port can cause one.
const REFUSALS_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(10);

/// The length limit of caller-controlled text.
const TEXT_BYTES_MAX: usize = 256;

/// The length limit of a request's details, which may list many hosts.
const DETAIL_BYTES_MAX: usize = 4_096;

/// The calls that admit a node when they are made without a certificate.
const JOINS: [&str; 2] =
    ["/docker.swarmkit.v1.NodeCA/IssueNodeCertificate", "/swarm.v1.Authority/ComeBack"];

/// Wraps a server's authorization layer in [`Audit`].
#[derive(Clone, Default)]
pub(crate) struct AuditLayer(Arc<Mutex<Refusals>>);

/// Logs the calls of one server.
#[derive(Clone)]
pub(crate) struct Audit<S> {
    inner: S,
    refusals: Arc<Mutex<Refusals>>,
}

/// Logs the refusals of a server that does not use `AuditLayer`, with the same rate limit.
#[derive(Default)]
pub struct RefusalLog(Mutex<Refusals>);

impl RefusalLog {
    /// Logs a refusal, unless there have been too many.
    pub fn write(&self, who: &str, from: &str, call: &str, reason: &str) {
        if let Some(omitted) = locked(&self.0).admit() {
            let call = truncate_text(call);
            let outcome = "PermissionDenied";
            tracing::warn!(
                target: AUDIT_TARGET, who, from, call, outcome, reason, omitted, "refusal"
            );
        }
    }
}

/// The rate limit of logged refusals.
#[derive(Default)]
struct Refusals {
    window_start: Option<Instant>,
    /// The refusals that were logged in this window.
    logged: u32,
    /// The refusals that were suppressed since the last logged one.
    omitted: u64,
}

/// A call in progress. It is logged on drop, so also if the caller disconnects.
struct Call {
    method: &'static str,
    peer: PeerInfo,
    /// The request message, if the call is a change and changes are logged.
    request: Option<Arc<Mutex<FirstMessage>>>,
    answer: Option<Status>,
    refusals: Arc<Mutex<Refusals>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn truncate_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

impl<S> Layer<S> for AuditLayer {
    type Service = Audit<S>;

    fn layer(&self, inner: S) -> Audit<S> {
        Audit { inner, refusals: self.0.clone() }
    }
}

impl<S> Audit<S> {
    /// Starts to track a call, unless the manager that forwarded it already does.
    fn track(&self, request: &mut Request<Body>) -> Option<Call> {
        let peer = request.extensions().get::<PeerInfo>()?.clone();
        let is_manager =
            matches!(&peer, PeerInfo::Node { identity, .. } if identity.role == NodeRole::Manager);
        if is_manager && transport::is_forwarded(request.headers()) {
            return None;
        }

        let row = policy::row(request.uri().path())?;
        let is_logged =
            object::is_change(row) && tracing::enabled!(target: AUDIT_TARGET, tracing::Level::INFO);
        Some(Call {
            method: row.method,
            peer,
            request: is_logged.then(|| tap_first_message(request.body_mut())),
            answer: None,
            refusals: self.refusals.clone(),
        })
    }
}

/// Copies the first message of a body as it is read.
fn tap_first_message(body: &mut Body) -> Arc<Mutex<FirstMessage>> {
    let first = Arc::<Mutex<FirstMessage>>::default();
    let copy = first.clone();
    *body = Body::new(std::mem::take(body).map_frame(move |frame| {
        if let Some(data) = frame.data_ref() {
            locked(&copy).feed(data);
        }
        frame
    }));
    first
}

impl<S> Service<Request<Body>> for Audit<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let call = self.track(&mut request);
        let answered = self.inner.call(request);

        Box::pin(async move {
            let answer = answered.await?;
            if let Some(mut call) = call {
                // An error status is in the headers, while a success status is in the trailers.
                // Headers without a status therefore count as success.
                call.answer =
                    Status::from_header_map(answer.headers()).or_else(|| Some(Status::ok("")));
            }
            Ok(answer)
        })
    }
}

impl Refusals {
    /// Applies the rate limit. Returns `None` if this refusal must not be logged, or else the
    /// number of refusals that were suppressed since the last logged one.
    fn admit(&mut self) -> Option<u64> {
        if self.window_start.is_none_or(|start| start.elapsed() >= WINDOW) {
            self.window_start = Some(Instant::now());
            self.logged = 0;
        }

        if self.logged == REFUSALS_MAX {
            self.omitted += 1;
            return None;
        }

        self.logged += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}

impl Call {
    /// Whether the caller is of a kind that can make changes.
    fn may_change(&self) -> bool {
        match &self.peer {
            PeerInfo::Anonymous { .. } => false,
            PeerInfo::Node { identity, .. } => identity.role == NodeRole::Manager,
            PeerInfo::Local { .. } | PeerInfo::User { .. } => true,
        }
    }

    fn who(&self) -> String {
        match &self.peer {
            PeerInfo::Anonymous { .. } => "anonymous".to_owned(),
            PeerInfo::Node { identity, .. } => {
                format!("{}:{}", identity.role.name(), identity.node_id)
            }
            PeerInfo::Local { uid: Some(uid) } => format!("uid:{uid}"),
            PeerInfo::Local { uid: None } => "local".to_owned(),
            PeerInfo::User { name: Some(name), .. } => format!("user:{name}"),
            PeerInfo::User { name: None, .. } => "unknown-user".to_owned(),
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let is_anonymous = matches!(self.peer, PeerInfo::Anonymous { .. });
        let is_join = is_anonymous && JOINS.contains(&self.method);
        let code = self.answer.as_ref().map_or(Code::Unknown, Status::code);
        let is_refused = matches!(code, Code::PermissionDenied | Code::Unauthenticated)
            || (is_join && code != Code::Ok);

        // Only refusals, joins and changes are logged.
        let request = if self.may_change() { self.request.as_ref() } else { None };
        if !is_refused && !is_join && request.is_none() {
            return;
        }

        let from = self.peer.addr().map_or_else(|| "socket".to_owned(), |addr| addr.to_string());
        let who = self.who();
        let call = object::short_name(self.method);
        let outcome = format!("{code:?}");
        let full_object = request.and_then(|message| locked(message).object(self.method));
        let full_detail = request.and_then(|message| locked(message).detail(self.method));
        let object = full_object.as_deref().map(truncate_text);
        let detail =
            full_detail.as_deref().map(|text| &text[..text.floor_char_boundary(DETAIL_BYTES_MAX)]);

        if !is_refused {
            tracing::info!(
                target: AUDIT_TARGET, who, from, call, object, detail, outcome, "change"
            );
            return;
        }

        let Some(omitted) = locked(&self.refusals).admit() else {
            return;
        };
        let reason = self.answer.as_ref().map(|status| truncate_text(status.message()));
        tracing::warn!(
            target: AUDIT_TARGET, who, from, call, object, detail, outcome, reason, omitted,
            "refusal"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limits_refusals_and_counts_the_suppressed_ones() {
        let mut refusals = Refusals::default();
        assert_eq!((0..100).filter_map(|_| refusals.admit()).count(), 20);
        refusals.window_start = Instant::now().checked_sub(WINDOW);
        assert_eq!([refusals.admit(), refusals.admit()], [Some(80), Some(0)]);
    }
}
