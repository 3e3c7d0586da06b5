//! The port for users: the Engine API with client certificates, and gRPC with tokens.
//!
//! Credentials are checked on every request. When a certificate is no longer valid, its connection
//! is closed, including any stream on it. The authorization layer does the same for each call that
//! uses a token.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::AUTHORIZATION;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use node::LocalManager;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::ServiceExt;
use transport::PeerInfo;
use types::access::{Login, Role};
use types::image::Sha256;

use crate::authorization;
use crate::context::Shared;
use crate::phase::Phase;
use crate::serve::serve_http;
use crate::socket::Access;
use crate::tls::{ALPN_GRPC, Configs};

/// The connection limit of the port.
const CONNECTIONS_MAX: usize = 512;

/// The limit and the timeout for unauthenticated connections.
const UNAUTHENTICATED_MAX: usize = 128;
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the credential of an open connection is checked for its expiry.
const EXPIRY_PERIOD: Duration = Duration::from_secs(5);

const ACCEPT_RETRY: Duration = Duration::from_millis(100);
const KEEP_ALIVE: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 64 << 10;

/// The state that all connections of one port share.
pub(crate) struct Port {
    pub(crate) shared: Arc<Shared>,
    pub(crate) access: Access,
    pub(crate) configs: Configs,
}

/// Serves users until it is dropped. A worker closes every connection.
pub(crate) async fn accept(listener: TcpListener, port: Port) {
    let port = Arc::new(port);
    let unauthenticated = Arc::new(Semaphore::new(UNAUTHENTICATED_MAX));
    let mut open = JoinSet::new();

    loop {
        let Ok((stream, addr)) = listener.accept().await else {
            sleep(ACCEPT_RETRY).await;
            continue;
        };

        while open.try_join_next().is_some() {}
        if let Ok(permit) = unauthenticated.clone().try_acquire_owned()
            && open.len() < CONNECTIONS_MAX
        {
            let served = Box::pin(serve(port.clone(), stream, addr, permit));
            open.spawn(async move {
                if let Err(error) = served.await {
                    tracing::debug!(%error, peer = %addr, "a connection of a user failed");
                }
            });
        }
    }
}

async fn serve(
    port: Arc<Port>,
    stream: TcpStream,
    addr: SocketAddr,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    let phase = port.shared.phase.borrow().clone();
    let no_manager = || io::Error::other("this node is not a manager");
    let Phase::Active(node) = phase else {
        return Err(no_manager());
    };
    let stopped = node.manager_stopped();
    let manager = node.manager().ok_or_else(no_manager)?;

    // Read the state as the daemon: the handshake needs the users' CA, and the peer is not known
    // yet.
    let state = manager.reader(&authorization::DAEMON, &port.shared.masks).state();
    let config =
        port.configs.of(&*state.map_err(io::Error::other)?, &node, stream.local_addr()?.ip())?;
    stream.set_nodelay(true)?;
    let handshake = Box::pin(TlsAcceptor::from(config).accept(stream));
    let stream = timeout(AUTHENTICATION_TIMEOUT, handshake).await??;

    let served = async {
        if stream.get_ref().1.alpn_protocol() == Some(ALPN_GRPC) {
            Box::pin(grpc(&manager, stream, addr, permit)).await
        } else {
            Box::pin(engine_api(&port, &manager, stream, addr, permit)).await
        }
    };
    tokio::select! {
        served = served => served,
        () = stopped => Ok(()),
    }
}

/// Returns the identity for a credential, and whether the credential is valid.
fn peer(manager: &LocalManager, login: Login, addr: SocketAddr) -> (PeerInfo, bool) {
    let user = manager.authenticate(login);
    let name = user.as_ref().map(|user| user.annotations.name.as_str().into());
    (PeerInfo::User { login, name, addr }, user.is_some())
}

async fn grpc(
    manager: &LocalManager,
    stream: TlsStream<TcpStream>,
    addr: SocketAddr,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    // Used as a one-time signal: the first valid token "cancels" it, which lifts the deadline.
    let authenticated = CancellationToken::new();
    let service = service_fn(|mut request: http::Request<Incoming>| {
        let header = request.headers_mut().remove(AUTHORIZATION);
        let token = header.as_ref().and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        // A missing or malformed token becomes the all-zero digest. No credential has that digest,
        // so the authorization layer rejects and audits the call.
        let login = token.and_then(pki::users::login_of).unwrap_or(Login(Sha256([0; 32])));
        let (peer, is_valid) = peer(manager, login, addr);
        if is_valid {
            authenticated.cancel();
        }
        call(manager.clone(), peer, request.map(Body::new))
    });

    let served = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .serve_connection(TokioIo::new(stream), service);
    let deadline = async {
        timeout(AUTHENTICATION_TIMEOUT, authenticated.cancelled()).await?;
        drop(permit);
        std::future::pending().await
    };
    tokio::select! {
        served = served => served.map_err(io::Error::other),
        late = deadline => late,
    }
}

async fn call(
    manager: LocalManager,
    peer: PeerInfo,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    if policy::row(request.uri().path()).is_some_and(policy::Row::needs_confirmed_user)
        && let Err(refusal) = authorization::confirm(&manager, &peer).await
    {
        return Ok(refusal.into_http());
    }
    manager.channel(peer).oneshot(request).await
}

async fn engine_api(
    port: &Port,
    manager: &LocalManager,
    mut stream: TlsStream<TcpStream>,
    addr: SocketAddr,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let login = Login(leaf.map_or(Sha256([0; 32]), |leaf| pki::users::digest(leaf)));
    let (peer, is_valid) = peer(manager, login, addr);
    // An unauthenticated connection stays open long enough to receive the error.
    let _permit = (!is_valid).then_some(permit);

    let watched = peer.clone();
    let is_admin = is_admin(manager, login);
    let invalidated = async {
        if !is_valid {
            return sleep(AUTHENTICATION_TIMEOUT).await;
        }
        tokio::select! {
            () = manager.revoked(login, EXPIRY_PERIOD) => {}
            () = wait_until_unconfirmed(manager, &watched), if is_admin => {}
        }
    };

    // An upgraded connection outlives its HTTP server. This pipe allows closing it anyway.
    let (mut near, far) = tokio::io::duplex(BUFFER_BYTES);
    let served = serve_http(far, peer, port.shared.clone(), port.access);
    let copying = async {
        let copied = tokio::io::copy_bidirectional(&mut stream, &mut near).await;
        drop(near);
        copied
    };
    tokio::select! {
        ((), copying) = async { tokio::join!(served, copying) } => copying.map(drop),
        () = invalidated => Ok(()),
    }
}

fn is_admin(manager: &LocalManager, login: Login) -> bool {
    let user = manager.authenticate(login);
    user.is_some_and(|user| user.role == Role::Admin)
}

/// Periodically asks the leader to confirm a user, and returns when that fails. An admin's
/// connection is then closed: it may reach an engine, and a partitioned manager would not learn
/// that the admin was removed.
async fn wait_until_unconfirmed(manager: &LocalManager, peer: &PeerInfo) {
    loop {
        sleep(EXPIRY_PERIOD).await;
        if authorization::confirm(manager, peer).await.is_err() {
            return;
        }
    }
}
