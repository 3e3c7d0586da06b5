//! The TLS listener of a manager.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::capacity::{Capacity, Throttle};
use crate::clock;
use crate::connection::{Closer, Connection};
use crate::credentials::Credentials;
use crate::dial_error::DialError;
use crate::forward::ClusterView;
use crate::handshakes::Handshakes;
use crate::network::{Port, Stream};
use crate::revocation::Members;

/// The TLS handshake timeout.
const HANDSHAKE_MS_MAX: u64 = 5_000;
/// Connections that are ready but not yet taken by the server. The server takes them at once, so a
/// few are enough.
const READY_MAX: usize = 16;
/// The delay after `accept` fails, for example for lack of file descriptors.
const ACCEPT_RETRY_MS: u64 = 100;

/// A bound TCP port that speaks TLS with the node's current credentials.
#[derive(Debug)]
pub struct Listener {
    tcp: Port,
    credentials: Arc<Credentials>,
    members: Members,
    addr: SocketAddr,
}

/// A stream of accepted connections. Dropping it closes the port; see [`Closer::freed`].
#[derive(Debug)]
pub struct Incoming {
    ready: mpsc::Receiver<Connection>,
    closer: Closer,
    accepting: AbortHandle,
}

/// Why an address cannot be listened on.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process is using the port.
    #[error(
        "cannot listen on {addr}: the port is in use by another process; stop it or choose another \
         address"
    )]
    InUse {
        /// The address.
        addr: String,
    },
    /// This machine does not have the address.
    #[error("cannot listen on {addr}: this machine has no such address")]
    NoSuchAddress {
        /// The address.
        addr: String,
    },
    /// A process serves this local socket.
    #[error(
        "cannot listen on {addr}: another process answers there; stop it or choose another path"
    )]
    Answered {
        /// The path.
        addr: String,
    },
    /// Any other I/O error.
    #[error("cannot listen on {addr}: {source}")]
    System {
        /// The address.
        addr: String,
        /// The I/O error.
        source: io::Error,
    },
}

impl BindError {
    /// Classifies the I/O error from binding `addr`.
    #[must_use]
    pub fn new(addr: String, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::AddrInUse => Self::InUse { addr },
            io::ErrorKind::AddrNotAvailable => Self::NoSuchAddress { addr },
            _ => Self::System { addr, source },
        }
    }
}

impl Listener {
    /// Binds an address; port 0 takes a free one.
    ///
    /// # Errors
    /// If the address is in use or unavailable.
    pub async fn bind(addr: SocketAddr, credentials: Arc<Credentials>) -> Result<Self, BindError> {
        let failed = |source| BindError::new(addr.to_string(), source);
        let tcp = Port::bind(&credentials.network(), addr).await.map_err(failed)?;
        Self::on(tcp, credentials).map_err(failed)
    }

    /// Adopts a port that was bound before the credentials existed, with its pending connections.
    ///
    /// # Errors
    /// If the socket cannot be registered with the runtime.
    pub fn over(
        bound: std::net::TcpListener,
        credentials: Arc<Credentials>,
    ) -> Result<Self, BindError> {
        let shown = bound.local_addr().map_or_else(|e| e.to_string(), |a| a.to_string());
        let tcp = bound.set_nonblocking(true);
        let tcp = tcp.and_then(|()| tokio::net::TcpListener::from_std(bound));
        let listener = tcp.and_then(|tcp| Self::on(Port::System(tcp), credentials));
        listener.map_err(|source| BindError::new(shown, source))
    }

    fn on(tcp: Port, credentials: Arc<Credentials>) -> io::Result<Self> {
        let addr = tcp.local_addr()?;
        Ok(Self { tcp, credentials, members: Members::default(), addr })
    }

    /// Makes the listener close the connections of nodes that are removed from the cluster.
    #[must_use]
    pub fn of_cluster(self, view: impl ClusterView) -> Self {
        let members = Members(Some(Arc::new(view)));
        Self { members, ..self }
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Starts accepting.
    #[must_use]
    pub fn incoming(self) -> Incoming {
        Incoming::start(|ready, closer| self.accept(ready, closer))
    }

    /// Accepts connections until the task is aborted, which also aborts the pending handshakes.
    async fn accept(self, ready: mpsc::Sender<Connection>, closer: Closer) {
        let capacity = Capacity::of_process();
        let mut handshakes = Handshakes::new(capacity.handshakes());
        let mut warnings = Throttle::default();
        let root_warnings = Arc::new(Mutex::new(Throttle::default()));

        loop {
            let (stream, addr) = match self.tcp.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    if warnings.allows() {
                        warn!(%error, addr = %self.addr, "cannot accept a connection");
                    }
                    tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
                    continue;
                }
            };
            handshakes.wait_for_capacity().await;

            let trust = (self.credentials.clone(), self.members.clone());
            let ready = ready.clone();
            let closer = closer.clone();
            let capacity = capacity.clone();
            let root_warnings = root_warnings.clone();
            handshakes.begin(addr.ip(), async move {
                match handshake(trust, stream, addr, &closer, &capacity).await {
                    // The server is gone only when it shuts down.
                    Ok(connection) => drop(ready.send(connection).await),
                    Err(error)
                        if DialError::tls("", &error, clock::now()).is_other_root()
                            && root_warnings.lock().is_ok_and(|mut seen| seen.allows()) =>
                    {
                        warn!(peer = %addr, "rejected a node that uses a different root CA");
                    }
                    Err(error) => debug!(%error, peer = %addr, "TLS handshake failed"),
                }
            });
        }
    }
}

async fn handshake(
    trust: (Arc<Credentials>, Members),
    stream: Stream,
    addr: SocketAddr,
    closer: &Closer,
    capacity: &Capacity,
) -> io::Result<Connection> {
    let acceptor = TlsAcceptor::from(trust.0.current().server.clone());
    stream.set_nodelay()?;
    let limit = Duration::from_millis(HANDSHAKE_MS_MAX);
    let stream = timeout(limit, acceptor.accept(stream)).await.map_err(|_| {
        io::Error::new(io::ErrorKind::TimedOut, "the peer did not finish in time")
    })??;
    Connection::tls(stream, addr, closer, capacity, trust)
}

impl Incoming {
    /// Spawns an accept loop, which runs until the returned stream is dropped.
    pub(crate) fn start<F>(accept: impl FnOnce(mpsc::Sender<Connection>, Closer) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, ready) = mpsc::channel(READY_MAX);
        let closer = Closer::default();
        let accepting = closer.accepting.spawn(accept(sender, closer.clone()));
        closer.accepting.close();
        Self { ready, closer, accepting: accepting.abort_handle() }
    }

    /// A handle that closes all connections of this listener.
    #[must_use]
    pub fn closer(&self) -> Closer {
        self.closer.clone()
    }
}

impl tokio_stream::Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().ready.poll_recv(cx).map(|ready| ready.map(Ok))
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}
