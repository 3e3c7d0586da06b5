//! The read barrier, which waits until the local cluster state includes every acknowledged write.

use std::sync::Arc;
use std::time::Duration;

use docker_api::objects::View;
use docker_api::{ApiError, Result};
use manager::control_api::VERSION_KEY;
use manager::control_api::access::Masks;
use node::LocalManager;
use rpc::api::control_client::ControlClient;
use tokio::sync::{mpsc, oneshot};
use wire::api;

use crate::authorization::{DAEMON, unknown_user};

/// The maximum number of reads that share one request to the leader.
const BATCH_MAX: usize = 1_024;

/// The timeout of one round. It exceeds the time that the authorization layer waits for a leader.
const ROUND_TIMEOUT: Duration = Duration::from_secs(20);

/// The delay between rounds under concurrent reads, which lets batches grow. A single client never
/// waits.
const BATCH_DELAY: Duration = Duration::from_millis(20);

type Read = (LocalManager, oneshot::Sender<Result<View>>);

/// Sends the leader one request at a time. Reads that arrive meanwhile share the next request.
pub(crate) struct Barrier(mpsc::Sender<Read>);

impl Barrier {
    pub(crate) fn start() -> Self {
        let (reads, queue) = mpsc::channel(BATCH_MAX);
        tokio::spawn(run(queue));
        Self(reads)
    }

    pub(crate) async fn view(&self, manager: LocalManager) -> Result<View> {
        let stopping = || ApiError::unavailable("this node is stopping");
        let (reply, response) = oneshot::channel();
        self.0.send((manager, reply)).await.map_err(|_| stopping())?;
        response.await.map_err(|_| stopping())?
    }
}

async fn run(mut queue: mpsc::Receiver<Read>) {
    loop {
        let mut reads = Vec::new();
        queue.recv_many(&mut reads, BATCH_MAX).await;
        let Some((manager, _)) = reads.last() else {
            return;
        };

        let behind = "this manager does not keep up with the leader; ask another one";
        let view = tokio::time::timeout(ROUND_TIMEOUT, round(manager))
            .await
            .unwrap_or_else(|_| Err(ApiError::unavailable(behind)));

        let is_concurrent = reads.len() > 1 || !queue.is_empty();
        for (_, reply) in reads {
            let _gone = reply.send(view.clone());
        }
        if is_concurrent {
            tokio::time::sleep(BATCH_DELAY).await;
        }
    }
}

/// Asks the leader for its state version, and waits until the local state has reached it. Any read
/// would return the version. This one lists the managers, because that also returns their
/// reachability, which a follower does not know.
async fn round(manager: &LocalManager) -> Result<View> {
    let filters = Some(api::list_nodes_request::Filters {
        roles: vec![api::NodeRole::Manager.into()],
        ..Default::default()
    });
    let mut control = ControlClient::new(manager.channel(DAEMON));
    let response = control
        .list_nodes(api::ListNodesRequest { filters })
        .await
        .map_err(ApiError::from_leader)?;
    let version = response.metadata().get(VERSION_KEY);
    let version = version.and_then(|text| text.to_str().ok()?.parse().ok());
    let old = "the leader runs a version of swarmd without the Engine API; upgrade it";
    let version = version.ok_or_else(|| ApiError::unavailable(old))?;
    manager.reached(version).await;
    // Read the unmasked state. Each request of the batch then masks it for its own peer.
    let state = manager.reader(&DAEMON, &Masks::default()).state();
    let nodes = response.into_inner().nodes.into_iter();
    let managers = nodes.filter_map(|node| Some((node.id.parse().ok()?, node.manager_status?)));
    Ok(View { state: state.map_err(|_| unknown_user())?, managers: Arc::new(managers.collect()) })
}
