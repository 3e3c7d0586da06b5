//! Bugs that can be planted around a manager, to prove that the simulation detects them. The
//! manager's code is unchanged: a bug alters requests, responses, or the cluster view of the
//! authorization layer.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use control::Member;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Frame;
use manager::Manager;
use manager::control_api::ControlApi;
use manager::quorum::{BoxFuture, Quorum, RaftStatus};
use manager::view::View;
use prost::Message;
use rpc::api::control_server::ControlServer;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};
use transport::{ClusterView, Leader};
use types::{ClusterId, NodeId};
use wire::api;

/// A bug that can be planted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A manager serves reads locally without a read barrier, even as a follower.
    StaleRead,
    /// The response to every fourth write is lost, and the write is forwarded again.
    RepeatWrites,
    /// A write with an unknown outcome is reported as rejected.
    UnknownIsRefused,
    /// Calls are always forwarded to the first leader.
    KeepFirstLeader,
    /// A reopened assignment stream starts with an empty set.
    EmptyReconnect,
    /// Every third status report is acknowledged but not stored.
    SwallowReports,
    /// A manager does not answer `Identify`, so the address of its clone is accepted.
    BelieveCopy,
}

/// The bugs that a run with faults and clients can find.
pub const BUGS: [Bug; 6] = [
    Bug::StaleRead,
    Bug::RepeatWrites,
    Bug::UnknownIsRefused,
    Bug::KeepFirstLeader,
    Bug::EmptyReconnect,
    Bug::SwallowReports,
];

/// Phrases in an error message that indicate an unknown outcome.
const UNKNOWN_OUTCOME_PHRASES: [&str; 2] = ["may or may not", "may still take effect"];
/// Every nth status report is dropped.
const SWALLOWED: usize = 3;
/// The response to every nth write is lost.
const LOST: usize = 4;
/// Bytes before each message of a gRPC stream.
const PREFIX_BYTES: usize = 5;

/// Returns whether a method changes objects that the clients check.
fn is_write(method: &str) -> bool {
    let what = ["Create", "Update", "Remove"].iter();
    let mut rests = what.filter_map(|verb| method.strip_prefix(verb));
    rests.any(|object| object == "Config" || object == "Service")
}

/// A layer that injects a bug before or after a manager's authorization layer.
#[derive(Clone)]
pub(crate) struct BugLayer {
    bug: Option<Bug>,
    stale_api: ControlServer<ControlApi>,
    passed: Arc<AtomicUsize>,
}

impl BugLayer {
    pub(crate) fn new(bug: Option<Bug>, manager: &Manager) -> Self {
        let stale_api = Arc::new(NoReadBarrier(manager.quorum().clone()));
        Self {
            bug,
            stale_api: ControlServer::new(ControlApi::new(manager.store().clone(), stale_api)),
            passed: Arc::default(),
        }
    }

    /// Returns the outer layer, which sees all calls that arrive at this manager.
    pub(crate) fn outside(&self) -> Self {
        let bug = self.bug.filter(|bug| {
            matches!(bug, Bug::StaleRead | Bug::RepeatWrites | Bug::UnknownIsRefused)
        });
        Self { bug, ..self.clone() }
    }

    /// Returns the inner layer, which sees only the calls that this manager handles itself.
    pub(crate) fn inside(&self) -> Self {
        let bug = self.bug.filter(|bug| {
            matches!(bug, Bug::EmptyReconnect | Bug::SwallowReports | Bug::BelieveCopy)
        });
        Self { bug, ..self.clone() }
    }

    fn count(&self) -> usize {
        self.passed.fetch_add(1, Ordering::Relaxed)
    }
}

impl<S> Layer<S> for BugLayer {
    type Service = BugService<S>;

    fn layer(&self, inner: S) -> BugService<S> {
        let layer = self.clone();
        BugService { inner, layer }
    }
}

/// A service with a bug.
#[derive(Clone)]
pub(crate) struct BugService<S> {
    inner: S,
    layer: BugLayer,
}

impl<S> Service<Request<Body>> for BugService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let fresh = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, fresh);
        let path = request.uri().path().to_owned();
        let method = path.rsplit('/').next().unwrap_or_default().to_owned();
        let Some(bug) = self.layer.bug else {
            return Box::pin(inner.call(request));
        };
        match (bug, method.as_str()) {
            (Bug::StaleRead, "ListConfigs" | "ListServices") => {
                let mut stale_api = self.layer.stale_api.clone();
                // This call bypasses the authorization layer, which normally sets the caller.
                Box::pin(transport::as_manager(async move { stale_api.call(request).await }))
            }
            (Bug::BelieveCopy, "Identify") => {
                Box::pin(async { Ok(Status::unimplemented("").into_http()) })
            }
            (Bug::EmptyReconnect, "Assignments") if self.layer.count() > 0 => {
                Box::pin(async move { Ok(inner.call(request).await?.map(without_content)) })
            }
            (Bug::SwallowReports, "UpdateTaskStatus")
                if self.layer.count().is_multiple_of(SWALLOWED) =>
            {
                Box::pin(async move { inner.call(without_reports(request).await).await })
            }
            (Bug::RepeatWrites, method)
                if is_write(method) && self.layer.count().is_multiple_of(LOST) =>
            {
                Box::pin(async move {
                    let (first, again) = twice(request).await;
                    inner.call(first).await?;
                    inner.call(again).await
                })
            }
            (Bug::UnknownIsRefused, method) if is_write(method) => Box::pin(async move {
                let answer = inner.call(request).await?;
                Ok(if has_unknown_outcome(&answer) { refusal(&path).into_http() } else { answer })
            }),
            _ => Box::pin(inner.call(request)),
        }
    }
}

/// Returns whether a response reports an unknown outcome.
fn has_unknown_outcome(answer: &Response<Body>) -> bool {
    let status = Status::from_header_map(answer.headers());
    status
        .is_some_and(|s| UNKNOWN_OUTCOME_PHRASES.iter().any(|phrase| s.message().contains(phrase)))
}

/// Returns an error that claims that the call had no effect.
fn refusal(path: &str) -> Status {
    if path.contains("/Create") {
        return Status::already_exists("it is there already");
    }
    if path.contains("/Update") {
        Status::failed_precondition("update out of sequence")
    } else {
        Status::not_found("it is not there")
    }
}

/// Reads a whole body. Returns no bytes on failure, which the service then rejects.
async fn content(body: Body) -> Bytes {
    let whole = body.collect().await;
    whole.map(|whole| whole.to_bytes()).unwrap_or_default()
}

async fn twice(request: Request<Body>) -> (Request<Body>, Request<Body>) {
    let (parts, body) = request.into_parts();
    let content = content(body).await;
    let with = |parts| Request::from_parts(parts, Body::new(Full::new(content.clone())));
    (with(parts.clone()), with(parts))
}

/// Encodes a message as an uncompressed gRPC frame.
fn framed(message: &impl Message) -> Bytes {
    let bytes = message.encode_to_vec();
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + bytes.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    frame.put_slice(&bytes);
    frame.freeze()
}

/// Removes all updates from a status report.
async fn without_reports(request: Request<Body>) -> Request<Body> {
    let (parts, body) = request.into_parts();
    let content = content(body).await;
    let message = content.get(PREFIX_BYTES..).unwrap_or_default();
    let mut report = api::UpdateTaskStatusRequest::decode(message).unwrap_or_default();
    report.updates.clear();
    Request::from_parts(parts, Body::new(Full::new(framed(&report))))
}

/// Removes all assignments from the first message of a stream.
fn without_content(body: Body) -> Body {
    let mut is_first = true;
    Body::new(body.map_frame(move |frame| match frame.into_data() {
        Ok(data) if std::mem::take(&mut is_first) => Frame::data(emptied(&data)),
        Ok(data) => Frame::data(data),
        Err(other) => other,
    }))
}

/// Clears the changes of the first message, and keeps the other messages.
fn emptied(messages: &Bytes) -> Bytes {
    let mut rest = messages.clone();
    let length = rest.get(1..PREFIX_BYTES).and_then(|b| b.try_into().ok());
    let length = length.map_or(0, u32::from_be_bytes) as usize;
    let first = rest.split_to(rest.len().min(PREFIX_BYTES + length));
    let message = first.get(PREFIX_BYTES..).unwrap_or_default();
    let mut message = api::AssignmentsMessage::decode(message).unwrap_or_default();
    message.changes.clear();
    [framed(&message), rest].concat().into()
}

/// A quorum whose read barrier always succeeds at once.
struct NoReadBarrier(Arc<dyn Quorum>);

impl Quorum for NoReadBarrier {
    fn members(&self) -> Vec<Member> {
        self.0.members()
    }

    fn raft_status(&self) -> RaftStatus {
        self.0.raft_status()
    }

    fn join(&self, node: NodeId, addr: String) -> BoxFuture<'_, Result<u64, String>> {
        self.0.join(node, addr)
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn remove(&self, raft_id: u64) -> BoxFuture<'_, Result<(), String>> {
        self.0.remove(raft_id)
    }

    fn transfer(&self, to: Option<u64>) -> BoxFuture<'_, Result<(), String>> {
        self.0.transfer(to)
    }

    fn reports(&self) -> manager::report::ManagerReports {
        self.0.reports()
    }
}

/// A manager's cluster view. With [`Bug::KeepFirstLeader`], its leader never changes.
#[derive(Clone)]
pub(crate) struct BugView {
    view: Arc<View>,
    leader: watch::Receiver<Leader>,
}

impl BugView {
    pub(crate) fn new(bug: Option<Bug>, manager: &Manager) -> Self {
        let (view, leader) = (manager.view(), manager.leader());
        if bug != Some(Bug::KeepFirstLeader) {
            return Self { view, leader };
        }
        let (first, kept) = watch::channel(Leader::Unknown);
        let mut leader = leader;
        tokio::spawn(async move {
            let found = leader.wait_for(|l| *l != Leader::Unknown).await;
            let found = found.map(|l| l.clone()).unwrap_or_default();
            first.send_replace(found);
            first.closed().await;
        });
        Self { view, leader: kept }
    }
}

impl ClusterView for BugView {
    fn cluster_id(&self) -> ClusterId {
        self.view.cluster_id()
    }

    fn membership(&self, node_id: NodeId) -> transport::NodeMembership {
        self.view.membership(node_id)
    }

    fn access_changes(&self) -> watch::Receiver<u64> {
        self.view.access_changes()
    }

    fn leader(&self) -> watch::Receiver<Leader> {
        self.leader.clone()
    }
}
