//! Sends a snapshot file to a peer in chunks, and resumes after a broken stream.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use consensus::Message;
use disk_storage::SnapshotFile;
use rpc::v1::raft_transport_client::RaftTransportClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wire::swarm::v1::{RaftMessage, RaftSnapshotChunk};

use super::convert;
use super::link::LinkContext;
use super::metadata;
use super::reconnect;

/// The size of a chunk on the wire, well below the message limit. It holds one file chunk with its
/// framing, so every delivered chunk advances the receiver.
const CHUNK_BYTES: usize = 260 << 10;
const CHUNKS_AHEAD: usize = 4;
/// Consecutive attempts without progress after which the transfer fails. Raft then starts over,
/// possibly with a newer snapshot.
const ATTEMPTS_WITHOUT_PROGRESS: u32 = 8;
/// How long the peer may take to accept a chunk before the attempt fails.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Checking and installing a complete file may take the peer this long after the last chunk.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Sends the file and reports the outcome.
pub(super) async fn run(context: LinkContext, message: Message, file: SnapshotFile) {
    let peer = context.metadata.to;
    let installed = transfer(&context, convert::to_wire(message), Arc::new(file)).await;
    if !installed {
        tracing::warn!(%peer, addr = %context.addr, "snapshot could not be sent");
    }
    context.reports.snapshot(peer, installed);
}

/// The progress of a transfer across its attempts.
struct TransferProgress {
    backoff: Backoff,
    /// The highest offset that the peer has reported.
    furthest: Option<u64>,
    /// The number of failed attempts since `furthest` last advanced.
    failures: u32,
}

impl TransferProgress {
    /// Records the peer's offset. Progress resets the failure count.
    fn reached(&mut self, offset: u64) {
        if Some(offset) > self.furthest {
            self.furthest = Some(offset);
            self.failures = 0;
            self.backoff.reset();
        }
    }
}

async fn transfer(context: &LinkContext, message: RaftMessage, file: Arc<SnapshotFile>) -> bool {
    let mut transfer =
        TransferProgress { backoff: reconnect::backoff(), furthest: None, failures: 0 };
    while transfer.failures < ATTEMPTS_WITHOUT_PROGRESS {
        match attempt(context, &message, &file, &mut transfer).await {
            Ok(true) => return true,
            Ok(false) => {}
            Err(status) => {
                if let Some(notice) = metadata::notice(&status, context.metadata.to) {
                    context.reports.events.send(notice);
                    return false;
                }
                tracing::debug!(peer = %context.metadata.to, %status, "snapshot stream ended");
            }
        }

        transfer.failures += 1;
        tokio::time::sleep(reconnect::next_delay(&mut transfer.backoff)).await;
    }
    false
}

/// Sends the file from the peer's offset on one stream. Returns whether the peer installed it.
async fn attempt(
    context: &LinkContext,
    message: &RaftMessage,
    file: &Arc<SnapshotFile>,
    transfer: &mut TransferProgress,
) -> Result<bool, tonic::Status> {
    let unavailable = |error: super::DialError| tonic::Status::unavailable(error.to_string());
    let channel = context.dial.dial(&context.addr).await.map_err(unavailable)?;
    let mut client = RaftTransportClient::new(channel);

    // Ask how much of the file the peer has already.
    let id = convert::snapshot_id_to_wire(file.id());
    let status = client.snapshot_status(context.metadata.request(id)).await?.into_inner();
    transfer.reached(status.offset);

    let (chunks, stream) = mpsc::channel(CHUNKS_AHEAD);
    let reader = read_chunks(file.clone(), message.clone(), status.offset, chunks);
    let mut call = pin!(client.snapshot(context.metadata.request(ReceiverStream::new(stream))));
    let answer = tokio::select! {
        answer = &mut call => answer,
        read = reader => {
            read?;
            let late = |_| tonic::Status::deadline_exceeded("the peer did not install in time");
            tokio::time::timeout(INSTALL_TIMEOUT, call).await.map_err(late)?
        }
    };

    let progress = answer?.into_inner();
    transfer.reached(progress.offset);
    Ok(progress.installed)
}

/// Reads the file from `offset` and sends it to `chunks`. The reads run on blocking threads,
/// although they are short and mostly come from the page cache.
async fn read_chunks(
    file: Arc<SnapshotFile>,
    message: RaftMessage,
    mut offset: u64,
    chunks: mpsc::Sender<RaftSnapshotChunk>,
) -> Result<(), tonic::Status> {
    let mut head = Some((convert::snapshot_id_to_wire(file.id()), message));
    loop {
        let source = file.clone();
        let read = tokio::task::spawn_blocking(move || source.read_at(offset, CHUNK_BYTES)).await;
        let data = match read {
            Ok(Ok(data)) => data,
            Ok(Err(error)) => {
                return Err(tonic::Status::aborted(format!("reading the file: {error}")));
            }
            Err(error) => return Err(tonic::Status::aborted(error.to_string())),
        };
        if data.is_empty() && head.is_none() {
            return Ok(());
        }

        let (id, message) = head.take().unzip();
        let length = data.len() as u64;
        let chunk = RaftSnapshotChunk { id, message, offset, data: data.into() };
        match tokio::time::timeout(STALL_TIMEOUT, chunks.send(chunk)).await {
            Ok(Ok(())) => offset += length,
            // The call has ended; its answer says why.
            Ok(Err(_)) => return Ok(()),
            Err(_) => return Err(tonic::Status::deadline_exceeded("the peer takes no chunk")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::pin::Pin;
    use std::sync::atomic::{AtomicU32, Ordering};

    use consensus::{Membership, MessageKind, RaftId, SnapshotMeta};
    use disk_storage::SnapshotStore;
    use rpc::v1::raft_transport_server::{RaftTransport, RaftTransportServer};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::{Channel, Endpoint, Server};
    use tonic::{Request, Response, Status, Streaming};
    use wire::swarm::v1::{
        RaftMessageBatch, RaftMessagesEnd, RaftSnapshotId, RaftSnapshotProgress,
    };

    use super::*;
    use crate::events;
    use crate::handle::PeerReports;
    use crate::net::{Dial, DialError, Identity};

    /// Exceeds `ATTEMPTS_WITHOUT_PROGRESS`.
    const BREAKS: u32 = 10;

    /// A peer whose first streams break after one chunk each.
    struct FlakyPeer {
        store: SnapshotStore,
        streams: AtomicU32,
    }

    impl RaftTransport for FlakyPeer {
        async fn identify(
            &self,
            _request: Request<wire::swarm::v1::RaftIdentifyRequest>,
        ) -> Result<Response<wire::swarm::v1::RaftIdentity>, Status> {
            Err(Status::unimplemented("only snapshots are sent"))
        }

        async fn messages(
            &self,
            _request: Request<Streaming<RaftMessageBatch>>,
        ) -> Result<Response<RaftMessagesEnd>, Status> {
            Err(Status::unimplemented("only snapshots are sent"))
        }

        async fn snapshot(
            &self,
            request: Request<Streaming<RaftSnapshotChunk>>,
        ) -> Result<Response<RaftSnapshotProgress>, Status> {
            let mut chunks = request.into_inner();
            let first = chunks.message().await?.unwrap();
            let id = convert::snapshot_id_from_wire(&first.id.unwrap());
            let mut receiver = self.store.receive(id).unwrap();
            receiver.write_at(first.offset, &first.data).unwrap();
            if self.streams.fetch_add(1, Ordering::Relaxed) < BREAKS {
                return Err(Status::unavailable("the connection broke"));
            }
            while let Some(chunk) = chunks.message().await? {
                receiver.write_at(chunk.offset, &chunk.data).unwrap();
            }
            let offset = receiver.offset();
            receiver.finish().unwrap();
            Ok(Response::new(RaftSnapshotProgress { offset, installed: true }))
        }

        async fn snapshot_status(
            &self,
            request: Request<RaftSnapshotId>,
        ) -> Result<Response<RaftSnapshotProgress>, Status> {
            let id = convert::snapshot_id_from_wire(request.get_ref());
            Ok(Response::new(RaftSnapshotProgress {
                offset: self.store.receive(id).unwrap().offset(),
                installed: false,
            }))
        }
    }

    struct PlainDial;

    impl Dial for PlainDial {
        fn dial(
            &self,
            addr: &str,
        ) -> Pin<Box<dyn Future<Output = Result<Channel, DialError>> + Send>> {
            let endpoint = Endpoint::from_shared(format!("http://{addr}"));
            Box::pin(async move { Ok(endpoint?.connect().await?) })
        }
    }

    async fn serve(peer: FlakyPeer) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let serving = Server::builder()
            .serve_with_incoming(RaftTransportServer::new(peer), TcpListenerStream::new(listener));
        tokio::spawn(serving);
        addr
    }

    #[tokio::test]
    async fn a_snapshot_arrives_in_one_transfer_however_often_its_stream_breaks() {
        let dir = tempfile::tempdir().unwrap();
        let store = |name: &str| SnapshotStore::open(&dir.path().join(name)).unwrap();
        let (from, to) = (store("from"), store("to"));
        let mut writer = from
            .create(SnapshotMeta { index: 7, term: 1, membership: Membership::default() })
            .unwrap();
        writer.write_all(&vec![7; 4 << 20]).unwrap();
        let info = writer.finish().unwrap();

        let id = |n| RaftId::new(n).unwrap();
        let identity =
            Identity { cluster_id: "c".to_owned(), raft_id: id(1), addr: "a".to_owned() };
        let (events, _reported) = events::channel();
        let context = LinkContext {
            metadata: metadata::CallMetadata::new(&identity, id(2)).unwrap(),
            addr: serve(FlakyPeer { store: to.clone(), streams: AtomicU32::new(0) }).await,
            dial: Arc::new(PlainDial),
            reports: PeerReports { events },
        };
        let message = Message::empty(MessageKind::Snapshot, id(1), id(2), 1);
        let file = Arc::new(from.file(&info).unwrap());
        assert!(transfer(&context, convert::to_wire(message), file).await);
        assert_eq!(to.list().unwrap()[0].id, info.id);
    }
}
