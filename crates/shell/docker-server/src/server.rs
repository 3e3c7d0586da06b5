//! Accepting connections, and what they share.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use executor_docker::EngineAddress;
use futures_util::StreamExt;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use manager::control_api::access::Masks;
use node::{Handle, Unlocker};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use transport::{BindError, Closer, Incoming, PeerInfo};

use crate::barrier::Barrier;
use crate::body::Response;
use crate::engine::Engine;
use crate::objects::NodeList;
use crate::remote::CutExecs;
use crate::rewrite::Rewriter;
use crate::socket::Access;
use crate::tls::Configs;
use crate::{Order, Socket, SocketError, connection, handler, users};

/// How long a connection may be without a request. Longer than Go's clients keep one (90 s), so
/// that none is closed under a request.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// How long a response may take once a client on TCP has ended its input. Unlike on a Unix socket,
/// nothing tells whether that client still reads.
const HALF_CLOSED_TCP_MAX: Duration = Duration::from_secs(5);

const PIPE_BYTES: usize = 64 << 10;

/// Connections of a read-only socket; more are closed. Its clients are not trusted with the
/// descriptors and the memory of a manager.
const READERS_MAX: usize = 128;

/// Whether the daemon is in a cluster.
#[derive(Clone)]
pub enum Phase {
    /// It is in none.
    Inactive,
    /// Its node is starting or stopping.
    Pending,
    /// Its node waits for the unlock key.
    Locked(Unlocker),
    /// Its node runs.
    Active(Handle),
    /// Its node cannot go on, for this reason.
    Failed(String),
}

pub(crate) struct Shared {
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) engine: Option<Engine>,
    pub(crate) barrier: Barrier,
    pub(crate) masks: Masks,
    pub(crate) nodes: NodeList,
    pub(crate) cut: CutExecs,
    /// Held while a container is placed that may be the first of a volume.
    pub(crate) new_volumes: Mutex<()>,
    pub(crate) orders: OnceLock<mpsc::Sender<Order>>,
    /// Held while an order is carried out.
    pub(crate) turn: Semaphore,
}

/// The Engine API of one daemon. Dropping it closes its sockets and connections.
pub struct Server {
    shared: Arc<Shared>,
    listeners: JoinSet<()>,
    closers: Vec<Closer>,
}

impl Server {
    /// A server without sockets, in front of the engine that runs the node's tasks, if one does.
    pub fn new(engine: Option<EngineAddress>) -> Self {
        let phase = watch::Sender::new(Phase::Pending);
        let shared = Shared {
            engine: engine.map(|address| Engine::new(address, phase.subscribe())),
            phase,
            barrier: Barrier::start(),
            masks: Masks::default(),
            nodes: NodeList::default(),
            cut: CutExecs::default(),
            new_volumes: Mutex::default(),
            orders: OnceLock::new(),
            turn: Semaphore::new(1),
        };
        Self {
            shared: Arc::new(shared),
            listeners: JoinSet::new(),
            closers: Vec::new(),
        }
    }

    /// Serves one more socket.
    ///
    /// # Errors
    /// If it cannot be made.
    pub async fn listen(&mut self, socket: &Socket) -> Result<(), SocketError> {
        if let Some(addr) = socket.tcp {
            let listener = TcpListener::bind(addr).await;
            let listener = listener.map_err(|error| BindError::new(addr.to_string(), error))?;
            let port = users::Port {
                shared: self.shared.clone(),
                access: socket.access(),
                configs: Configs::new(socket.names.clone()),
            };
            self.listeners.spawn(users::accept(listener, port));
            tracing::info!(%addr, "serving users");
            return Ok(());
        }
        let incoming = socket.bind().await?;
        self.closers.push(incoming.closer());
        let path = socket.path.as_deref().unwrap_or("stdin".as_ref()).display();
        let (read_only, cluster) = (socket.read_only, socket.cluster);
        self.listeners
            .spawn(accept(incoming, self.shared.clone(), socket.access()));
        tracing::info!(%path, read_only, cluster, "serving the Engine API");
        Ok(())
    }

    /// The commands to enter and leave clusters. Until this is called they are refused.
    pub fn orders(&self) -> mpsc::Receiver<Order> {
        let (orders, queue) = mpsc::channel(1);
        self.shared.orders.get_or_init(|| orders);
        queue
    }

    /// Tells what has become of the daemon's node.
    pub fn set_phase(&self, phase: Phase) {
        self.shared.phase.send_replace(phase);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.closers.iter().for_each(Closer::close);
    }
}

async fn accept(mut incoming: Incoming, shared: Arc<Shared>, access: Access) {
    let mut open = JoinSet::new();
    while let Some(Ok(connection)) = incoming.next().await {
        while open.try_join_next().is_some() {}
        if access != Access::ReadOnly || open.len() < READERS_MAX {
            let peer = connection.peer().clone();
            open.spawn(serve_http(connection, peer, shared.clone(), access));
        }
    }
}

pub(crate) async fn serve_http(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: PeerInfo,
    shared: Arc<Shared>,
    access: Access,
) {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let (queries, taken) = std::sync::mpsc::channel();
    let (input_ended, is_tcp) = (
        CancellationToken::new(),
        matches!(peer, PeerInfo::User { .. }),
    );
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        if let Ok(Some(query)) = taken.try_recv() {
            request.extensions_mut().insert(query);
        }
        Box::pin(respond(shared.clone(), access, peer.clone(), request))
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_MAX)
        .half_close(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(far), service)
        .with_upgrades();
    let abandoned = async {
        input_ended.cancelled().await;
        tokio::time::sleep(HALF_CLOSED_TCP_MAX).await;
    };
    let served = async {
        tokio::select! {
            ended = served => if let Err(error) = ended {
                tracing::debug!(%error, "a request to the Engine API failed");
            },
            () = abandoned, if is_tcp => {}
        }
        // The last response, or an upgraded connection, is still being copied.
        std::future::pending().await
    };
    let carried = connection::carry(connection, near, Rewriter::new(queries), &input_ended);
    let ended = tokio::select! {
        ended = Box::pin(carried) => ended,
        ended = Box::pin(served) => ended,
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a client of the Engine API went away");
    }
}

async fn respond(
    shared: Arc<Shared>,
    access: Access,
    peer: PeerInfo,
    request: http::Request<hyper::body::Incoming>,
) -> Result<Response, Infallible> {
    let wants_upgrade = request.headers().contains_key(UPGRADE);
    let mut response = Box::pin(handler::answer(shared, access, peer, request)).await;
    // Nothing after such a request is rewritten, so the next one needs a new connection.
    if wants_upgrade && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    Ok(response)
}
