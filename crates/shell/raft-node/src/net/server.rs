//! The gRPC server that receives raft messages and snapshot files.
//!
//! It rejects a message whose sender, receiver or cluster differs from the call's metadata, and a
//! call on behalf of a member that runs on a different node. It sends a removal notice only when
//! `consensus` allows it.

use std::sync::Arc;

use consensus::{Message, MessageKind, RaftId};
use disk_storage::{SnapshotError, SnapshotReceiver, SnapshotStore};
use rpc::v1::raft_transport_server::{RaftTransport, RaftTransportServer};
use tokio::sync::Mutex;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Status, Streaming};
use wire::swarm::v1::{
    RaftIdentifyRequest, RaftIdentity, RaftMessageBatch, RaftMessagesEnd, RaftSnapshotChunk,
    RaftSnapshotId, RaftSnapshotProgress,
};

use super::{GrpcPeers, convert, metadata};
use crate::handle::Handle;

/// The maximum gRPC message size. A batch holds 1 MiB of entries plus one message of at most 2 MiB.
/// The rest is headroom.
const MESSAGE_BYTES_MAX: usize = 8 << 20;

/// Returns the node ID in a call's client certificate, if it has one.
pub type NodeOf = fn(&Extensions) -> Option<String>;

/// The members that this one removed by forcing a new cluster, each with the last entry at that
/// time.
pub type Forks = std::collections::BTreeMap<RaftId, consensus::LogPosition>;

/// Probes the leader when its stream ends, even if the handler is dropped with the connection.
struct ProbeOnDrop<'a>(&'a RaftService, RaftId);

impl Drop for ProbeOnDrop<'_> {
    fn drop(&mut self) {
        let Self(service, from) = *self;
        if service.handle.status_now().leader_id == Some(from) {
            service.peers.probe_for_exit(from);
        }
    }
}

/// The gRPC service of a raft node.
#[derive(Clone)]
pub struct RaftService {
    handle: Handle,
    cluster_id: Arc<str>,
    peers: Arc<GrpcPeers>,
    node_of: NodeOf,
    forks: Arc<Forks>,
    snapshots: SnapshotStore,
    /// Held during a snapshot transfer. One at a time is enough, because there is one leader, and a
    /// newer transfer replaces an older one.
    receiving: Arc<Mutex<()>>,
}

impl std::fmt::Debug for RaftService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftService").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

impl RaftService {
    /// Creates the service for members of `cluster_id`. Callers' addresses are recorded in `peers`.
    /// `node_of` identifies the calling node, which may act only for its own raft member.
    pub fn new(handle: Handle, cluster_id: &str, peers: Arc<GrpcPeers>, node_of: NodeOf) -> Self {
        let snapshots = handle.snapshots();
        let cluster_id = cluster_id.into();
        Self {
            handle,
            cluster_id,
            peers,
            node_of,
            forks: Arc::default(),
            snapshots,
            receiving: Arc::default(),
        }
    }

    /// Includes the fork position in the removal notices for these members.
    #[must_use]
    pub fn with_forks(self, forks: Forks) -> Self {
        Self { forks: Arc::new(forks), ..self }
    }

    /// The service with the message limit that peers rely on.
    pub fn into_server(self) -> RaftTransportServer<Self> {
        RaftTransportServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Records a third party's report of a node's address. If this member and its peers have all
    /// moved, the hint lets this member call a peer and advertise its own new address.
    pub fn record_address_hint(&self, node_id: &str, addr: &str) {
        let status = self.handle.status_now();
        let own = status.id;
        let member = status.membership.member_of_node(node_id);
        if let Some(member) = member.filter(|m| m.raft_id != own) {
            self.peers.record_hint(member.raft_id, addr);
        }
    }

    /// Validates a call's sender and receiver, and returns the sender.
    async fn check(&self, metadata: &MetadataMap, call: &Extensions) -> Result<RaftId, Status> {
        let status = self.handle.status_now();
        let local_id = status.id;
        let membership = &status.membership;
        let from = metadata::caller(metadata, &self.cluster_id)?;

        if self.peers.notifiable().borrow().contains(&from) {
            return Err(metadata::removed(self.forks.get(&from)));
        }
        let is_removed = membership.removed.contains(&from);
        if is_removed {
            // `consensus` allows a removal notice when it sees a message from the removed member.
            // Inject one, because the call may be addressed to a former member and fail below.
            let probe = Message::empty(MessageKind::HeartbeatResponse, from, local_id, 0);
            self.step(probe).await?;
        }

        metadata::check_receiver(metadata, local_id)?;
        let member = membership.members.get(&from);
        if member.is_some_and(|member| (self.node_of)(call).as_ref() != Some(&member.node_id)) {
            let text = format!("raft member {from} is a different node from the caller");
            return Err(Status::permission_denied(text));
        }

        // Record the address that the sender advertises.
        let addr = metadata::addr(metadata);
        if addr.is_empty() || is_removed {
            return Ok(from);
        }
        if member.is_none() {
            // The leader may be one that this member has not heard of yet.
            self.peers.learn(from, addr);
        } else if let Some(original) = self.peers.original(from, addr).await {
            return Err(metadata::duplicate(&original));
        } else {
            self.peers.record_advertised(from, addr);
        }
        Ok(from)
    }

    /// Like [`Self::check`], but rejects every removed member.
    async fn check_member(
        &self,
        metadata: &MetadataMap,
        call: &Extensions,
    ) -> Result<RaftId, Status> {
        let from = self.check(metadata, call).await?;
        if self.handle.status_now().membership.removed.contains(&from) {
            Err(metadata::leaving())
        } else {
            Ok(from)
        }
    }

    fn accept(
        &self,
        message: wire::swarm::v1::RaftMessage,
        from: RaftId,
    ) -> Result<Message, Status> {
        let message =
            convert::from_wire(message).map_err(|e| Status::invalid_argument(e.to_string()))?;
        if message.from != from || message.to != self.handle.id() {
            return Err(Status::invalid_argument("the message names other members than its call"));
        }
        Ok(message)
    }

    async fn step(&self, message: Message) -> Result<(), Status> {
        let stopped = |_| Status::unavailable("this manager is stopping");
        self.handle.step(message).await.map_err(stopped)
    }
}

impl RaftTransport for RaftService {
    async fn identify(
        &self,
        _: Request<RaftIdentifyRequest>,
    ) -> Result<Response<RaftIdentity>, Status> {
        let identity = self.peers.identity();
        Ok(Response::new(RaftIdentity {
            raft_id: identity.raft_id.get(),
            addr: identity.addr.clone(),
        }))
    }

    async fn messages(
        &self,
        request: Request<Streaming<RaftMessageBatch>>,
    ) -> Result<Response<RaftMessagesEnd>, Status> {
        let from = self.check(request.metadata(), request.extensions()).await?;
        let _incoming = ProbeOnDrop(self, from);
        let mut notifiable = self.peers.notifiable();
        let mut batches = request.into_inner();

        loop {
            let batch = tokio::select! {
                biased;
                _ = notifiable.wait_for(|removed| removed.contains(&from)) => {
                    return Err(metadata::removed(self.forks.get(&from)));
                }
                batch = batches.message() => batch?,
            };
            let Some(batch) = batch else {
                return Ok(Response::new(RaftMessagesEnd {}));
            };

            for message in batch.messages {
                let message = self.accept(message, from)?;
                if message.kind == MessageKind::Snapshot {
                    let text = "a snapshot travels by the Snapshot call";
                    return Err(Status::invalid_argument(text));
                }
                self.step(message).await?;
            }
        }
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<RaftSnapshotChunk>>,
    ) -> Result<Response<RaftSnapshotProgress>, Status> {
        let from = self.check_member(request.metadata(), request.extensions()).await?;
        let mut chunks = request.into_inner();
        let head = chunks.message().await?;
        let Some(RaftSnapshotChunk { id: Some(id), message: Some(message), offset, data }) = head
        else {
            return Err(Status::invalid_argument("the first chunk lacks the snapshot's identity"));
        };

        let id = convert::snapshot_id_from_wire(&id);
        let message = self.accept(message, from)?;
        let announced = message.snapshot.as_ref().map(|meta| (meta.term, meta.index));
        if announced != Some((id.term, id.index)) {
            return Err(Status::invalid_argument("the message announces another snapshot"));
        }

        let Ok(_guard) = self.receiving.try_lock() else {
            return Err(Status::unavailable("another snapshot is being received"));
        };
        if self.find(id)?.is_none() {
            let snapshots = self.snapshots.clone();
            let opened = blocking(move || snapshots.receive(id)).await?;
            let receiver = receive(opened, offset, data, &mut chunks).await?;
            if !receiver.is_complete() {
                let offset = receiver.offset();
                return Ok(Response::new(RaftSnapshotProgress { offset, installed: false }));
            }
            blocking(move || receiver.finish()).await?;
        }

        self.step(message).await?;
        Ok(Response::new(RaftSnapshotProgress { offset: id.file_bytes, installed: true }))
    }

    async fn snapshot_status(
        &self,
        request: Request<RaftSnapshotId>,
    ) -> Result<Response<RaftSnapshotProgress>, Status> {
        self.check_member(request.metadata(), request.extensions()).await?;
        let id = convert::snapshot_id_from_wire(request.get_ref());
        if self.find(id)?.is_some() {
            let offset = id.file_bytes;
            return Ok(Response::new(RaftSnapshotProgress { offset, installed: false }));
        }
        let Ok(_guard) = self.receiving.try_lock() else {
            return Err(Status::unavailable("another snapshot is being received"));
        };
        let snapshots = self.snapshots.clone();
        let offset = blocking(move || snapshots.receive(id).map(|r| r.offset())).await?;
        Ok(Response::new(RaftSnapshotProgress { offset, installed: false }))
    }
}

impl RaftService {
    /// Returns the snapshot if the complete file is already stored.
    fn find(
        &self,
        id: disk_storage::SnapshotId,
    ) -> Result<Option<disk_storage::SnapshotInfo>, Status> {
        let list = self.snapshots.list().map_err(refuse)?;
        Ok(list.into_iter().find(|info| info.id == id))
    }
}

/// Writes chunks until the stream ends.
async fn receive(
    mut receiver: SnapshotReceiver,
    mut offset: u64,
    mut data: bytes::Bytes,
    chunks: &mut Streaming<RaftSnapshotChunk>,
) -> Result<SnapshotReceiver, Status> {
    loop {
        receiver = blocking(move || receiver.write_at(offset, &data).map(|()| receiver)).await?;
        match chunks.message().await? {
            Some(chunk) => (offset, data) = (chunk.offset, chunk.data),
            None => return Ok(receiver),
        }
    }
}

/// Runs disk work off the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, Status> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(refuse),
        Err(e) => Err(Status::internal(e.to_string())),
    }
}

fn refuse(error: SnapshotError) -> Status {
    match error {
        SnapshotError::Full { .. } => Status::resource_exhausted(error.to_string()),
        SnapshotError::WrongOffset { .. } => Status::out_of_range(error.to_string()),
        SnapshotError::Damaged { .. } => Status::data_loss(error.to_string()),
        SnapshotError::Io { .. } | SnapshotError::NoKey { .. } => {
            Status::internal(error.to_string())
        }
    }
}
