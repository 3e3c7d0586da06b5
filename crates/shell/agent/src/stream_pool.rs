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
    /// The newest connection and its number of calls. Older ones close after their last call.
    channel: Mutex<Option<(Channel, u32)>>,
}

impl StreamPool {
    /// Creates a pool for the manager of the session.
    pub(crate) fn new(connect: Arc<dyn Connect>, peer: Option<Peer>) -> Self {
        let channel = Mutex::default();
        Self { connect, peer, channel }
    }

    async fn open(&self) -> Result<Channel, ConnectError> {
        match &self.peer {
            Some(peer) => connect_with_timeout(self.connect.as_ref(), peer).await,
            None => (self.connect.local()).ok_or_else(|| "this node has no manager".into()),
        }
    }

    /// Returns the connection to use for one call.
    pub(crate) async fn channel(&self) -> Result<Channel, tonic::Status> {
        let mut newest = self.channel.lock().await;
        let unavailable = |error: ConnectError| tonic::Status::unavailable(error.to_string());
        let (channel, calls) = match newest.take() {
            Some((channel, calls)) if calls < STALLING_CALLS_MAX => (channel, calls),
            _ => (self.open().await.map_err(unavailable)?, 0),
        };
        *newest = Some((channel.clone(), calls + 1));
        Ok(channel)
    }
}
