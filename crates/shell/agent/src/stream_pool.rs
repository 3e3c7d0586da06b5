//! Keeps the streams of logs and commands off the session's connection.

use std::sync::Arc;

use tokio::sync::Mutex;
use tonic::transport::Channel;
use transport::STALLING_CALLS_MAX;

use crate::connect::{Connect, ConnectError, connect_with_timeout};
use crate::peers::Peer;

/// Connections for logs and `exec` streams, opened on demand. Stalled readers fill a connection's
/// window, and must not block heartbeats or other readers.
pub(crate) struct StreamPool {
    connect: Arc<dyn Connect>,
    /// `None` for this node's own manager.
    peer: Option<Peer>,
    /// The connection for new calls. Older ones close after their last call.
    newest: Mutex<Option<Connection>>,
}

struct Connection {
    channel: Channel,
    /// How many calls have been started on it.
    calls: u32,
}

impl StreamPool {
    /// Creates a pool for the manager of the session.
    pub(crate) fn new(connect: Arc<dyn Connect>, peer: Option<Peer>) -> Self {
        Self { connect, peer, newest: Mutex::default() }
    }

    async fn open(&self) -> Result<Channel, ConnectError> {
        match &self.peer {
            Some(peer) => connect_with_timeout(self.connect.as_ref(), peer).await,
            None => self.connect.local().ok_or_else(|| "this node has no manager".into()),
        }
    }

    /// Returns the connection to use for one call.
    pub(crate) async fn channel(&self) -> Result<Channel, tonic::Status> {
        let mut newest = self.newest.lock().await;
        let unavailable = |error: ConnectError| tonic::Status::unavailable(error.to_string());
        let Connection { channel, calls } = match newest.take() {
            Some(connection) if connection.calls < STALLING_CALLS_MAX => connection,
            _ => Connection { channel: self.open().await.map_err(unavailable)?, calls: 0 },
        };

        *newest = Some(Connection { channel: channel.clone(), calls: calls + 1 });
        Ok(channel)
    }
}
