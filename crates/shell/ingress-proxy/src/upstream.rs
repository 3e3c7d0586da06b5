//! Connections to tasks and to other proxies, and what their failures mean for a request.

use std::error::Error;
use std::io;
use std::net::SocketAddr;

use http::header::TRANSFER_ENCODING;
use http::request::Parts;
use http::{HeaderValue, Request, Response};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::TokioIo;
use ingress_routes::Cause;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::body::Body;
use crate::headers;
use crate::limits::{CONNECT_TIMEOUT, KEEPALIVE_TIME, RESPONSE_HEADERS_MAX};
use crate::task_stream::TaskStream;

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connection that is ready for a request.
pub(crate) enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    tuned(TcpStream::connect(address)).await
}

/// Waits for a connection until its timeout, and sets its options.
pub(crate) async fn tuned(
    connecting: impl Future<Output = io::Result<TcpStream>>,
) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, connecting).await??;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;
    Ok(stream)
}

/// Starts an HTTP/1.1 client that accepts the irregular responses which browsers accept.
pub(crate) async fn http1(io: impl Io) -> Result<Sender, Cause> {
    let handshake = http1::Builder::new()
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .max_headers(RESPONSE_HEADERS_MAX)
        .handshake(TokioIo::new(TaskStream::new(io)));
    let (sender, connection) = handshake.await.map_err(|_| Cause::TaskUnreachable)?;
    tokio::spawn(connection.with_upgrades());
    Ok(Sender::Http1(sender))
}

impl Sender {
    pub(crate) async fn send(
        &mut self,
        mut head: Box<Parts>,
        body: Body,
    ) -> Result<Response<Incoming>, Cause> {
        let sent = match self {
            Self::Http1(sender) => {
                // hyper would drop the body of a GET request whose length is unknown.
                if body.size_hint().exact().is_none() {
                    let chunked = HeaderValue::from_static("chunked");
                    head.headers.insert(TRANSFER_ENCODING, chunked);
                }
                sender.try_send_request(Request::from_parts(*head, body)).await
            }
            Self::Http2(sender) => {
                headers::to_h2(&mut head);
                sender.try_send_request(Request::from_parts(*head, body)).await
            }
        };
        sent.map_err(classify)
    }
}

fn classify(mut error: TrySendError<Request<Body>>) -> Cause {
    // hyper returns the request only if it has sent nothing of it.
    if error.take_message().is_some() {
        return Cause::NotAccepting;
    }

    let error = error.into_error();
    let cause = error.source().and_then(|cause| cause.downcast_ref::<h2::Error>());
    // A graceful `GOAWAY` and `REFUSED_STREAM` both mean that the server has not processed the
    // request (RFC 9113, section 8.7).
    let is_unprocessed = cause.is_some_and(|cause| {
        let is_shutdown = cause.is_go_away() && cause.reason() == Some(h2::Reason::NO_ERROR);
        cause.is_remote() && (is_shutdown || cause.reason() == Some(h2::Reason::REFUSED_STREAM))
    });

    if is_unprocessed {
        Cause::NotAccepting
    } else if error.is_parse() {
        Cause::InvalidResponse
    } else if error.is_user() {
        Cause::RequestBody
    } else {
        Cause::ConnectionClosed
    }
}
