//! The authorization layer in front of all services of a manager.
//!
//! For each call, it identifies the peer and, for a forwarded call, the original caller. It then
//! checks the policy, and serves the call locally or forwards it. Services find the [`Caller`] in
//! the request's extensions, and never see certificates or forwarding metadata.
//!
//! Authorization continues during a call: streams end when their node is removed or demoted.
//! Leader-only streams also end when this manager loses leadership, since they would stay silent.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use pki::Identity;
use pki::renewal::{ClockProblem, validity_problem};
use policy::{
    Call, CallerKind, Decision, Denied, DeniedKind, Forwarded, NodeMembership, Peer, Route, Serve,
    Subject, decide,
};
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};
use types::access::{Login, Role};
use types::{ClusterId, NodeId};

use crate::anonymous::AnonymousCalls;
use crate::clock;
use crate::connection::PeerInfo;
use crate::credentials::Credentials;
use crate::forward::{
    ClusterView, ForwardedCall, Forwarder, Forwarding, Leader, wait_until_leading,
};
use crate::interruptible_body::{Interrupt, InterruptibleBody};
use crate::login::on_behalf_of;
use crate::metadata;

/// How long leader-only streams stay open after this manager loses leadership. It is longer than an
/// election, so the manager can be re-elected, or its services can end the streams with their own
/// status.
const DEPOSED_MS: u64 = 2_000;

/// How often a user's open calls are authorized again, because the credential may have expired.
const EXPIRY_PERIOD: Duration = Duration::from_secs(5);

/// The call that runs a command for as long as its request is open.
const EXEC: &str = "/swarm.v1.Exec/Run";

/// The authenticated caller. It is stored in the extensions of every authorized request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The kind of caller.
    pub kind: CallerKind,
    /// The calling node, or `None` without a certificate. On the local socket, it is this node.
    pub subject: Option<Subject>,
    /// The manager that forwarded the call.
    pub forwarded_by: Option<NodeId>,
    /// The caller's address, or `None` on a local socket.
    pub remote_addr: Option<SocketAddr>,
}

/// Puts an [`Authorization`] in front of a server's services.
#[derive(Clone, Debug)]
pub struct AuthorizationLayer<V> {
    shared: Arc<Shared<V>>,
}

/// Authorizes and routes the calls of one server.
#[derive(Clone, Debug)]
pub struct Authorization<S, V> {
    inner: S,
    shared: Arc<Shared<V>>,
}

#[derive(Debug)]
struct Shared<V> {
    credentials: Arc<Credentials>,
    forwarder: Forwarder,
    anonymous: AnonymousCalls,
    view: V,
}

/// The inputs of an authorization decision.
#[derive(Clone, Debug)]
struct CallInfo {
    method: &'static str,
    peer: Peer,
    forwarded: Option<Forwarded>,
    hops: usize,
    remote_addr: Option<SocketAddr>,
}

/// An authorized call.
#[derive(Clone)]
struct AuthorizedCall {
    call_info: CallInfo,
    decision: Decision,
    /// Signals that the decision may have changed.
    access_changes: watch::Receiver<u64>,
}

impl Caller {
    /// The caller of a request.
    ///
    /// # Errors
    /// An internal error if the server has no authorization layer.
    pub fn of<T>(request: &tonic::Request<T>) -> Result<&Self, Status> {
        let missing = || Status::internal("the server has no gate in front of its services");
        request.extensions().get::<Self>().ok_or_else(missing)
    }

    /// The calling node.
    ///
    /// # Errors
    /// `Unauthenticated` if it has no certificate.
    pub fn node_id(&self) -> Result<NodeId, Status> {
        let missing = || Status::unauthenticated("the call needs a node certificate");
        self.subject.map(|subject| subject.node_id).ok_or_else(missing)
    }

    /// Returns whether the caller is a user with a restricted role: a viewer or a deployer.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        matches!(self.kind, CallerKind::User(role) if role < Role::Admin)
    }

    /// Returns the identity to forward. A local caller needs none, because it acts as this node.
    fn forwarded(&self) -> Option<Forwarded> {
        match (self.kind, self.subject) {
            (CallerKind::LocalSocket, _) => None,
            (_, Some(subject)) => Some(Forwarded::Node(subject)),
            (_, None) => Some(Forwarded::Anonymous),
        }
    }
}

impl<V: ClusterView> AuthorizationLayer<V> {
    /// Creates the layer for the node with these credentials. Clones share the connection to the
    /// leader.
    #[must_use]
    pub fn new(credentials: Arc<Credentials>, view: V) -> Self {
        let forwarder = Forwarder::new(credentials.clone());
        Self {
            shared: Arc::new(Shared {
                credentials,
                forwarder,
                anonymous: AnonymousCalls::default(),
                view,
            }),
        }
    }
}

impl<S, V> Layer<S> for AuthorizationLayer<V> {
    type Service = Authorization<S, V>;

    fn layer(&self, inner: S) -> Authorization<S, V> {
        Authorization { inner, shared: self.shared.clone() }
    }
}

impl<S, V> Service<Request<Body>> for Authorization<S, V>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    V: ClusterView,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let admitted = match self.shared.admit(&mut request) {
            Ok(admitted) => admitted,
            Err(status) => {
                let method = request.uri().path();
                tracing::debug!(method, code = ?status.code(), "refused a call");
                return Box::pin(async move { Ok(status.into_http()) });
            }
        };
        tracing::debug!(
            method = admitted.call_info.method,
            route = ?admitted.decision.route,
            "received a call"
        );

        // Use the instance that was polled ready, and keep a clone for the next call.
        let fresh = self.inner.clone();
        let inner = std::mem::replace(&mut self.inner, fresh);
        let shared = self.shared.clone();
        if admitted.call_info.peer != Peer::Anonymous {
            return route(shared, inner, request, admitted);
        }
        Box::pin(async move {
            let answer = |request| route(shared.clone(), inner, request, admitted);
            shared.anonymous.answer(request, answer).await
        })
    }
}

type Answer<S> = Result<Response<Body>, <S as Service<Request<Body>>>::Error>;

/// Serves a call locally or forwards it.
fn route<S, V>(
    shared: Arc<Shared<V>>,
    inner: S,
    request: Request<Body>,
    admitted: AuthorizedCall,
) -> Pin<Box<dyn Future<Output = Answer<S>> + Send>>
where
    S: Service<Request<Body>, Response = Response<Body>> + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    V: ClusterView,
{
    match admitted.decision.route {
        Route::Here => Box::pin(answer(shared, inner, request, admitted)),
        Route::Leader => Box::pin(forward(shared, inner, request, admitted)),
        Route::HereOnceLeading => Box::pin(async move {
            match wait_until_leading(shared.view.leader()).await {
                Ok(()) => reauthorize_and_serve(shared, inner, request, admitted).await,
                Err(denied) => Ok(not_leader_response(&denied)),
            }
        }),
    }
}

/// Serves a call until it completes, the caller loses access, or required leadership is lost.
async fn answer<S, V>(
    shared: Arc<Shared<V>>,
    mut inner: S,
    mut request: Request<Body>,
    admitted: AuthorizedCall,
) -> Answer<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    V: ClusterView,
{
    let caller = admitted.caller();
    let is_revocable = !matches!(caller.kind, CallerKind::Anonymous | CallerKind::LocalSocket);
    request.extensions_mut().insert(caller);

    // A response is interrupted only while it is read. A caller who stops reading must not keep a
    // command and its input, so the request ends too.
    if is_revocable && admitted.decision.row.method == EXEC {
        let interrupt = Box::pin(access_revoked(shared.clone(), admitted.clone()));
        request = request.map(|body| Body::new(InterruptibleBody::access_revoked(body, interrupt)));
    }

    let serve = admitted.decision.row.serve;
    let leader = serve.is_by_leader().then(|| shared.view.leader());
    let answered = on_behalf_of(admitted.call_info.call().login(), inner.call(request));
    let answered = async {
        let answer = answered.await?;
        Ok(match leader {
            Some(leader) => answer.map(|body| {
                let interrupt = Box::pin(deposed(leader));
                Body::new(InterruptibleBody::deposed(body, interrupt))
            }),
            None => answer,
        })
    };
    if !is_revocable {
        return answered.await;
    }

    let mut interrupt: Interrupt = Box::pin(access_revoked(shared, admitted));
    tokio::select! {
        biased;
        answered = answered => {
            Ok(answered?.map(|body| Body::new(InterruptibleBody::access_revoked(body, interrupt))))
        }
        access_revoked = &mut interrupt => Ok(access_revoked.into_http()),
    }
}

/// Authorizes a call again and serves it, after this manager has become the leader.
async fn reauthorize_and_serve<S, V>(
    shared: Arc<Shared<V>>,
    inner: S,
    request: Request<Body>,
    admitted: AuthorizedCall,
) -> Answer<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    V: ClusterView,
{
    match shared.decide(admitted.call_info) {
        Ok(admitted) if admitted.decision.route == Route::Here => {
            answer(shared, inner, request, admitted).await
        }
        Ok(_) => Ok(not_leader_response(&Denied::Loop)),
        Err(denied) => Ok(status(&denied).into_http()),
    }
}

/// Forwards a call to the leader, or serves it if this manager is elected meanwhile.
async fn forward<S, V>(
    shared: Arc<Shared<V>>,
    inner: S,
    request: Request<Body>,
    admitted: AuthorizedCall,
) -> Answer<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    V: ClusterView,
{
    let caller = admitted.caller();
    let forwarded_call = ForwardedCall {
        request,
        caller: (admitted.call_info.call().login())
            .map_or(caller.forwarded(), |login| Some(Forwarded::User(login))),
        remote_addr: caller.remote_addr,
        repeatable: admitted.decision.row.serve == Serve::Read,
    };
    match shared.forwarder.forward(forwarded_call, shared.view.leader()).await {
        Ok(Forwarding::Answer(answer)) => Ok(answer),
        Ok(Forwarding::Here(request)) => {
            reauthorize_and_serve(shared, inner, request, admitted).await
        }
        Err(status) => Ok(status.into_http()),
    }
}

/// Completes with an error status when the caller loses access.
async fn access_revoked<V: ClusterView>(
    shared: Arc<Shared<V>>,
    admitted: AuthorizedCall,
) -> Status {
    let AuthorizedCall { call_info, mut access_changes, .. } = admitted;
    let expires = call_info.call().login().is_some();
    loop {
        let changed = tokio::select! {
            changed = access_changes.changed() => changed,
            () = async { sleep(EXPIRY_PERIOD).await }, if expires => Ok(()),
        };
        if changed.is_err() {
            // The manager is stopping, which ends its streams anyway.
            return std::future::pending().await;
        }
        if let Err(denied) = shared.decide(call_info.clone()) {
            return status(&denied);
        }
    }
}

/// Completes with an error status when this manager has lost leadership.
async fn deposed(mut leader: watch::Receiver<Leader>) -> Status {
    loop {
        let lost = leader.wait_for(|now| *now != Leader::Here).await.is_ok();
        if !lost {
            // The manager is stopping, which ends its streams anyway.
            return std::future::pending().await;
        }
        let again = async { leader.wait_for(|now| *now == Leader::Here).await.is_ok() };
        tokio::select! {
            true = again => {}
            () = sleep(Duration::from_millis(DEPOSED_MS)) => {
                return Status::unavailable(
                    "this manager does not lead the cluster any more, and only the leader answers \
                     this; try again",
                );
            }
        }
    }
}

/// Returns the response to a forwarded call when this manager is not the leader.
fn not_leader_response(denied: &Denied) -> Response<Body> {
    let mut answer = status(denied).into_http();
    let yes = http::HeaderValue::from_static("true");
    answer.headers_mut().insert(metadata::NOT_LEADING, yes);
    answer
}

impl CallInfo {
    fn call(&self) -> Call<'static> {
        Call { method: self.method, peer: self.peer, forwarded: self.forwarded, hops: self.hops }
    }
}

impl AuthorizedCall {
    fn caller(&self) -> Caller {
        let policy::Caller { kind, subject, forwarded_by } = self.decision.caller;
        Caller { kind, subject, forwarded_by, remote_addr: self.call_info.remote_addr }
    }
}

impl<V: ClusterView> Shared<V> {
    /// Authorizes a call, and strips its forwarding metadata.
    fn admit(&self, request: &mut Request<Body>) -> Result<AuthorizedCall, Status> {
        let received = metadata::take(request.headers_mut());
        let info = request
            .extensions()
            .get::<PeerInfo>()
            .ok_or_else(|| Status::internal("the connection does not say who is calling"))?;
        let peer = self.peer(info)?;

        let claimed = if peer.may_forward() { received.forwarded } else { None };
        let forwarded = match claimed.transpose() {
            Ok(forwarded) => forwarded,
            Err(unreadable) => return Err(Status::permission_denied(unreadable.to_string())),
        };
        let remote_addr = if forwarded.is_some() { received.remote_addr } else { info.addr() };

        // Only methods in the policy table have a static name.
        let path = request.uri().path();
        let method = policy::row(path).map(|row| row.method).ok_or_else(|| {
            let method = path.to_owned();
            status(&Denied::UnknownMethod { method })
        })?;

        let call_info = CallInfo { method, peer, forwarded, hops: received.hops, remote_addr };
        self.decide(call_info).map_err(|denied| status(&denied))
    }

    fn decide(&self, call_info: CallInfo) -> Result<AuthorizedCall, Denied> {
        let mut access_changes = self.view.access_changes();
        access_changes.mark_unchanged();
        let call = call_info.call();
        let facts =
            PolicyFacts { view: &self.view, leads: *self.view.leader().borrow() == Leader::Here };
        let decision = decide(&call, &facts)?;
        Ok(AuthorizedCall { call_info, decision, access_changes })
    }

    fn peer(&self, info: &PeerInfo) -> Result<Peer, Status> {
        match info {
            PeerInfo::Anonymous { .. } => Ok(Peer::Anonymous),
            PeerInfo::User { login, .. } => Ok(Peer::User(*login)),
            PeerInfo::Local { .. } => Ok(Peer::LocalSocket(subject(&self.credentials.identity()))),
            PeerInfo::Node { identity, .. } => {
                // Check expiry on every call, because the handshake may have been long ago. A
                // rejected caller reconnects with a newer certificate.
                match validity_problem(identity.not_before, identity.not_after, clock::now()) {
                    Some(ClockProblem::Expired { .. }) => Err(Status::unauthenticated(
                        "the certificate of this connection has expired; connect again with a \
                         renewed one",
                    )),
                    _ => Ok(Peer::Node(subject(identity))),
                }
            }
        }
    }
}

/// Adapts the view for `policy`, with leadership read once per call.
struct PolicyFacts<'a, V> {
    view: &'a V,
    leads: bool,
}

impl<V: ClusterView> policy::ClusterFacts for PolicyFacts<'_, V> {
    fn cluster_id(&self) -> ClusterId {
        self.view.cluster_id()
    }

    fn membership(&self, node_id: NodeId) -> NodeMembership {
        self.view.membership(node_id)
    }

    fn role(&self, login: Login) -> Option<Role> {
        self.view.role(login)
    }

    fn is_leader(&self) -> bool {
        self.leads
    }
}

fn subject(identity: &Identity) -> Subject {
    Subject { node_id: identity.node_id, role: identity.role, cluster_id: identity.cluster_id }
}

fn status(denied: &Denied) -> Status {
    let code = match denied.kind() {
        DeniedKind::Unauthenticated => Code::Unauthenticated,
        DeniedKind::PermissionDenied => Code::PermissionDenied,
        DeniedKind::Unimplemented => Code::Unimplemented,
        DeniedKind::Unavailable => Code::Unavailable,
    };
    let status = Status::new(code, denied.to_string());
    match denied {
        Denied::Removed { .. } => rpc::Refusal::Removed.mark(status),
        Denied::Demoted { .. } => rpc::Refusal::NoManager.mark(status),
        _ => status,
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body_util::BodyExt;
    use pki::chain::NodeChain;
    use pki::csr::CheckedCsr;
    use pki::files::NodeCredentials;
    use pki::{CertificateOrder, Csr, RootCa, Serial, issue};
    use types::NodeRole;

    use super::*;

    const WATCH: &str = "/swarm.v1.Cluster/WatchService";
    const HOUR: Duration = Duration::from_secs(3_600);

    struct FakeView(watch::Sender<Leader>);

    impl ClusterView for FakeView {
        fn cluster_id(&self) -> ClusterId {
            ClusterId::MIN
        }

        fn membership(&self, _: NodeId) -> NodeMembership {
            NodeMembership::Known(NodeRole::Manager)
        }

        fn access_changes(&self) -> watch::Receiver<u64> {
            watch::channel(0).1
        }

        fn leader(&self) -> watch::Receiver<Leader> {
            self.0.subscribe()
        }
    }

    fn credentials() -> Arc<Credentials> {
        let ca = RootCa::generate(clock::now().minus(HOUR), Serial::new([5; 16])).expect("root");
        let (csr, key) = Csr::generate().expect("request");
        let csr = CheckedCsr::parse(csr.pem().as_bytes()).expect("own request");
        let order = CertificateOrder {
            csr: &csr,
            node_id: NodeId::MIN,
            role: NodeRole::Manager,
            cluster_id: ClusterId::MIN,
            now: clock::now(),
            validity: HOUR,
            serial: Serial::new([7; 16]),
        };
        let chain = NodeChain::parse(&issue(&ca, &order).expect("issue")).expect("chain");
        let identity = chain.claimed_identity().expect("own certificate");
        let node = NodeCredentials { roots: ca.bundle().clone(), chain, key, identity };
        Credentials::new(node).expect("usable for TLS")
    }

    #[tokio::test(start_paused = true)]
    async fn stopping_follower_ends_leader_only_streams() {
        let (sender, leader) = watch::channel(Leader::Unknown);
        drop(sender);
        let minute = Duration::from_secs(60);
        let ended = tokio::time::timeout(minute, deposed(leader)).await;
        assert!(ended.is_ok_and(|status| status.message().contains("does not lead")));
    }

    #[tokio::test(start_paused = true)]
    async fn call_fails_within_five_seconds_without_a_reachable_leader() {
        let nowhere = Leader::Elsewhere(crate::LeaderAddress {
            node_id: NodeId::MAX,
            addr: "nowhere".to_owned(),
            term: 1,
        });
        for (leader, why) in [(Leader::Unknown, "no leader"), (nowhere, "cannot be reached")] {
            let view = Arc::new(FakeView(watch::Sender::new(leader)));
            let silent = tower::service_fn(|_: Request<Body>| {
                std::future::pending::<Result<Response<Body>, Infallible>>()
            });
            let mut authorization = AuthorizationLayer::new(credentials(), view).layer(silent);
            let mut request = Request::new(Body::empty());
            *request.uri_mut() = http::Uri::from_static(WATCH);
            request.extensions_mut().insert(PeerInfo::Local { uid: None });
            let answer = tokio::time::timeout(Duration::from_secs(5), authorization.call(request));
            let answer = answer.await.expect("in time").expect("answered");
            let status = Status::from_header_map(answer.headers()).expect("a status");
            assert!(status.message().contains(why), "{status}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn follower_rejects_a_forwarded_call_quickly() {
        let (_says, leader) = watch::channel(Leader::Elsewhere(crate::LeaderAddress {
            node_id: NodeId::MAX,
            addr: "nowhere".to_owned(),
            term: 1,
        }));
        let led = tokio::time::timeout(Duration::from_secs(2), wait_until_leading(leader)).await;
        assert!(matches!(led, Ok(Err(Denied::Loop))));
    }

    #[tokio::test]
    async fn local_stream_ends_when_leadership_is_lost() {
        let view = Arc::new(FakeView(watch::Sender::new(Leader::Here)));
        // Sends one message, and then hangs.
        let hanging_stream = tower::service_fn(|_: Request<Body>| async {
            let frames =
                tokio_stream::once(Ok::<_, Status>(hyper::body::Frame::data("news".into())));
            let frames = tokio_stream::StreamExt::chain(frames, tokio_stream::pending());
            let body = Body::new(http_body_util::StreamBody::new(frames));
            Ok::<_, Infallible>(Response::new(body))
        });
        let mut authorization =
            AuthorizationLayer::new(credentials(), view.clone()).layer(hanging_stream);
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = http::Uri::from_static(WATCH);
        request.extensions_mut().insert(PeerInfo::Local { uid: None });
        let mut body = authorization.call(request).await.expect("answered").into_body();
        let news = body.frame().await.expect("a frame").expect("whole");
        assert_eq!(news.into_data().expect("data"), "news");
        view.0.send_replace(Leader::Unknown);
        let end = tokio::time::timeout(Duration::from_secs(10), body.frame());
        let end = end.await.expect("in time").expect("a frame");
        let trailers = end.expect("orderly").into_trailers().expect("trailers");
        let status = Status::from_header_map(&trailers).expect("a status");
        assert_eq!(status.code(), Code::Unavailable);
        assert!(status.message().contains("does not lead"), "{status}");
    }
}
