//! Passes the network state from the managers to the data plane, and the executor's attachment
//! requests to the managers.
//!
//! The last state stays in effect without a session, so tasks can still reach each other.

use std::sync::Arc;

use executor::{Attacher, BoxFuture, ExecError, Executor};
use overlay::NodeNetworks;
use rpc::v1::networks_client::NetworksClient;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use types::{Attachment, Network, NodeId, TaskId};
use wire::convert::network_news;
use wire::swarm::v1::{DetachContainerRequest, FindNetworkRequest, NetworkNews};

use crate::drain;
use crate::limits::MESSAGE_BYTES_MAX;
use crate::reopen::keep_open;

/// The node's data plane, which receives the members of the networks that its tasks use.
pub trait NetworkSink: Send + Sync {
    /// Returns the sender for the complete network state, or `None` while networking is
    /// unavailable.
    fn state(&self) -> Option<&watch::Sender<Option<NodeNetworks>>>;

    /// Watches the version of the [`NodeNetworks`] that has been applied to the kernel. Returns
    /// `None` while networking is unavailable.
    fn applied(&self) -> Option<watch::Receiver<u64>>;
}

/// Watches the network state over the connection of a session. Never returns, so that a failure
/// does not end the session.
pub(crate) async fn follow(
    session: Channel,
    node: NodeId,
    executor: &dyn Executor,
    sink: Option<&dyn NetworkSink>,
) {
    if let Some(engine) = executor.engine() {
        engine.set_attacher(Arc::new(ManagerAttacher(NetworksClient::new(session.clone()))));
    }

    let Some((desired, applied)) = sink.and_then(|sink| sink.state().zip(sink.applied())) else {
        return std::future::pending().await;
    };
    let listen = || listen(session.clone(), node, desired, applied.clone());
    keep_open("news of networks", listen).await;
}

async fn listen(
    session: Channel,
    node: NodeId,
    desired: &watch::Sender<Option<NodeNetworks>>,
    applied: watch::Receiver<u64>,
) -> Result<(), Status> {
    let mut client =
        NetworksClient::new(session.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut stream = client.watch(crate::previous::watch_networks_request()).await?.into_inner();
    let Some(first) = stream.message().await? else {
        return Ok(());
    };

    tokio::select! {
        ended = apply_updates(first, stream, node, desired) => ended,
        // Confirm only after the first message, because the leader ignores a version that it has
        // not sent.
        never = drain::confirm(session, applied) => never,
    }
}

/// Builds the network state from the stream. A version may span several messages, and is published
/// only after the last one.
async fn apply_updates(
    first: NetworkNews,
    mut stream: Streaming<NetworkNews>,
    node: NodeId,
    desired: &watch::Sender<Option<NodeNetworks>>,
) -> Result<(), Status> {
    let mut networks = NodeNetworks::new(node);
    networks.session = desired.borrow().as_ref().map_or(0, |last| last.session) + 1;
    let mut next = Some(first);
    while let Some(message) = next {
        let NetworkNews { more, version, .. } = message;
        let update = network_news(message).map_err(|error| Status::internal(error.to_string()))?;
        if let Some(update) = update {
            networks.apply(update);
        }

        if !more {
            networks.version = version;
            desired.send_replace(Some(networks.clone()));
        }
        next = stream.message().await?;
    }
    Ok(())
}

/// Asks the managers to attach standalone containers to the cluster's networks.
#[derive(Debug)]
struct ManagerAttacher(NetworksClient<Channel>);

impl Attacher for ManagerAttacher {
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>> {
        Box::pin(async move {
            let name = name.to_owned();
            let response = self.0.clone().find(FindNetworkRequest { name }).await;
            let network = response.map_err(to_exec_error)?.into_inner().network;
            network.map(Network::try_from).transpose().map_err(unreadable)
        })
    }

    fn attach(
        &self,
        wanted: Attachment,
    ) -> BoxFuture<'_, Result<(TaskId, Vec<String>), ExecError>> {
        Box::pin(async move {
            let response = self.0.clone().attach(tonic::Request::new(wanted.into())).await;
            let attached = response.map_err(to_exec_error)?.into_inner();

            let mut addresses = vec![attached.addr, attached.ipv6_addr];
            addresses.retain(|address| !address.is_empty());
            Ok((attached.task_id.parse().map_err(unreadable)?, addresses))
        })
    }

    fn detach<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move {
            let endpoint_id = endpoint.to_owned();
            let request = DetachContainerRequest { endpoint_id };
            self.0.clone().detach(request).await.map(drop).map_err(to_exec_error)
        })
    }
}

fn to_exec_error(status: Status) -> ExecError {
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::FailedPrecondition
        | Code::PermissionDenied => ExecError::rejected(status.message()),
        _ => ExecError::retry(status.message()),
    }
}

fn unreadable(cause: impl std::fmt::Display) -> ExecError {
    ExecError::rejected(format!("the managers' answer cannot be read: {cause}"))
}
