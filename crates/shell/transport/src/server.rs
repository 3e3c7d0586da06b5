//! Configures and runs every gRPC server of a node.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use http::{Request, Response};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::transport::{Error, Server};
use tower::util::BoxCloneSyncService;

use crate::dialer::{CONNECTION_WINDOW_BYTES, FRAME_BYTES_MAX, STREAM_WINDOW_BYTES};
use crate::listener::Incoming;

/// The ping interval for idle clients. It detects dead peers, so that their streams end.
const KEEP_ALIVE_MS: u64 = 5_000;
/// The ping timeout, after which the connection is closed.
const KEEP_ALIVE_TIMEOUT_MS: u64 = 5_000;
/// The most concurrent calls per connection. A follower forwards five long-lived streams per worker
/// over one connection, so this limits it to about 6,500 workers.
const STREAMS_MAX: u32 = 32_768;
/// Bytes of headers in one request; forwarding metadata and trace headers have well below 2 KiB.
const HEADER_BYTES_MAX: u32 = 16 * 1024;

/// The services of a server, with the layers in front of them.
pub type Services = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// Returns a server builder with the common settings. Add the authorization layer and the services.
#[must_use]
pub fn server_builder() -> Server {
    Server::builder()
        .http2_keepalive_interval(Some(Duration::from_millis(KEEP_ALIVE_MS)))
        .http2_keepalive_timeout(Some(Duration::from_millis(KEEP_ALIVE_TIMEOUT_MS)))
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
}

/// Returns a builder for local sockets, without pings. Local connections cannot be half-open, and a
/// suspended client may resume later.
#[must_use]
pub fn local_server_builder() -> Server {
    server_builder().http2_keepalive_interval(None)
}

/// Serves the connections of `incoming` until `stop` is cancelled and they have ended.
///
/// The HTTP/2 server is generic, so it is compiled in the crate that polls it. The boxes keep it in
/// this crate, which is optimized for speed, while the callers are optimized for size.
#[inline(never)]
pub fn serve(
    server: Server,
    incoming: Incoming,
    services: Services,
    stop: CancellationToken,
) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send>> {
    Box::pin(server.serve_with_incoming_shutdown(services, incoming, stop.cancelled_owned()))
}
