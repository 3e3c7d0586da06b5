//! Test support: CAs, arbitrary node certificates, echo servers behind the authorization layer, and
//! raw HTTP/2 calls.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use pki::chain::NodeChain;
use pki::csr::CheckedCsr;
use pki::files::NodeCredentials;
use pki::{CertificateOrder, Csr, RootCa, Serial, issue};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tonic::body::Body;
use tonic::transport::{Channel, Server};
use tonic::{Code, Status};
use tower::{Service, ServiceExt};
use transport::{
    AuthorizationLayer, Caller, Closer, ClusterView, Credentials, Leader, LeaderAddress, Listener,
    NodeMembership, server_builder,
};
use types::{ClusterId, NodeId, NodeRole, Timestamp};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
pub(crate) const CLUSTER: u128 = 1 << 100;

pub(crate) const HEARTBEAT: &str = "/docker.swarmkit.v1.Dispatcher/Heartbeat";
pub(crate) const GET_ROOT: &str = "/docker.swarmkit.v1.CA/GetRootCACertificate";
pub(crate) const ISSUE: &str = "/docker.swarmkit.v1.NodeCA/IssueNodeCertificate";
pub(crate) const LIST_NODES: &str = "/docker.swarmkit.v1.Control/ListNodes";
pub(crate) const CREATE_CONFIG: &str = "/docker.swarmkit.v1.Control/CreateConfig";
pub(crate) const PUBLISH_LOGS: &str = "/docker.swarmkit.v1.LogBroker/PublishLogs";
pub(crate) const SUBSCRIBE_LOGS: &str = "/docker.swarmkit.v1.Logs/SubscribeLogs";
pub(crate) const HEALTH: &str = "/docker.swarmkit.v1.Health/Check";

pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    Timestamp::ZERO.plus(since)
}

pub(crate) fn node(number: u128) -> NodeId {
    NodeId::from_u128(number).expect("not zero")
}

pub(crate) fn cluster(number: u128) -> ClusterId {
    ClusterId::from_u128(number).expect("not zero")
}

/// The parameters of a test certificate.
#[derive(Clone, Copy)]
pub(crate) struct CertificateSpec {
    pub node: u128,
    pub role: NodeRole,
    pub cluster: u128,
    pub from: Timestamp,
    pub validity: Duration,
}

pub(crate) fn worker(number: u128) -> CertificateSpec {
    let role = NodeRole::Worker;
    CertificateSpec { node: number, role, cluster: CLUSTER, from: now(), validity: HOUR }
}

pub(crate) fn manager(number: u128) -> CertificateSpec {
    CertificateSpec { role: NodeRole::Manager, ..worker(number) }
}

pub(crate) fn authority() -> RootCa {
    RootCa::generate(now().minus(HOUR * 48), Serial::new([5; 16])).expect("root")
}

/// Returns unverified credentials that trust their own CA.
pub(crate) fn credentials(ca: &RootCa, wanted: CertificateSpec) -> NodeCredentials {
    let (csr, key) = Csr::generate().expect("request");
    let csr = CheckedCsr::parse(csr.pem().as_bytes()).expect("own request");
    let order = CertificateOrder {
        csr: &csr,
        node_id: node(wanted.node),
        role: wanted.role,
        cluster_id: cluster(wanted.cluster),
        now: wanted.from,
        validity: wanted.validity,
        serial: Serial::new(wanted.node.to_be_bytes()),
    };
    let chain = NodeChain::parse(&issue(ca, &order).expect("issue")).expect("chain");
    let identity = chain.claimed_identity().expect("own certificate");
    NodeCredentials { roots: ca.bundle().clone(), chain, key, identity }
}

pub(crate) fn shared(ca: &RootCa, wanted: CertificateSpec) -> Arc<Credentials> {
    Credentials::new(credentials(ca, wanted)).expect("usable for TLS")
}

/// A cluster view that the test controls.
pub(crate) struct View {
    access_changes: watch::Sender<u64>,
    known: Mutex<BTreeMap<NodeId, NodeMembership>>,
    pub leader: watch::Sender<Leader>,
}

impl View {
    pub(crate) fn new(leader: Leader) -> Arc<Self> {
        Arc::new(Self {
            access_changes: watch::Sender::default(),
            known: Mutex::default(),
            leader: watch::Sender::new(leader),
        })
    }

    pub(crate) fn follows(node_number: u128, addr: SocketAddr) -> Leader {
        let addr = addr.to_string();
        Leader::Elsewhere(LeaderAddress { node_id: node(node_number), addr, term: 1 })
    }

    /// Sets a node's membership and role.
    pub(crate) fn set_membership(&self, node_number: u128, membership: NodeMembership) {
        let mut known = self.known.lock().expect("no panic");
        known.insert(node(node_number), membership);
        self.access_changes.send_modify(|version| *version += 1);
    }
}

impl ClusterView for View {
    fn cluster_id(&self) -> ClusterId {
        cluster(CLUSTER)
    }

    /// By default, only a node's certificate limits its role.
    fn membership(&self, node_id: NodeId) -> NodeMembership {
        let known = self.known.lock().expect("no panic");
        let expected = known.get(&node_id).copied();
        expected.unwrap_or(NodeMembership::Known(NodeRole::Manager))
    }

    fn access_changes(&self) -> watch::Receiver<u64> {
        self.access_changes.subscribe()
    }

    fn leader(&self) -> watch::Receiver<Leader> {
        self.leader.subscribe()
    }
}

/// A running server; it stops when dropped.
pub(crate) struct Running {
    pub addr: SocketAddr,
    pub credentials: Arc<Credentials>,
    pub view: Arc<View>,
    pub closer: Closer,
    serving: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.serving.abort();
        self.closer.close();
    }
}

pub(crate) async fn serve(credentials: Arc<Credentials>, leader: Leader) -> Running {
    let name = credentials.identity().node_id.to_string();
    serve_with(credentials, leader, echo(name)).await
}

/// Starts a manager that accepts calls and never responds, as after a power failure. The receiver
/// counts the calls.
pub(crate) async fn serve_silently(
    credentials: Arc<Credentials>,
    leader: Leader,
) -> (Running, watch::Receiver<u32>) {
    let (taken, count) = watch::channel(0);
    let service = tower::service_fn(move |_: Request<Body>| {
        taken.send_modify(|count| *count += 1);
        std::future::pending::<Result<Response<Body>, Infallible>>()
    });
    (serve_with(credentials, leader, service).await, count)
}

/// Starts a manager that never reads published logs, and echoes all other calls.
pub(crate) async fn serve_without_reading_logs(
    credentials: Arc<Credentials>,
    leader: Leader,
) -> Running {
    let echo = echo(credentials.identity().node_id.to_string());
    let service = tower::service_fn(move |request: Request<Body>| {
        let echo = echo.clone();
        async move {
            if request.uri().path() == PUBLISH_LOGS {
                std::future::pending::<()>().await;
            }
            echo.oneshot(request).await
        }
    });
    serve_with(credentials, leader, service).await
}

/// Starts a manager that allows `calls_max` concurrent calls per connection.
pub(crate) async fn serve_few(
    credentials: Arc<Credentials>,
    leader: Leader,
    calls_max: u32,
) -> Running {
    let echo = echo(credentials.identity().node_id.to_string());
    let server = server_builder().max_concurrent_streams(calls_max);
    serve_on(server, credentials, leader, echo).await
}

async fn serve_with<S>(credentials: Arc<Credentials>, leader: Leader, service: S) -> Running
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    serve_on(server_builder(), credentials, leader, service).await
}

async fn serve_on<S>(
    server: Server,
    credentials: Arc<Credentials>,
    leader: Leader,
    service: S,
) -> Running
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    let any = "127.0.0.1:0".parse().expect("address");
    let listener = Listener::bind(any, credentials.clone()).await.expect("bind");
    let addr = listener.local_addr();
    let view = View::new(leader);
    let authorization = AuthorizationLayer::new(credentials.clone(), view.clone());
    let incoming = listener.of_cluster(view.clone()).incoming();
    let closer = incoming.closer();
    let served = server.layer(authorization).serve_with_incoming(service, incoming);
    let serving = tokio::spawn(served).abort_handle();
    Running { addr, credentials, view, closer, serving }
}

/// Echoes each request's body, with trailers and with headers that identify the server and the
/// caller.
pub(crate) fn echo(
    name: String,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
+ Clone
+ Send
+ 'static {
    tower::service_fn(move |request: Request<Body>| {
        let name = name.clone();
        async move {
            let caller = request.extensions().get::<Caller>().cloned().expect("behind a gate");
            let leaked = transport::FORWARDING_METADATA
                .iter()
                .any(|key| request.headers().contains_key(*key));
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", "0".parse().expect("value"));
            trailers.insert("x-kept", "yes".parse().expect("value"));
            let frames = request.into_body().into_data_stream().map(|data| data.map(Frame::data));
            let end = futures_util::stream::once(async { Ok(Frame::trailers(trailers)) });
            let body = Body::new(StreamBody::new(frames.chain(end)));
            let subject = caller.subject.map(|subject| subject.node_id.to_string());
            let by = caller.forwarded_by.map(|node_id| node_id.to_string());
            let response = Response::builder()
                .header("content-type", "application/grpc")
                .header("x-served-by", name)
                .header("x-kind", format!("{:?}", caller.kind))
                .header("x-node", subject.unwrap_or_default())
                .header("x-forwarded-by", by.unwrap_or_default())
                .header("x-remote", caller.remote_addr.map(|a| a.to_string()).unwrap_or_default())
                .header("x-leaked", leaked.to_string());
            Ok(response.body(body).expect("valid headers"))
        }
    })
}

/// A fully read response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub headers: HeaderMap,
    pub body: Bytes,
    pub trailers: HeaderMap,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).expect("header is there").to_str().expect("text")
    }
}

pub(crate) fn request(method: &str, body: Body) -> Request<Body> {
    Request::post(format!("http://test{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(body)
        .expect("valid request")
}

pub(crate) fn streamed(data: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    Body::new(StreamBody::new(data.map(|data| Ok::<_, Infallible>(Frame::data(data)))))
}

pub(crate) async fn send(channel: &Channel, request: Request<Body>) -> Result<Answer, Status> {
    let failed = |error: tonic::transport::Error| Status::from_error(Box::new(error));
    let mut channel = channel.clone();
    let response = channel.ready().await.map_err(failed)?.call(request).await.map_err(failed)?;
    let (head, body) = response.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers) {
        return Err(status);
    }
    let collected = body.collect().await?;
    let trailers = collected.trailers().cloned().unwrap_or_default();
    match Status::from_header_map(&trailers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(Answer { headers: head.headers, body: collected.to_bytes(), trailers }),
    }
}

pub(crate) async fn call(channel: &Channel, method: &str) -> Result<Answer, Status> {
    send(channel, request(method, Body::empty())).await
}

/// The timeout of every wait in these tests.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Awaits a future, and panics after the timeout.
pub(crate) async fn with_timeout<T>(coming: impl Future<Output = T>) -> T {
    let came = tokio::time::timeout(TIMEOUT, coming).await;
    came.expect("it never came")
}

/// Waits for a condition.
pub(crate) async fn eventually<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut probe: impl FnMut() -> F,
) -> T {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        assert!(tokio::time::Instant::now() < deadline, "{what} did not happen in time");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
