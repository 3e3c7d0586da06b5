//! Drains connections before a task stops. See decision 0188.
//!
//! This node delays the stop of a task until the other nodes have removed the task from their load
//! balancers. It also confirms each version of the network state that it has applied, so that the
//! other nodes can stop their own tasks.

use std::time::Duration;

use rpc::v1::networks_client::NetworksClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use types::TaskId;
use wire::swarm::v1::{AwaitDrainRequest, ConfirmNetworksRequest};

/// How long a stopping task waits for the other nodes to confirm that they no longer send it
/// connections. The sum of this timeout and all other waits before the stop signal must be less
/// than `STOP_SLACK`, the margin of the worker's stop deadline.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two confirmations, and before a failed call is repeated.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until no node sends new connections to a task, for [`DRAIN_TIMEOUT`] at most.
pub(crate) async fn wait(session: &watch::Receiver<Option<Channel>>, task: TaskId) {
    let drained = async {
        while !await_drain(session, task).await {
            sleep(CALL_INTERVAL).await;
        }
    };
    if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
        tracing::warn!(%task, "stopping a task that a node may still send connections to");
    }
}

/// Asks the leader to respond once the task is drained. Returns `false` if the call must be
/// repeated.
async fn await_drain(session: &watch::Receiver<Option<Channel>>, task: TaskId) -> bool {
    let Some(channel) = session.borrow().clone() else {
        return false;
    };

    let task_id = task.to_string();
    let mut client = NetworksClient::new(channel);
    client.await_drain(AwaitDrainRequest { task_id }).await.is_ok()
}

/// Reports each version of the network state that has been applied to the kernel.
pub(crate) async fn confirm(session: Channel, mut applied: watch::Receiver<u64>) -> ! {
    let mut client = NetworksClient::new(session);
    loop {
        let version = *applied.borrow_and_update();
        let answer = client.confirm(ConfirmNetworksRequest { version }).await;

        // A failed confirmation is repeated. A successful one holds until the next version.
        sleep(CALL_INTERVAL).await;
        if answer.is_ok() && applied.changed().await.is_err() {
            std::future::pending::<!>().await;
        }
    }
}
