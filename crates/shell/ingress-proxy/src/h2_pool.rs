//! HTTP/2 connections that the requests of many clients share.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use ingress_routes::Cause;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::body::Body;
use crate::limits::{CONNECT_TIMEOUT, HEADER_BYTES_MAX, SHARED_WINDOW, STREAM_WINDOW};
use crate::upstream::{Io, Sender};
use crate::workers::{WORKERS_MAX, WorkerId};

/// The idle time before another proxy is pinged. The ping times out after twice this time.
const PING_PERIOD: Duration = Duration::from_secs(4);

/// hyper does not signal the arrival of the server's settings, so they are polled.
const SETTINGS_POLL_PERIOD: Duration = Duration::from_millis(1);

/// Open connections of one worker to one destination.
const CONNECTIONS_MAX: usize = 1_024;

/// The other end of a pool's connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    /// Tasks are not pinged, because gRPC servers reject frequent pings.
    Task,
    Proxy,
}

/// Occupies one stream of a connection until it is dropped.
#[derive(Clone, Default)]
pub(crate) struct StreamSlot(Arc<()>);

struct Connection {
    sender: http2::SendRequest<Body>,
    /// The server's limit on concurrent streams.
    streams_max: Arc<AtomicUsize>,
    slots: StreamSlot,
}

/// The connections to one destination. Each worker has its own, and opens another when the server's
/// limit on streams is reached, so that long responses do not block other requests.
#[derive(Default)]
pub(crate) struct H2Pool([Mutex<Vec<Connection>>; WORKERS_MAX]);

impl Server {
    fn unreachable(self) -> Cause {
        match self {
            Self::Task => Cause::TaskUnreachable,
            Self::Proxy => Cause::NodeUnreachable,
        }
    }
}

impl Connection {
    async fn open(io: impl Io, server: Server) -> Result<Self, Cause> {
        let failed = match server {
            Server::Task => Cause::NotHttp2,
            Server::Proxy => Cause::NodeUnreachable,
        };

        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .initial_max_send_streams(0)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(SHARED_WINDOW)
            .max_header_list_size(2 * HEADER_BYTES_MAX)
            .keep_alive_interval((server == Server::Proxy).then_some(PING_PERIOD))
            .keep_alive_timeout(2 * PING_PERIOD)
            .max_local_error_reset_streams(None)
            .keep_alive_while_idle(true);
        let opened = Box::pin(builder.handshake(TokioIo::new(io))).await;
        let (sender, mut connection) = opened.map_err(|_| failed)?;

        // No stream may be opened before the server's settings have arrived.
        while connection.current_max_send_streams() == 0 {
            if timeout(SETTINGS_POLL_PERIOD, &mut connection).await.is_ok() {
                return Err(failed);
            }
        }

        // The server may change its limit, so the task that drives the connection republishes it.
        let streams_max = Arc::new(AtomicUsize::new(connection.current_max_send_streams()));
        let published = streams_max.clone();
        tokio::spawn(std::future::poll_fn(move |cx| {
            published.store(connection.current_max_send_streams(), Ordering::Relaxed);
            Pin::new(&mut connection).poll(cx)
        }));
        Ok(Self { sender, streams_max, slots: StreamSlot::default() })
    }

    /// Counts the clones of `slots`, of which each open stream holds one.
    fn open_streams(&self) -> usize {
        Arc::strong_count(&self.slots.0) - 1
    }

    fn has_room(&self) -> bool {
        self.open_streams() < self.streams_max.load(Ordering::Relaxed)
    }

    fn take_stream(&self) -> (Sender, StreamSlot) {
        (Sender::Http2(self.sender.clone()), self.slots.clone())
    }
}

/// Takes a stream of the first open connection that has room.
fn take_free_stream(connections: &mut Vec<Connection>) -> Option<(Sender, StreamSlot)> {
    connections.retain(|connection| !connection.sender.is_closed());
    connections.iter().find(|connection| connection.has_room()).map(Connection::take_stream)
}

impl H2Pool {
    /// Returns a connection with a free stream. `connect` is awaited only if there is none. The
    /// slot must be kept until the response has ended.
    pub(crate) async fn get<T: Io>(
        &self,
        connect: impl Future<Output = Result<T, Cause>>,
        server: Server,
    ) -> Result<(Sender, StreamSlot), Cause> {
        let pool = &self.0[WorkerId::current().index()];
        if let Ok(mut connections) = pool.try_lock()
            && let Some(stream) = take_free_stream(&mut connections)
        {
            return Ok(stream);
        }

        let get = async {
            // Another request may be opening a connection.
            let mut connections = pool.lock().await;
            if let Some(stream) = take_free_stream(&mut connections) {
                return Ok(stream);
            }
            if connections.len() >= CONNECTIONS_MAX {
                return Err(Cause::NotAccepting);
            }
            let connection = Box::pin(Connection::open(connect.await?, server)).await?;
            let stream = connection.take_stream();
            connections.push(connection);
            Ok(stream)
        };
        // Boxed, so that the future of every request has no room for this rare case.
        let done = Box::pin(timeout(CONNECT_TIMEOUT, get)).await;
        done.unwrap_or(Err(server.unreachable()))
    }

    /// Stops using the present connections. Each closes when its open streams have ended.
    pub(crate) fn clear(&self) {
        for mut connections in self.0.iter().flat_map(Mutex::try_lock) {
            connections.clear();
        }
    }

    /// Closes each worker's last connection if it is unused and another has room.
    pub(crate) fn shrink(&self) {
        for mut connections in self.0.iter().flat_map(Mutex::try_lock) {
            if let Some((last, others)) = connections.split_last()
                && last.open_streams() == 0
                && others.iter().any(Connection::has_room)
            {
                connections.pop();
            }
        }
    }
}
