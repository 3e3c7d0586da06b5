//! An accepted connection and the identity of its peer.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use pki::Identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::time::{Sleep, sleep};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::transport::server::Connected;

use crate::capacity::{Capacity, Permit};
use crate::credentials::Credentials;
use crate::network::Stream;
use crate::revocation::{self, Members};

/// A peer must send data within this time after the handshake. Keep-alive pings start only then.
const FIRST_DATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The lifetime of an anonymous connection after its first data. Joining takes two short calls.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(30);

/// The peer of a connection. It is stored in the extensions of every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerInfo {
    /// Presented no certificate.
    Anonymous {
        /// The remote address.
        addr: SocketAddr,
    },
    /// Presented a node certificate, which was verified during the handshake.
    Node {
        /// The identity in the certificate.
        identity: Arc<Identity>,
        /// The remote address.
        addr: SocketAddr,
    },
    /// Presented a token or a certificate on the port for users.
    User {
        /// The credential's digest, which the authorization layer validates.
        login: types::access::Login,
        /// The user's name when the call arrived, for the audit log.
        name: Option<Arc<str>>,
        /// The remote address.
        addr: SocketAddr,
    },
    /// Connected through the local socket.
    Local {
        /// The peer's user ID, as reported by the kernel.
        uid: Option<u32>,
    },
}

/// A connection that is ready for HTTP/2.
#[derive(Debug)]
pub struct Connection {
    io: Io,
    peer: PeerInfo,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// When to close the connection, if it has a time limit.
    deadline: Option<Pin<Box<Sleep>>>,
    has_sent_data: bool,
    _permit: Option<Permit>,
    _revocation: Option<AbortOnDropHandle<()>>,
}

/// Closes all connections that a listener has accepted.
///
/// A graceful shutdown waits for open connections, so endless streams would block it. The server
/// uses this after its grace period.
#[derive(Clone, Debug, Default)]
pub struct Closer {
    token: CancellationToken,
    /// The accept task, which owns the listener.
    pub(crate) accepting: TaskTracker,
}

#[derive(Debug)]
enum Io {
    Tls(Box<TlsStream<Stream>>),
    Local(UnixStream),
}

impl PeerInfo {
    /// Returns the remote address, or `None` on the local socket. IPv4-mapped addresses from a
    /// listener on `[::]` are converted to IPv4.
    #[must_use]
    pub fn addr(&self) -> Option<SocketAddr> {
        let mut addr = match self {
            Self::Anonymous { addr } | Self::Node { addr, .. } | Self::User { addr, .. } => *addr,
            Self::Local { .. } => return None,
        };
        addr.set_ip(addr.ip().to_canonical());
        Some(addr)
    }
}

impl Closer {
    /// Closes every connection now; new ones are closed as soon as they are used.
    pub fn close(&self) {
        self.token.cancel();
    }

    /// Waits until the listener has released its address. The server must already be stopping.
    pub async fn freed(&self) {
        self.accepting.wait().await;
    }

    /// Returns a token for one connection. Each connection has its own token, so that they do not
    /// contend for a lock.
    fn token(&self) -> CancellationToken {
        self.token.child_token()
    }
}

impl Connection {
    /// Wraps a TLS stream. Fails if the certificate is not a node's, or the listener is at
    /// capacity.
    pub(crate) fn tls(
        stream: TlsStream<Stream>,
        addr: SocketAddr,
        closer: &Closer,
        capacity: &Capacity,
        trust: (Arc<Credentials>, Members),
    ) -> io::Result<Self> {
        let (_, session) = stream.get_ref();
        let peer = match session.peer_certificates().and_then(<[_]>::first) {
            None => PeerInfo::Anonymous { addr },
            Some(leaf) => {
                let identity = Identity::from_der(leaf).map_err(io::Error::other)?;
                PeerInfo::Node { identity: Arc::new(identity), addr }
            }
        };
        let node = match &peer {
            PeerInfo::Node { identity, .. } => Some((identity.node_id, identity.role)),
            _ => None,
        };

        let role = node.map(|(_, role)| role);
        let close = closer.token();
        let permit = capacity
            .admit(role, addr.ip(), &close)
            .ok_or_else(|| io::Error::other("no room for another connection"))?;

        let revocation = node.zip(session.peer_certificates()).map(|((id, _), chain)| {
            let watch = revocation::watch(trust, (id, chain.to_vec()), close.clone());
            AbortOnDropHandle::new(tokio::spawn(watch))
        });

        Ok(Self {
            _revocation: revocation,
            io: Io::Tls(Box::new(stream)),
            peer,
            closed: Box::pin(close.cancelled_owned()),
            deadline: Some(Box::pin(sleep(FIRST_DATA_TIMEOUT))),
            has_sent_data: false,
            _permit: Some(permit),
        })
    }

    pub(crate) fn local(stream: UnixStream, closer: &Closer) -> Self {
        let uid = stream.peer_cred().ok().map(|peer| peer.uid());
        Self {
            io: Io::Local(stream),
            peer: PeerInfo::Local { uid },
            closed: Box::pin(closer.token().cancelled_owned()),
            deadline: None,
            has_sent_data: false,
            _permit: None,
            _revocation: None,
        }
    }

    /// Returns the peer.
    #[must_use]
    pub fn peer(&self) -> &PeerInfo {
        &self.peer
    }
}

impl Connected for Connection {
    type ConnectInfo = PeerInfo;

    fn connect_info(&self) -> PeerInfo {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Checking only on reads is enough: HTTP/2 is always reading, and a read error ends the
        // connection.
        if this.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        let filled = buf.filled().len();
        let read = match &mut this.io {
            Io::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Io::Local(stream) => Pin::new(stream).poll_read(cx, buf),
        };

        // After its first data, only an anonymous connection has a deadline.
        if buf.filled().len() > filled && !this.has_sent_data {
            this.has_sent_data = true;
            let is_anonymous = matches!(this.peer, PeerInfo::Anonymous { .. });
            this.deadline = is_anonymous.then(|| Box::pin(sleep(ANONYMOUS_LIFETIME)));
        }

        if let Some(deadline) = &mut this.deadline
            && deadline.as_mut().poll(cx).is_ready()
        {
            buf.set_filled(filled);
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().io {
            Io::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Io::Local(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().io {
            Io::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
            Io::Local(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }

    /// Enables vectored writes on local sockets. Without them, the HTTP server copies each body
    /// into a buffer that it never frees.
    fn is_write_vectored(&self) -> bool {
        matches!(self.io, Io::Local(_))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Io::Local(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Io::Local(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn anonymous_connection_has_a_first_data_timeout_and_a_lifetime() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        for (words, life) in [("", FIRST_DATA_TIMEOUT), ("PRI", ANONYMOUS_LIFETIME)] {
            let (ours, mut theirs) = UnixStream::pair().expect("sockets");
            theirs.write_all(words.as_bytes()).await.expect("written");
            if !words.is_empty() {
                ours.readable().await.expect("arrived");
            }
            let mut connection = Connection {
                peer: PeerInfo::Anonymous { addr: ([10, 0, 0, 5], 99).into() },
                deadline: Some(Box::pin(sleep(FIRST_DATA_TIMEOUT))),
                ..Connection::local(ours, &Closer::default())
            };
            let start = tokio::time::Instant::now();
            let read = tokio::time::timeout(2 * life, connection.read_u64()).await;
            assert!(read.expect("closed").is_err() && start.elapsed() >= life);
        }
    }

    #[test]
    fn converts_ipv4_mapped_addresses() {
        let shown = |from: &str| {
            let addr = from.parse().expect("an address");
            let addr = PeerInfo::Anonymous { addr }.addr();
            addr.expect("not the local socket").to_string()
        };
        assert_eq!(shown("[::ffff:10.0.0.5]:99"), "10.0.0.5:99");
        assert_eq!(shown("10.0.0.5:99"), "10.0.0.5:99");
        assert_eq!(shown("[fe80::1%2]:99"), "[fe80::1%2]:99");
    }
}
