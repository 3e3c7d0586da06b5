//! Accepts connections, and serves HTTP/1.1 and HTTP/2 on them.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ingress_routes::proxy_protocol::{self, Header};
use rustls::server::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use crate::activity::{Activity, MonitoredStream, TimeoutKind};
use crate::body::{self, MonitoredBody};
use crate::connection_groups::ConnectionGroup;
use crate::control::Port;
use crate::entry::{self, Client};
use crate::headers::PeerAddress;
use crate::limits::{
    CONNECTIONS_MAX, HEADER_BYTES_MAX, HEADER_TIMEOUT, KEEPALIVE_TIME, SHARED_STREAMS_MAX,
    SHARED_WINDOW, STREAM_WINDOW, STREAMS_MAX,
};
use crate::state::Proxy;
use crate::upstream::Io;
use crate::ways::HOP_SERVER_NAME;
use crate::workers::Workers;
use crate::{headers, hop_server, tls};

/// The delay after `accept` fails, most likely because no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a closing HTTP/1.1 connection waits for one more request, whose response can tell the
/// client. Closing it at once could break a request that a busy client is just sending.
const LAST_REQUEST_WAIT: Duration = Duration::from_secs(2);

/// The window of a client's HTTP/2 stream. It allows 10 MB/s at a round trip of 100 ms.
const UPLOAD_WINDOW: u32 = 1 << 20;

/// The window of a client's HTTP/2 connection. One stalled upload does not use it up.
const CLIENT_WINDOW: u32 = 2 * UPLOAD_WINDOW;

/// The remote end of a connection.
enum Caller {
    Client(Client),
    /// Another proxy, with its fingerprint.
    Proxy(String),
}

/// What the requests of one connection have in common.
struct Connection {
    proxy: Arc<Proxy>,
    caller: Caller,
    activity: Arc<Activity>,
    group: Arc<ConnectionGroup>,
}

/// Answers the requests of one connection. Each holds only this reference, whose counter no other
/// thread touches.
struct Handler(Arc<Connection>);

/// Serves a port until the proxy retires. Pending connections then stay in the socket's backlog.
pub(crate) async fn listen(
    proxy: Arc<Proxy>,
    workers: &Workers,
    port: Port,
    listener: TcpListener,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let _listening = proxy.connections.token();

    let accept = async {
        while let Ok(permit) = permits.clone().acquire_owned().await {
            let Ok((stream, from)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };

            // The worker registers the socket with its own runtime.
            let stream = stream.into_std();
            let counted = (permit, proxy.connections.token());
            let proxy = proxy.clone();
            workers.spawn(async move {
                let watched = MonitoredStream {
                    stream: TcpStream::from_std(stream?)?,
                    activity: Activity::new(),
                    _counted: counted,
                    linger: None,
                };
                serve_connection(proxy, port, watched, from.ip().to_canonical()).await
            });
        }
    };
    proxy.retired.run_until_cancelled(accept).await;
}

/// Returns the client IP address. If the PROXY protocol is enabled, a trusted load balancer must
/// send its header, and no other peer may.
async fn read_client_address(
    proxy: &Proxy,
    io: &mut MonitoredStream,
    peer: IpAddr,
) -> io::Result<IpAddr> {
    let expects_header =
        |entry: &ingress_routes::Entry| entry.has_proxy_protocol && entry.trusts(peer);
    if !proxy.view().is_some_and(|view| view.entry().is_some_and(expects_header)) {
        return Ok(peer);
    }

    let mut bytes = Vec::new();
    loop {
        match proxy_protocol::read(&bytes) {
            Header::Needs(more) => {
                let known = bytes.len();
                bytes.resize(known + more, 0);
                io.stream.read_exact(&mut bytes[known..]).await?;
            }
            Header::Client(client) => return Ok(client.unwrap_or(peer).to_canonical()),
            Header::Invalid => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

async fn serve_connection(
    proxy: Arc<Proxy>,
    port: Port,
    mut io: MonitoredStream,
    peer: IpAddr,
) -> io::Result<()> {
    let local = io.stream.local_addr()?.ip().to_canonical();
    let group = proxy.connection_groups.join(local);
    let address = match port {
        Port::Hop => peer,
        _ => timeout(HEADER_TIMEOUT, read_client_address(&proxy, &mut io, peer)).await??,
    };

    io.stream.set_nodelay(true)?;
    // Enable TCP keepalive, the only way to detect that the client of an idle WebSocket has
    // vanished.
    SockRef::from(&io.stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;

    let has_tls = port != Port::Http;
    let mut connection = Connection {
        proxy,
        caller: Caller::Client(Client { peer: PeerAddress::new(address), has_tls }),
        activity: io.activity.clone(),
        group,
    };
    if !has_tls {
        Box::pin(serve_http1(io, Arc::new(connection))).await;
        return Ok(());
    }

    let secured = Box::pin(handshake(&connection.proxy, port, local, io));
    let Secured { mut io, is_hop } = timeout(HEADER_TIMEOUT, secured).await??;
    let session = io.get_ref().1;
    let is_h2 = session.alpn_protocol() == Some(tls::H2);
    if is_hop {
        let certificate = session
            .peer_certificates()
            .and_then(<[_]>::first)
            .ok_or(io::ErrorKind::PermissionDenied)?;
        connection.caller = Caller::Proxy(tls::fingerprint(certificate));
        // Tells the other proxy that its certificate was accepted.
        io.write_all(&[1]).await?;
        io.flush().await?;
    }

    if is_h2 {
        Box::pin(serve_http2(io, Arc::new(connection))).await
    } else {
        Box::pin(serve_http1(io, Arc::new(connection))).await
    }
    Ok(())
}

/// A connection after its TLS handshake.
struct Secured {
    io: Box<TlsStream<MonitoredStream>>,
    /// Whether another proxy has opened it, and has proven its key.
    is_hop: bool,
}

async fn handshake(
    proxy: &Proxy,
    port: Port,
    local: IpAddr,
    io: MonitoredStream,
) -> io::Result<Secured> {
    let begun = LazyConfigAcceptor::new(Acceptor::default(), io).await?;

    // The view must not outlive this block, because a client can make the handshake last.
    let (config, is_hop) = {
        let view = proxy.view().ok_or(io::ErrorKind::NotFound)?;
        let hello = begun.client_hello();
        let name = hello.server_name();
        if port == Port::Hop || (name == Some(HOP_SERVER_NAME) && view.has_public_way()) {
            (view.hop.clone(), true)
        } else {
            let configs = proxy.certificate(&view, name, local).ok_or(io::ErrorKind::NotFound)?;
            (configs.for_groups(hello.named_groups().unwrap_or_default()), false)
        }
    };

    let io = Box::new(begun.into_stream(config).await?);
    Ok(Secured { io, is_hop })
}

/// How a connection is ended from this side.
#[derive(PartialEq, Eq)]
enum Ending {
    /// Open requests may finish.
    Graceful,
    Abrupt,
}

impl Connection {
    /// Waits until an HTTP/1.1 connection must end.
    async fn http1_ending(self: Arc<Self>) -> Ending {
        let must_close = async {
            self.group.closing.cancelled().await;
            sleep(LAST_REQUEST_WAIT).await;
        };
        tokio::select! {
            _ = self.activity.timed_out(false) => Ending::Abrupt,
            () = must_close => Ending::Graceful,
        }
    }

    /// Waits until an HTTP/2 connection must end.
    async fn http2_ending(self: Arc<Self>) -> Ending {
        tokio::select! {
            timed_out = self.activity.timed_out(true) => match timed_out {
                TimeoutKind::Slow => Ending::Abrupt,
                TimeoutKind::Idle => Ending::Graceful,
            },
            () = self.proxy.retired.cancelled() => Ending::Graceful,
            () = self.group.closing.cancelled() => Ending::Graceful,
        }
    }
}

/// Waits for the end of a connection in a separate task. The connection's own task wakes twice for
/// each request, and would poll a timer and take locks that all threads share each time.
fn watch(
    ending: impl Future<Output = Ending> + Send + 'static,
) -> impl Future<Output = Ending> + Send {
    let task = AbortOnDropHandle::new(tokio::spawn(ending));
    async move { task.await.unwrap_or(Ending::Abrupt) }
}

async fn serve_http1(io: impl Io, connection: Arc<Connection>) {
    let mut builder = http1::Builder::new();
    // `Activity` enforces the header timeout, because hyper's timeout would also close idle
    // connections.
    builder.header_read_timeout(None);
    match connection.caller {
        Caller::Client(_) => builder.max_buf_size(HEADER_BYTES_MAX as usize),
        Caller::Proxy(_) => builder.max_headers(200),
    };

    let handler = Handler(connection.clone());
    let mut serving = pin!(builder.serve_connection(TokioIo::new(io), handler).with_upgrades());
    tokio::select! {
        _ = serving.as_mut() => return,
        ending = watch(connection.clone().http1_ending()) => if ending == Ending::Abrupt { return },
    }

    serving.as_mut().graceful_shutdown();
    tokio::select! {
        _ = serving => {}
        _ = connection.activity.timed_out(false) => {}
    }
}

async fn serve_http2(io: impl Io, connection: Arc<Connection>) {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new());
    match connection.caller {
        Caller::Client(_) => builder
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEADER_BYTES_MAX)
            .initial_stream_window_size(UPLOAD_WINDOW)
            .initial_connection_window_size(CLIENT_WINDOW),
        // Many clients share a connection between proxies. Lift the limits on stream resets, so
        // that clients that cancel their requests cannot make hyper close it.
        Caller::Proxy(_) => builder
            .max_concurrent_streams(SHARED_STREAMS_MAX)
            .max_header_list_size(2 * HEADER_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(SHARED_WINDOW)
            .max_pending_accept_reset_streams(usize::MAX)
            .max_local_error_reset_streams(None),
    };

    let handler = Handler(connection.clone());
    let mut serving = pin!(builder.serve_connection(TokioIo::new(io), handler));
    tokio::select! {
        _ = serving.as_mut() => return,
        ending = watch(connection.clone().http2_ending()) => if ending == Ending::Abrupt { return },
    }

    // The connection is idle, or must close. Open streams may still finish.
    serving.as_mut().graceful_shutdown();
    // The idle timeout may have expired already, so give the shutdown some time first.
    let given_up = async {
        sleep(HEADER_TIMEOUT).await;
        connection.activity.timed_out(true).await
    };
    tokio::select! {
        _ = serving => {}
        _ = given_up => {}
    }
}

impl hyper::service::Service<Request<Incoming>> for Handler {
    type Response = Response<MonitoredBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<MonitoredBody>, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let connection = self.0.clone();
        let busy = connection.activity.begin();

        let is_http1 = request.version() < Version::HTTP_2;
        let is_head = request.method() == Method::HEAD;
        let has_body = !request.body().is_end_stream();

        Box::pin(async move {
            let Connection { proxy, caller, group, .. } = &*connection;
            let mut response = match caller {
                Caller::Client(client) => entry::serve(proxy, client, request).await,
                Caller::Proxy(peer) => hop_server::serve(proxy, peer, request).await,
            };
            if is_head && !is_http1 {
                body::omit_for_head(&mut response);
            }

            // An HTTP/1.1 connection is best closed after a response. Closing it while it is idle
            // could break a request that the client is just sending.
            let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            let is_last = || proxy.retired.is_cancelled() || group.closing.is_cancelled();
            if is_http1 && !is_tunnel && is_last() {
                headers::set(response.headers_mut(), "connection", "close");
            }

            busy.set_uploading(is_http1 && has_body && !is_tunnel);
            let may_stall = matches!(caller, Caller::Proxy(_));
            Ok(response.map(|body| MonitoredBody { body, busy, may_stall }))
        })
    }
}
