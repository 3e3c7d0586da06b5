//! Sends heartbeats while the executor is slow to respond at startup. Otherwise a node that
//! restarts on a busy machine would be marked as down, and its running tasks replaced.

use std::sync::Arc;

use rpc::api::dispatcher_client::DispatcherClient;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;
use types::defaults::HEARTBEAT_PERIOD_MIN;
use types::node::ABSENCE_TASKS_RUN;
use wire::api::HeartbeatRequest;

use super::dial;
use crate::connect::Connect;
use crate::limits::DIAL_TIMEOUT;
use crate::peers::Peer;

/// Sends heartbeats without a session, as the keep-alive process does, until the future is dropped.
/// The leader refuses these heartbeats for a node that is marked as down, so they cannot hide a
/// failed executor.
pub(super) async fn keep_alive(connect: Arc<dyn Connect>, peers: Vec<Peer>) -> ! {
    loop {
        // A normal startup finishes before the first call.
        sleep(HEARTBEAT_PERIOD_MIN).await;
        let channel = match connect.local() {
            Some(channel) => channel,
            None => match dial::any(connect.as_ref(), peers.clone(), |_| {}).await {
                Ok((_, channel)) => channel,
                Err(_) => continue,
            },
        };

        while reaches_leader(channel.clone()).await {
            sleep(HEARTBEAT_PERIOD_MIN).await;
        }
    }
}

/// Sends one heartbeat, and returns whether it reached the leader. A refusal for a node that is
/// down counts too, so that the connection is reused: the executor may be unavailable for days.
async fn reaches_leader(channel: Channel) -> bool {
    let session_id = ABSENCE_TASKS_RUN.to_owned();
    let mut client = DispatcherClient::new(channel);
    let call = client.heartbeat(HeartbeatRequest { session_id });
    match timeout(DIAL_TIMEOUT, call).await {
        Ok(Ok(_)) => true,
        Ok(Err(status)) => status.code() == Code::NotFound,
        Err(_) => false,
    }
}
