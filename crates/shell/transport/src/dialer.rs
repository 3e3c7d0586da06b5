//! Channels to managers.

use std::collections::VecDeque;
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use pki::chain::RootBundle;
use pki::{CA_NAME, Identity, MANAGER_OU};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use types::NodeId;

use crate::clock;
use crate::coalescing_io::CoalescingIo;
use crate::credentials::{ALPN_H2, Credentials, ReplaceError, joining_config, trusting_config};
use crate::detours::Detour;
use crate::dial_error::{DialError, explain};
use crate::network::{self, Network, NetworkChoice};
use crate::prefixed_io::{Preface, PrefixedIo};

/// The TCP connect timeout, for all addresses of a name together.
const CONNECT_MS_MAX: u64 = 3_000;
/// The timeout of the TLS handshake and the server's HTTP/2 preface.
const HANDSHAKE_MS_MAX: u64 = 3_000;
/// How long an advertised address may take before a detour to its manager is also tried.
const HEAD_START_MS: u64 = 500;
/// The ping interval, also on idle connections. A half-open connection is detected within this time
/// plus [`KEEP_ALIVE_TIMEOUT_MS`].
const KEEP_ALIVE_MS: u64 = 2_000;
/// The ping timeout, after which the connection is closed.
const KEEP_ALIVE_TIMEOUT_MS: u64 = 3_000;
/// The flow-control window of a connection, which all of its streams share.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// The flow-control window of a stream, and so the most that a stalled reader can tie up.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// The largest frame that a peer may send. Each frame costs a system call, so HTTP/2's default of
/// 16 KiB slows down the transfer of volumes and images. Keep-alive pings queue behind frames, so
/// even on a slow link a frame must take well under [`KEEP_ALIVE_TIMEOUT_MS`].
pub(crate) const FRAME_BYTES_MAX: u32 = 64 * 1024;
/// The most calls with slow readers that may share a connection. Together they cannot fill its
/// window, so they do not block each other.
pub const STALLING_CALLS_MAX: u32 = CONNECTION_WINDOW_BYTES / STREAM_WINDOW_BYTES / 2;

/// Opens channels to managers.
#[derive(Clone, Debug)]
pub struct Dialer {
    trust: Trust,
    network: NetworkChoice,
    takes_detours: bool,
}

#[derive(Clone, Debug)]
enum Trust {
    /// Presents the node's certificate, and requires a manager's.
    Member(Arc<Credentials>),
    /// Presents no certificate, and requires one with the CA's name.
    Joining(Arc<ClientConfig>),
    /// Presents no certificate, and accepts any.
    Unverified(Arc<ClientConfig>),
}

type Stream = PrefixedIo<TlsStream<network::Stream>>;
type Io = TokioIo<CoalescingIo<Stream>>;
type Opening = Pin<Box<dyn Future<Output = Result<Io, DialError>> + Send>>;

impl Dialer {
    /// Creates a dialer that presents the node's current certificate and requires a manager's.
    #[must_use]
    pub fn member(credentials: Arc<Credentials>) -> Self {
        Self {
            network: credentials.network(),
            trust: Trust::Member(credentials),
            takes_detours: true,
        }
    }

    /// Creates a dialer for the first certificate request. It requires a manager under `roots`.
    ///
    /// # Errors
    /// [`ReplaceError::Tls`] if the TLS library refuses its settings.
    pub fn first_certificate(roots: RootBundle) -> Result<Self, ReplaceError> {
        Ok(Self {
            trust: Trust::Joining(Arc::new(joining_config(roots)?)),
            network: None,
            takes_detours: false,
        })
    }

    /// Creates a dialer that trusts any server, for downloading the root certificate. The caller
    /// must verify the root against its join token before it sends anything secret.
    ///
    /// # Errors
    /// [`ReplaceError::Tls`] if the TLS library refuses its settings.
    pub fn root_download() -> Result<Self, ReplaceError> {
        Ok(Self {
            trust: Trust::Unverified(Arc::new(trusting_config()?)),
            network: None,
            takes_detours: false,
        })
    }

    /// Selects a simulated network, for dialers that have no credentials to take it from.
    #[must_use]
    pub fn on(self, network: Option<Arc<dyn Network>>) -> Self {
        let network = network;
        Self { network, ..self }
    }

    /// Makes the dialer connect only to the address that it is given. Otherwise that of a member
    /// also tries the [detour](crate::Detours) to the manager that advertises this address.
    #[must_use]
    pub fn without_detours(self) -> Self {
        Self { takes_detours: false, ..self }
    }

    /// Connects to the manager at `HOST:PORT`. The channel reconnects automatically, with the
    /// latest credentials.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub async fn connect(&self, addr: &str) -> Result<Channel, DialError> {
        self.channel(addr, None).await
    }

    /// Like [`Dialer::connect`], but the manager must be the node `node_id`.
    ///
    /// # Errors
    /// [`DialError`], [`DialError::OtherNode`] if another node has the address.
    pub async fn connect_to(&self, addr: &str, node_id: NodeId) -> Result<Channel, DialError> {
        self.channel(addr, Some(node_id)).await
    }

    /// Returns a channel that connects on first use. [`explain`] extracts the dial error from a
    /// failed call.
    ///
    /// # Errors
    /// [`DialError::BadAddress`].
    pub fn connect_lazily(
        &self,
        addr: &str,
        node_id: Option<NodeId>,
    ) -> Result<Channel, DialError> {
        Ok(endpoint(addr)?.connect_with_connector_lazy(self.connector(addr, node_id)))
    }

    async fn channel(&self, addr: &str, node_id: Option<NodeId>) -> Result<Channel, DialError> {
        let connector = self.connector(addr, node_id);
        endpoint(addr)?.connect_with_connector(connector).await.map_err(|error| {
            let other = || DialError::Other { addr: addr.to_owned(), reason: error.to_string() };
            explain(&error).cloned().unwrap_or_else(other)
        })
    }

    fn connector(
        &self,
        addr: &str,
        node_id: Option<NodeId>,
    ) -> impl tower::Service<http::Uri, Response = Io, Error = DialError, Future = Opening>
    + Send
    + 'static {
        let dialer = self.clone();
        let addr = addr.to_owned();
        tower::service_fn(move |_: http::Uri| {
            let dialer = dialer.clone();
            let addr = addr.clone();
            let opened = async move {
                let stream = dialer.open(&addr, node_id).await?;
                Ok(TokioIo::new(CoalescingIo::new(stream)))
            };
            Box::pin(opened) as Opening
        })
    }

    /// Opens one connection, to `addr` or by a detour. If both fail, the error is that of `addr`.
    async fn open(&self, addr: &str, expected: Option<NodeId>) -> Result<Stream, DialError> {
        let mut direct = Box::pin(self.open_at(addr, expected));
        let Some((manager, detour)) = self.detour_around(addr, expected) else {
            return direct.await;
        };

        // Only the manager that advertises `addr` may answer at the other address.
        let mut around = Box::pin(self.open_at(&detour, Some(manager)));
        let direct_outcome = match timeout(Duration::from_millis(HEAD_START_MS), &mut direct).await
        {
            Ok(opened) => opened,
            Err(_is_slow) => tokio::select! {
                biased;
                opened = &mut direct => opened,
                opened = &mut around => return if opened.is_ok() { opened } else { direct.await },
            },
        };
        match direct_outcome {
            Ok(stream) => Ok(stream),
            Err(error) => around.await.map_err(|_| error),
        }
    }

    fn detour_around(&self, addr: &str, expected: Option<NodeId>) -> Option<(NodeId, String)> {
        let Trust::Member(credentials) = &self.trust else {
            return None;
        };
        let (manager, detour) = credentials.detours().around(addr)?;
        let is_wanted = expected.is_none_or(|expected| expected == manager);
        (self.takes_detours && is_wanted).then_some((manager, detour))
    }

    /// Opens one connection: TCP, TLS, and the server's HTTP/2 preface. A name may have several
    /// addresses, and one that leads to another machine does not end the search.
    async fn open_at(&self, addr: &str, expected: Option<NodeId>) -> Result<Stream, DialError> {
        let limit = Duration::from_millis(HANDSHAKE_MS_MAX);
        let slow = || DialError::Slow { addr: addr.to_owned(), secs: limit.as_secs() };

        let mut deadline = Instant::now() + Duration::from_millis(CONNECT_MS_MAX);
        let mut untried = resolve(&self.network, addr, deadline).await?;
        let mut rejection = None;
        loop {
            let (tcp, peer) = match tcp(&self.network, addr, &mut untried, deadline).await {
                Ok(connected) => connected,
                Err(error) => return Err(rejection.unwrap_or(error)),
            };

            let began_at = Instant::now();
            let secured = timeout(limit, tls(&self.trust, addr, expected, tcp)).await;
            match secured.unwrap_or_else(|_| Err(slow())) {
                Ok((stream, manager)) => {
                    self.remember(manager, addr, peer);
                    return Ok(stream);
                }
                Err(error) => _ = rejection.get_or_insert(error),
            }
            deadline += began_at.elapsed();
        }
    }

    /// Records the address at which another manager has proven its identity.
    fn remember(&self, manager: Option<NodeId>, addr: &str, peer: SocketAddr) {
        if let (Trust::Member(credentials), Some(manager)) = (&self.trust, manager)
            && manager != credentials.identity().node_id
        {
            let way = Detour { addr: addr.to_owned(), ip: Some(peer.ip()) };
            credentials.detours().record(manager, way);
        }
    }
}

impl Trust {
    fn config(&self) -> Arc<ClientConfig> {
        match self {
            Self::Member(credentials) => credentials.current().client.clone(),
            Self::Joining(config) | Self::Unverified(config) => config.clone(),
        }
    }

    /// Returns the name that the server's certificate must have. Without verification, it is only
    /// the SNI.
    fn server_name(&self) -> &'static str {
        match self {
            Self::Member(_) => MANAGER_OU,
            Self::Joining(_) | Self::Unverified(_) => CA_NAME,
        }
    }
}

/// Connects to a local socket.
///
/// # Errors
/// [`DialError::LocalSocket`], with a hint.
pub async fn connect_local(path: &Path) -> Result<Channel, DialError> {
    let owned: PathBuf = path.to_owned();
    let connector = tower::service_fn(move |_: http::Uri| {
        let path = owned.clone();
        async move {
            let opened = UnixStream::connect(&path).await;
            opened.map(TokioIo::new).map_err(|error| local_error(&path, &error))
        }
    });
    let endpoint = with_settings(Endpoint::from_static("http://localhost"));
    endpoint.connect_with_connector(connector).await.map_err(|error| {
        let path = path.display().to_string();
        let other = || DialError::LocalSocket { path, reason: error.to_string() };
        explain(&error).cloned().unwrap_or_else(other)
    })
}

fn local_error(path: &Path, error: &std::io::Error) -> DialError {
    use std::io::ErrorKind as K;
    let reason = match error.kind() {
        K::NotFound => "it does not exist; is swarmd running, with this socket path?".to_owned(),
        K::ConnectionRefused => "nobody answers; is swarmd running?".to_owned(),
        K::PermissionDenied => {
            "permission denied; run as the user that runs swarmd, or as root".to_owned()
        }
        _ => error.to_string(),
    };
    DialError::LocalSocket { path: path.display().to_string(), reason }
}

fn endpoint(addr: &str) -> Result<Endpoint, DialError> {
    let bad = || DialError::BadAddress { addr: addr.to_owned() };
    let uri: http::Uri = format!("http://{addr}").parse().map_err(|_| bad())?;
    let authority_only = uri.path() == "/" && uri.query().is_none() && !addr.contains(['/', '@']);
    if uri.port_u16().is_none_or(|port| port == 0) || !authority_only {
        return Err(bad());
    }
    // The connector handles TLS. The origin only sets the scheme and authority of requests.
    let origin = http::Uri::from_static("https://swarm-manager");
    Ok(with_settings(Endpoint::from(uri)).origin(origin))
}

fn with_settings(endpoint: Endpoint) -> Endpoint {
    endpoint
        .http2_keep_alive_interval(Duration::from_millis(KEEP_ALIVE_MS))
        .keep_alive_timeout(Duration::from_millis(KEEP_ALIVE_TIMEOUT_MS))
        .keep_alive_while_idle(true)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
}

fn unanswered(addr: &str) -> DialError {
    let reason = format!("no answer within {} s", CONNECT_MS_MAX / 1_000);
    DialError::Unreachable { addr: addr.to_owned(), reason }
}

async fn resolve(
    network: &NetworkChoice,
    addr: &str,
    deadline: Instant,
) -> Result<VecDeque<SocketAddr>, DialError> {
    let found = timeout_at(deadline, network::lookup(network, addr)).await;
    let found = found.map_err(|_| unanswered(addr))?;
    found.map(VecDeque::from).map_err(|_| DialError::UnknownHost { addr: addr.to_owned() })
}

/// Takes addresses from `untried` until one accepts a connection. Each gets an equal share of the
/// remaining time, so that a dead one does not block the others.
async fn tcp(
    network: &NetworkChoice,
    addr: &str,
    untried: &mut VecDeque<SocketAddr>,
    deadline: Instant,
) -> Result<(network::Stream, SocketAddr), DialError> {
    let mut error = DialError::UnknownHost { addr: addr.to_owned() };
    while let Some(candidate) = untried.pop_front() {
        let shares = untried.len() as u32 + 1;
        let share = deadline.saturating_duration_since(Instant::now()) / shares;
        match timeout(share, network::Stream::connect(network, candidate)).await {
            Ok(Ok(stream)) => {
                // A failure only adds latency.
                drop(stream.set_nodelay());
                return Ok((stream, candidate));
            }
            Ok(Err(found)) => error = DialError::tcp(addr, &found),
            Err(_) => error = unanswered(addr),
        }
    }
    Err(error)
}

/// Secures a connection, and returns it with the node that the server's certificate names.
async fn tls(
    trust: &Trust,
    addr: &str,
    expected: Option<NodeId>,
    tcp: network::Stream,
) -> Result<(Stream, Option<NodeId>), DialError> {
    let failed = |error: std::io::Error| DialError::tls(addr, &error, clock::now());
    let not_manager =
        |reason: &str| DialError::NotAManager { addr: addr.to_owned(), reason: reason.to_owned() };

    let name = ServerName::try_from(trust.server_name())
        .map_err(|error| not_manager(&error.to_string()))?;
    let stream = TlsConnector::from(trust.config()).connect(name, tcp).await.map_err(failed)?;
    let (_, session) = stream.get_ref();
    if session.alpn_protocol() != Some(ALPN_H2) {
        return Err(not_manager("it speaks TLS, but not HTTP/2"));
    }

    let leaf = session.peer_certificates().and_then(<[_]>::first);
    let node = leaf.and_then(|leaf| Identity::from_der(leaf).ok()).map(|named| named.node_id);
    if let Some(expected) = expected {
        let found = node.ok_or_else(|| not_manager("its certificate is not a node certificate"))?;
        if found != expected {
            return Err(DialError::OtherNode { addr: addr.to_owned(), expected, found });
        }
    }

    let mut stream = PrefixedIo::new(stream);
    match stream.read_preface().await.map_err(failed)? {
        Preface::Http2 => Ok((stream, node)),
        Preface::Closed => Err(not_manager("it closed the connection after the handshake")),
        Preface::Other => Err(not_manager("it speaks TLS, but not HTTP/2")),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::network::{IoFuture, SimulatedListener, SimulatedStream};

    /// Resolves a name to two addresses. The first never responds.
    #[derive(Debug)]
    struct FirstAddressDown;

    impl Network for FirstAddressDown {
        fn lookup(&self, _addr: &str) -> io::Result<Vec<SocketAddr>> {
            Ok([1, 2].map(|host| ([10, 0, 0, host], 2377).into()).to_vec())
        }

        fn connect(&self, addr: SocketAddr) -> IoFuture<'_, Box<dyn SimulatedStream>> {
            if addr.to_string() == "10.0.0.1:2377" {
                return Box::pin(std::future::pending());
            }
            Box::pin(async { Ok(Box::new(tokio::io::duplex(1).0) as Box<dyn SimulatedStream>) })
        }

        fn listen(&self, _addr: SocketAddr) -> IoFuture<'_, Box<dyn SimulatedListener>> {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn tries_the_next_address_after_a_dead_one() {
        let network: NetworkChoice = Some(Arc::new(FirstAddressDown));
        let start = Instant::now();
        let deadline = start + Duration::from_millis(CONNECT_MS_MAX);
        let mut untried = resolve(&network, "managers:2377", deadline).await.unwrap();
        tcp(&network, "managers:2377", &mut untried, deadline).await.expect("connected");
        assert!(start.elapsed() < Duration::from_millis(CONNECT_MS_MAX));
    }

    #[test]
    fn only_host_and_port_is_an_address() {
        for good in ["10.0.0.1:2377", "[::1]:2377", "manager.example:2377"] {
            assert!(endpoint(good).is_ok(), "{good}");
        }
        for bad in ["", "host", "host:", "host:0", "host:99999", "a b:1", "h:1/x", "u@h:1", "::1"] {
            let error = endpoint(bad).expect_err(bad);
            assert_eq!(error, DialError::BadAddress { addr: bad.to_owned() });
        }
    }
}
