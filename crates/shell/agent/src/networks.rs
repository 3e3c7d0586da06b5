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
use wire::swarm::v1::{
    DetachContainerRequest, FindNetworkRequest, NetworkNews, WatchNetworksRequest,
};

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
        engine.set_attacher(Arc::new(Managers(NetworksClient::new(session.clone()))));
    }
    let Some((known, applied)) = sink.and_then(|sink| sink.state().zip(sink.applied())) else {
        return std::future::pending().await;
    };
    let listen = || listen(session.clone(), node, known, applied.clone());
    keep_open("news of networks", listen).await;
}

async fn listen(
    session: Channel,
    node: NodeId,
    known: &watch::Sender<Option<NodeNetworks>>,
    applied: watch::Receiver<u64>,
) -> Result<(), Status> {
    let confirms = drain::can_confirm(session.clone()).await?;
    let request = WatchNetworksRequest { knows_encryption: true, confirms };
    let client = NetworksClient::new(session.clone());
    let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut stream = client.watch(request).await?.into_inner();
    let Some(first) = stream.message().await? else {
        return Ok(());
    };
    tokio::select! {
        ended = apply_updates(first, stream, node, known) => ended,
        // Confirm only after the first message, because the leader ignores a version that it has
        // not sent.
        never = drain::confirm(session, applied), if confirms => match never {},
    }
}

async fn apply_updates(
    first: NetworkNews,
    mut stream: Streaming<NetworkNews>,
    node: NodeId,
    known: &watch::Sender<Option<NodeNetworks>>,
) -> Result<(), Status> {
    let (mut attached, mut next) = (NodeNetworks::new(node), Some(first));
    while let Some(message) = next {
        let (follows_more, version) = (message.more, message.version);
        let news = network_news(message).map_err(|e| Status::internal(e.to_string()))?;
        news.into_iter().for_each(|news| attached.apply(news));
        if !follows_more {
            attached.version = version;
            known.send_replace(Some(attached.clone()));
        }
        next = stream.message().await?;
    }
    Ok(())
}

#[derive(Debug)]
struct Managers(NetworksClient<Channel>);

impl Attacher for Managers {
    fn find<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>> {
        Box::pin(async move {
            let name = name.to_owned();
            let found = self.0.clone().find(FindNetworkRequest { name }).await;
            let found = found.map_err(refusal)?.into_inner().network;
            found.map(Network::try_from).transpose().map_err(unreadable)
        })
    }

    fn attach(
        &self,
        wanted: Attachment,
    ) -> BoxFuture<'_, Result<(TaskId, Vec<String>), ExecError>> {
        Box::pin(async move {
            let given = self.0.clone().attach(tonic::Request::new(wanted.into())).await;
            let given = given.map_err(refusal)?.into_inner();
            let mut addresses = vec![given.addr, given.ipv6_addr];
            addresses.retain(|address| !address.is_empty());
            Ok((given.task_id.parse().map_err(unreadable)?, addresses))
        })
    }

    fn detach<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move {
            let endpoint_id = endpoint.to_owned();
            let request = DetachContainerRequest { endpoint_id };
            self.0.clone().detach(request).await.map(drop).map_err(refusal)
        })
    }
}

fn refusal(status: Status) -> ExecError {
    match status.code() {
        Code::Unimplemented => ExecError::rejected(
            "this node's engine has no such network, and those of the cluster take containers \
             only when all managers are upgraded",
        ),
        Code::InvalidArgument
        | Code::NotFound
        | Code::FailedPrecondition
        | Code::PermissionDenied => ExecError::rejected(status.message()),
        _ => ExecError::retry(status.message()),
    }
}

fn unreadable(why: impl std::fmt::Display) -> ExecError {
    ExecError::rejected(format!("the managers' answer cannot be read: {why}"))
}
