//! Fetches stored images for this node's executor, from whichever manager has them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent::{Connect, Peer, SessionFacts};
use executor::{BoxFuture, ByteSink, ExecError, ImageSource};
use rpc::v1::image_store_client::ImageStoreClient;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use types::NodeId;
use types::image::{Blob, Manifest};
use wire::swarm::v1::{BlobChunk, FindImageRequest, ImageBlob};

/// How long a transfer may stall.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

type Client = ImageStoreClient<Channel>;

/// Fetches images from the managers. Each call uses its own connection, to not delay heartbeats.
pub(crate) struct ManagerImageSource {
    node: NodeId,
    connect: Arc<dyn Connect>,
    facts: watch::Receiver<Option<SessionFacts>>,
    /// The manager that answered last, which is asked first.
    last_responder: watch::Sender<Option<String>>,
}

impl fmt::Debug for ManagerImageSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("managers")
    }
}

async fn with_stall_timeout<T>(work: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let done = tokio::time::timeout(STALL_TIMEOUT, Box::pin(work)).await;
    done.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")))
}

fn temporary_error(why: &str) -> ExecError {
    ExecError::retry(format!("cannot fetch from the managers; retrying: {why}"))
}

impl ManagerImageSource {
    pub(crate) fn new(
        node: NodeId,
        connect: Arc<dyn Connect>,
        facts: watch::Receiver<Option<SessionFacts>>,
    ) -> Arc<Self> {
        Arc::new(Self { node, connect, facts, last_responder: watch::Sender::new(None) })
    }

    /// Orders the managers: the local one, then the one that answered last, then the rest, which
    /// are rotated by node ID to spread the load.
    fn managers_in_order(&self) -> Vec<Peer> {
        let facts = self.facts.borrow();
        let managers = facts.iter().flat_map(|facts| &facts.managers);
        let mut peers: Vec<_> = managers.map(|(peer, _)| peer.clone()).collect();

        let start = self.node.get().checked_rem(peers.len() as u128);
        peers.rotate_left(start.unwrap_or_default() as usize);

        let last_responder = self.last_responder.borrow();
        // `false` sorts first, and the stable sort preserves the rotation.
        peers.sort_by_key(|peer| {
            (peer.node != Some(self.node), last_responder.as_ref() != Some(&peer.addr))
        });
        peers
    }

    async fn client(&self, peer: &Peer) -> Result<Client, Status> {
        let channel = match self.connect.local() {
            Some(channel) if peer.node == Some(self.node) => channel,
            _ => self
                .connect
                .connect(peer)
                .await
                .map_err(|error| Status::unavailable(error.to_string()))?,
        };
        Ok(Client::new(channel))
    }

    /// Returns the first successful response.
    async fn first_success<T, F>(&self, ask: impl Fn(Client) -> F) -> Result<T, ExecError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let mut failures = Vec::new();
        for peer in self.managers_in_order() {
            match with_stall_timeout(async { ask(self.client(&peer).await?).await }).await {
                Ok(answer) => {
                    self.last_responder.send_replace(Some(peer.addr));
                    return Ok(answer.into_inner());
                }
                Err(status) => failures.push(format!("{}: {}", peer.addr, status.message())),
            }
        }

        Err(if failures.is_empty() {
            temporary_error("no manager is known yet")
        } else {
            temporary_error(&failures.join("; "))
        })
    }
}

async fn forward_chunks(
    mut chunks: Streaming<BlobChunk>,
    blob: Blob,
    sink: &ByteSink,
) -> Result<(), Status> {
    let mut received_bytes = 0;
    while let Some(chunk) = with_stall_timeout(chunks.message()).await? {
        received_bytes += chunk.data.len() as u64;
        if sink.send(chunk.data).await.is_err() {
            return Ok(());
        }
    }

    if received_bytes == blob.size_bytes {
        Ok(())
    } else {
        Err(Status::data_loss("the transfer was cut short"))
    }
}

impl ImageSource for ManagerImageSource {
    fn describe<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<Manifest, ExecError>> {
        Box::pin(async move {
            let ask = |mut client: Client| async move {
                let name = image.to_owned();
                client.describe(FindImageRequest { name, ..Default::default() }).await
            };
            let manifest = Manifest::try_from(self.first_success(ask).await?);
            manifest.map_err(|why| temporary_error(&why.to_string()))
        })
    }

    fn read<'a>(&'a self, blob: Blob, sink: &'a ByteSink) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move {
            let ask = |mut client: Client| async move { client.read(ImageBlob::from(blob)).await };
            let forwarded = forward_chunks(self.first_success(ask).await?, blob, sink).await;
            forwarded.map_err(|status| temporary_error(status.message()))
        })
    }
}
