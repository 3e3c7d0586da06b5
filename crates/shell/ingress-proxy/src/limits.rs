//! The limits that `docs/reference/ingress.md` states.

use std::time::Duration;

/// Time for a TLS handshake, and for the headers of an HTTP/1.1 request.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection may be idle. Load balancers commonly keep theirs for 60 s.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a client may stall while it sends a body.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client may read nothing of its responses, as a paused download does.
pub(crate) const PAUSE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The idle time after which TCP keepalive probes a connection.
pub(crate) const KEEPALIVE_TIME: Duration = Duration::from_secs(60);

/// Number of headers in a task's HTTP/1.1 response.
pub(crate) const RESPONSE_HEADERS_MAX: usize = 500;

/// Time for which the rest of an upload is discarded before its connection is closed.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of the headers of a request.
pub(crate) const HEADER_BYTES_MAX: u32 = 64 * 1024;

/// Open requests on one HTTP/2 connection of a client.
pub(crate) const STREAMS_MAX: u32 = 128;

/// Open connections on one port.
pub(crate) const CONNECTIONS_MAX: usize = 16_384;

/// A body up to this size is read before it is sent, so that it can be sent again.
pub(crate) const REPLAY_BYTES_MAX: u64 = 64 * 1024;

/// Time that a request waits for a task.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that a request waits for a task during an update. It covers the default drain time and stop
/// grace period and a slow start, and is below the 100 s after which common CDNs give up.
pub(crate) const UPDATE_WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Time that a request waits for the first task of a service that scales to zero.
pub(crate) const WAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// Size of the access log buffer that the daemon collects.
pub(crate) const LOG_BYTES_MAX: usize = 8 << 20;

/// Size of one client-supplied field in the access log.
pub(crate) const LOG_FIELD_BYTES_MAX: usize = 1_024;

/// Requests of one route that wait for a task.
pub(crate) const WAITING_MAX: usize = 1_024;

/// Time to connect to a task or to another proxy.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Time that a proxy which was replaced keeps its open requests and WebSockets.
pub(crate) const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Bytes of one HTTP/2 stream that may be in flight.
pub(crate) const STREAM_WINDOW: u32 = 256 * 1024;

/// Open requests on an HTTP/2 connection that many clients share.
pub(crate) const SHARED_STREAMS_MAX: u32 = 8_000;

/// The flow control window of a shared connection. It is the sum of all stream windows, so that a
/// slow client cannot stall the others.
pub(crate) const SHARED_WINDOW: u32 = SHARED_STREAMS_MAX * STREAM_WINDOW;

/// Time for the answer of a service for forward authentication.
pub(crate) const AUTH_TIMEOUT: Duration = Duration::from_secs(10);

/// Size of the body of that answer.
pub(crate) const AUTH_BYTES_MAX: usize = 256 * 1024;

/// Size of the encoded user name and password of basic authentication.
pub(crate) const LOGIN_BYTES_MAX: usize = 1_024;

/// Requests of one route that wait for their password to be checked.
pub(crate) const LOGINS_WAITING_MAX: usize = 256;

/// Clients that the rate limits of all routes remember together.
pub(crate) const BUCKETS_MAX: usize = 100_000;
