//! An accepted connection and who is at its other end.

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

/// A peer has this long after its handshake to say something. Keep-alive probes begin only then.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A peer without a certificate has this long from then on: joining takes two short calls.
const ANONYMOUS_LIFE: Duration = Duration::from_secs(30);

/// Who is at the other end; found in the extensions of every request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerInfo {
    /// Showed no certificate.
    Anonymous {
        /// Where it calls from.
        addr: SocketAddr,
    },
    /// Showed a certificate that was verified when the connection was made.
    Node {
        /// What the certificate says.
        identity: Arc<Identity>,
        /// Where it calls from.
        addr: SocketAddr,
    },
    /// Presented a token or a certificate on the port for users.
    User {
        /// Its digest. The gate decides whether it is valid.
        login: types::access::Login,
        /// Whose it was when the call arrived, for the audit log.
        name: Option<Arc<str>>,
        /// Where it calls from.
        addr: SocketAddr,
    },
    /// Came in through the local socket.
    Local {
        /// The user of the process there, by the kernel's word.
        uid: Option<u32>,
    },
}

/// A connection that is ready for HTTP/2.
#[derive(Debug)]
pub struct Connection {
    io: Io,
    peer: PeerInfo,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// When it is closed, if that is settled.
    deadline: Option<Pin<Box<Sleep>>>,
    has_spoken: bool,
    _permit: Option<Permit>,
    _revocation: Option<AbortOnDropHandle<()>>,
}

/// Closes all connections of a listener, also those it has handed out.
///
/// A server that shuts down waits for its connections; streams that nobody ends would hold it up
/// for ever. After its grace period it closes them with this.
#[derive(Clone, Debug, Default)]
pub struct Closer {
    token: CancellationToken,
    /// The task that accepts; it owns the listener.
    pub(crate) accepting: TaskTracker,
}

#[derive(Debug)]
enum Io {
    Tls(Box<TlsStream<Stream>>),
    Local(UnixStream),
}

// === impl PeerInfo ===

impl PeerInfo {
    /// Where it calls from; `None` on the local socket. A listener on `[::]` sees IPv4 addresses
    /// inside of IPv6 ones: here they are what they are everywhere else.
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

// === impl Closer ===

impl Closer {
    /// Closes every connection now; new ones are closed as soon as they are used.
    pub fn close(&self) {
        self.token.cancel();
    }

    /// Waits until the listener has let go of its address, so that the next one can have it. The
    /// server must have been told to stop.
    pub async fn freed(&self) {
        self.accepting.wait().await;
    }

    /// Each connection waits on a token of its own, so that they do not share a lock.
    fn token(&self) -> CancellationToken {
        self.token.child_token()
    }
}

// === impl Connection ===

impl Connection {
    /// A finished handshake; fails if the peer's certificate is no node's, or there is no room.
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
                PeerInfo::Node {
                    identity: Arc::new(identity),
                    addr,
                }
            }
        };
        let node = match &peer {
            PeerInfo::Node { identity, .. } => Some((identity.node_id, identity.role)),
            _ => None,
        };
        let role = node.map(|(_, role)| role);
        let close = closer.token();
        let permit = capacity.admit(role, addr.ip(), &close);
        let permit = permit.ok_or_else(|| io::Error::other("no room for another connection"))?;
        let revocation = node
            .zip(session.peer_certificates())
            .map(|((id, _), chain)| {
                let watch = revocation::watch(trust, (id, chain.to_vec()), close.clone());
                AbortOnDropHandle::new(tokio::spawn(watch))
            });
        Ok(Self {
            _revocation: revocation,
            io: Io::Tls(Box::new(stream)),
            peer,
            closed: Box::pin(close.cancelled_owned()),
            deadline: Some(Box::pin(sleep(SILENCE_MAX))),
            has_spoken: false,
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
            has_spoken: false,
            _permit: None,
            _revocation: None,
        }
    }

    /// Who is at the other end.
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
        // HTTP/2 is always reading: an error here ends the connection whatever else it does.
        if this.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let filled = buf.filled().len();
        let read = match &mut this.io {
            Io::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Io::Local(stream) => Pin::new(stream).poll_read(cx, buf),
        };
        if buf.filled().len() > filled && !std::mem::replace(&mut this.has_spoken, true) {
            let is_anonymous = matches!(this.peer, PeerInfo::Anonymous { .. });
            this.deadline = is_anonymous.then(|| Box::pin(sleep(ANONYMOUS_LIFE)));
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

    /// Else an HTTP server copies each body into a buffer of the connection, and keeps that.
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
    async fn a_peer_without_a_certificate_is_closed_soon_if_silent_and_later_if_not() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        for (words, life) in [("", SILENCE_MAX), ("PRI", ANONYMOUS_LIFE)] {
            let (ours, mut theirs) = UnixStream::pair().expect("sockets");
            theirs.write_all(words.as_bytes()).await.expect("written");
            if !words.is_empty() {
                ours.readable().await.expect("arrived");
            }
            let mut connection = Connection {
                peer: PeerInfo::Anonymous {
                    addr: ([10, 0, 0, 5], 99).into(),
                },
                deadline: Some(Box::pin(sleep(SILENCE_MAX))),
                ..Connection::local(ours, &Closer::default())
            };
            let start = tokio::time::Instant::now();
            let read = tokio::time::timeout(2 * life, connection.read_u64()).await;
            assert!(read.expect("closed").is_err() && start.elapsed() >= life);
        }
    }

    #[test]
    fn an_ipv4_node_has_its_own_address_also_where_ipv6_is_listened_on() {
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
