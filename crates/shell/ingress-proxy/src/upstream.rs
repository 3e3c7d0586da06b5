//! Connections to tasks and to other proxies, and what their failures mean for a request.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ingress_routes::retry::Failure;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::body::{self, Body};
use crate::headers;
use crate::limits::{CONNECT_TIMEOUT, HEADER_BYTES_MAX, SHARED_WINDOW, STREAM_WINDOW};
use crate::task_stream::TaskStream;

/// The idle time before another proxy is pinged. The ping times out after twice this time.
const PING_PERIOD: Duration = Duration::from_secs(4);

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connection that is ready for a request.
pub(crate) enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

pub(crate) async fn connect(address: SocketAddr) -> Result<TcpStream, Failure> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.ok().and_then(Result::ok).ok_or(Failure::Unsent)?;
    stream.set_nodelay(true).map_err(|_| Failure::Unsent)?;
    Ok(stream)
}

pub(crate) async fn http1(io: impl Io) -> Result<Sender, Failure> {
    let opened = http1::handshake(TokioIo::new(TaskStream::new(io))).await;
    let (sender, connection) = opened.map_err(|_| Failure::Unsent)?;
    tokio::spawn(connection.with_upgrades());
    Ok(Sender::Http1(sender))
}

/// One HTTP/2 connection for all requests to a destination.
#[derive(Default)]
pub(crate) struct SharedConnection(Mutex<Option<http2::SendRequest<Body>>>);

impl SharedConnection {
    /// Returns the connection, and opens it if necessary. Do not enable `pings` for tasks, because
    /// gRPC servers reject frequent pings.
    pub(crate) async fn get<T: Io>(
        &self,
        open: impl Future<Output = Result<T, Failure>>,
        pings: bool,
    ) -> Result<http2::SendRequest<Body>, Failure> {
        let get = async {
            let mut slot = self.0.lock().await;
            if let Some(sender) = slot.as_ref().filter(|sender| !sender.is_closed()) {
                return Ok(sender.clone());
            }
            let io = TokioIo::new(open.await?);
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(SHARED_WINDOW)
                .max_header_list_size(2 * HEADER_BYTES_MAX)
                .keep_alive_interval(pings.then_some(PING_PERIOD))
                .keep_alive_timeout(2 * PING_PERIOD)
                .max_local_error_reset_streams(None)
                .keep_alive_while_idle(true);
            let opened = Box::pin(builder.handshake(io)).await;
            let (sender, connection) = opened.map_err(|_| Failure::Unsent)?;
            tokio::spawn(connection);
            Ok(slot.insert(sender).clone())
        };
        timeout(CONNECT_TIMEOUT, get)
            .await
            .unwrap_or(Err(Failure::Unsent))
    }
}

impl Sender {
    pub(crate) async fn send(
        &mut self,
        mut head: Parts,
        body: Body,
    ) -> Result<Response<Incoming>, Failure> {
        let sent = match self {
            Self::Http1(sender) => {
                sender
                    .try_send_request(Request::from_parts(head, body))
                    .await
            }
            Self::Http2(sender) => {
                headers::to_h2(&mut head);
                sender
                    .try_send_request(Request::from_parts(head, body))
                    .await
            }
        };
        sent.map_err(classify)
    }
}

fn classify(mut error: TrySendError<Request<Body>>) -> Failure {
    if error.take_message().is_some() {
        return Failure::Unsent;
    }
    let error = error.into_error();
    let cause = error
        .source()
        .and_then(|cause| cause.downcast_ref::<h2::Error>());
    // A graceful `GOAWAY` and `REFUSED_STREAM` both mean that the server has not processed the
    // request (RFC 9113, section 8.7).
    let is_unprocessed = cause.is_some_and(|cause| {
        let is_shutdown = cause.is_go_away() && cause.reason() == Some(h2::Reason::NO_ERROR);
        cause.is_remote() && (is_shutdown || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
    });
    match is_unprocessed {
        true => Failure::Unsent,
        false => Failure::Broken,
    }
}

/// Turns a response into the one for the caller, and keeps `guard` until it has ended. A tunnel
/// begins only if the caller asked for one and the response agrees.
pub(crate) fn relay(
    mut response: Response<Incoming>,
    caller: Option<OnUpgrade>,
    guard: impl Send + 'static,
) -> Response<Body> {
    headers::remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return response.map(|incoming| body::with_guard(incoming, guard));
    }
    let Some(caller) = caller else {
        return body::plain(StatusCode::BAD_GATEWAY, "the task switched protocols\n");
    };
    let callee = hyper::upgrade::on(&mut response);
    tokio::spawn(async move {
        let _held = guard;
        if let Ok((caller, callee)) = tokio::try_join!(caller, callee) {
            let (mut caller, mut callee) = (TokioIo::new(caller), TokioIo::new(callee));
            let _either_may_end_it = copy_bidirectional(&mut caller, &mut callee).await;
        }
    });
    headers::set_upgrade(response.headers_mut());
    response.map(|_| body::whole(""))
}
