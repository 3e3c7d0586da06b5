//! Serves HTTP on one connection.
//!
//! The HTTP server reads from an in-memory pipe instead of the socket. On the way, the rewriter
//! corrects request lines, and passes queries that are too long for hyper through a separate queue.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, UPGRADE};
use http::{HeaderValue, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use transport::PeerInfo;

use crate::body::Response;
use crate::context::Shared;
use crate::rewrite::Rewriter;
use crate::socket::Access;
use crate::{connection, handler};

/// The idle timeout. It exceeds that of Go clients (90 s), so that the server never closes a
/// connection that a client is about to reuse.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long a response may take after a TCP client has half-closed. Unlike on a Unix socket, the
/// server cannot detect whether the client is still reading.
const HALF_CLOSED_TCP_TIMEOUT: Duration = Duration::from_secs(5);

const PIPE_BYTES: usize = 64 << 10;

pub(crate) async fn serve_http(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: PeerInfo,
    shared: Arc<Shared>,
    access: Access,
) {
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let (queries, queued_queries) = std::sync::mpsc::channel();
    let input_ended = CancellationToken::new();
    let is_tcp = matches!(peer, PeerInfo::User { .. });
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        if let Ok(Some(query)) = queued_queries.try_recv() {
            request.extensions_mut().insert(query);
        }
        Box::pin(respond(shared.clone(), access, peer.clone(), request))
    });

    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .half_close(true)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(far), service)
        .with_upgrades();

    let abandoned = async {
        input_ended.cancelled().await;
        tokio::time::sleep(HALF_CLOSED_TCP_TIMEOUT).await;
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

    let copying =
        connection::copy_bidirectional(connection, near, Rewriter::new(queries), &input_ended);
    let ended = tokio::select! {
        ended = Box::pin(copying) => ended,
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
    let mut response = Box::pin(handler::handle(shared, access, peer, request)).await;
    // The rewriter stops parsing after an upgrade request. If the upgrade is refused, close the
    // connection, so that the next request gets a new rewriter.
    if wants_upgrade && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(CONNECTION, close);
    }
    Ok(response)
}
