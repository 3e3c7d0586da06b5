//! Passes on to the executor who is on the networks that this node's tasks are on.
//!
//! What the managers said last stays in force while there is no session: tasks go on talking to
//! each other.

use executor::Executor;
use overlay::Attached;
use tokio::sync::watch;
use tonic::Status;
use tonic::transport::Channel;
use types::NodeId;
use wire::convert::network_news;
use wire::swarm::v1::WatchNetworksRequest;
use wire::swarm::v1::networks_client::NetworksClient;

use crate::limits::MESSAGE_BYTES_MAX;
use crate::logs::anew;

/// Follows the networks over the connection of a session. Never ends: they must not cost a session.
pub(crate) async fn follow(session: Channel, node: NodeId, executor: &dyn Executor) {
    let Some(known) = executor.networks() else {
        return std::future::pending().await;
    };
    let listen = || listen(session.clone(), node, known);
    anew("news of networks", listen).await;
}

async fn listen(
    session: Channel,
    node: NodeId,
    known: &watch::Sender<Option<Attached>>,
) -> Result<(), Status> {
    let mut client = NetworksClient::new(session).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let stream = client.watch(WatchNetworksRequest {}).await?;
    let mut stream = stream.into_inner();
    let mut attached = Attached::new(node);
    while let Some(message) = stream.message().await? {
        let follows_more = message.more;
        let news = network_news(message).map_err(|e| Status::internal(e.to_string()))?;
        news.into_iter().for_each(|news| attached.learn(news));
        if !follows_more {
            known.send_replace(Some(attached.clone()));
        }
    }
    Ok(())
}
