//! The ordered stream of messages to one peer.
//!
//! Messages that cannot be sent are dropped and the peer is reported unreachable: raft repairs what
//! is lost, and old messages are worth less than new ones. Never blocks the sender.

use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use consensus::Message;
use rpc::v1::raft_transport_client::RaftTransportClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wire::swarm::v1::RaftMessageBatch;

use super::metadata::{self, CallMetadata};
use super::reconnect;
use super::{Dial, convert};
use crate::handle::PeerReports;

/// The capacity of a peer's queue. Raft has at most a few hundred appends in flight to a member,
/// which leaves space for responses and heartbeats.
pub(super) const QUEUE_MESSAGES: usize = 4_096;
/// The number of batches buffered in the stream. It is small, so that any backlog stays in the
/// queue, which is cleared when the connection is lost.
const STREAM_BATCHES: usize = 4;
/// The size of entries at which no more messages are added to a batch.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_MESSAGES: usize = 256;

/// How long a closed link tries to flush its remaining messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// What a link needs besides its queue.
#[derive(Clone)]
pub(super) struct LinkContext {
    pub(super) metadata: CallMetadata,
    pub(super) addr: String,
    pub(super) dial: Arc<dyn Dial>,
    pub(super) reports: PeerReports,
}

/// Runs until the queue is closed.
pub(super) async fn run(context: LinkContext, mut queue: mpsc::Receiver<Message>) {
    let mut backoff = reconnect::backoff();
    // A new link connects immediately, even without a message.
    let mut first = None;
    loop {
        match connect_and_send(&context, first, &mut queue, &mut backoff).await {
            StreamEnd::QueueClosed => return,
            StreamEnd::Lost => {}
        }

        context.reports.unreachable(context.metadata.to);
        tokio::time::sleep(reconnect::next_delay(&mut backoff)).await;

        // Drop the outdated backlog. Raft resends what is still needed.
        while queue.try_recv().is_ok() {}
        first = queue.recv().await;
        if first.is_none() {
            return;
        }
    }
}

enum StreamEnd {
    QueueClosed,
    Lost,
}

async fn connect_and_send(
    context: &LinkContext,
    mut next: Option<Message>,
    queue: &mut mpsc::Receiver<Message>,
    backoff: &mut Backoff,
) -> StreamEnd {
    let channel = match context.dial.dial(&context.addr).await {
        Ok(channel) => channel,
        Err(error) => {
            let peer = context.metadata.to;
            tracing::debug!(%peer, addr = context.addr, %error, "dial failed");
            return StreamEnd::Lost;
        }
    };

    let mut client = RaftTransportClient::new(channel);
    let (batches, stream) = mpsc::channel(STREAM_BATCHES);
    let request = context.metadata.request(ReceiverStream::new(stream));
    let mut call = AbortOnDrop(tokio::spawn(async move { client.messages(request).await }));

    loop {
        let message = match next.take() {
            Some(message) => message,
            None => tokio::select! {
                message = queue.recv() => match message {
                    Some(message) => message,
                    None => {
                        drop(batches);
                        let _answer = tokio::time::timeout(FLUSH_TIMEOUT, &mut call.0).await;
                        return StreamEnd::QueueClosed;
                    }
                },
                answer = &mut call.0 => return handle_stream_end(context, answer),
            },
        };

        let batch = fill_batch(message, queue);
        tokio::select! {
            sent = batches.send(batch) => if sent.is_err() {
                return handle_stream_end(context, (&mut call.0).await);
            },
            answer = &mut call.0 => return handle_stream_end(context, answer),
        }
        backoff.reset();
    }
}

type Answer = Result<
    Result<tonic::Response<wire::swarm::v1::RaftMessagesEnd>, tonic::Status>,
    tokio::task::JoinError,
>;

fn handle_stream_end(context: &LinkContext, answer: Answer) -> StreamEnd {
    if let Ok(Err(status)) = answer {
        if let Some(notice) = metadata::notice(&status, context.metadata.to) {
            context.reports.events.send(notice);
        }
        let (peer, addr) = (context.metadata.to, &context.addr);
        tracing::debug!(%peer, addr, %status, "stream to peer ended");
    }
    StreamEnd::Lost
}

/// Builds a batch from `first` and the queued messages, in order.
fn fill_batch(first: Message, queue: &mut mpsc::Receiver<Message>) -> RaftMessageBatch {
    let mut bytes = convert::payload_bytes(&first);
    let mut messages = vec![convert::to_wire(first)];
    while bytes < BATCH_BYTES && messages.len() < BATCH_MESSAGES {
        let Ok(message) = queue.try_recv() else { break };
        bytes += convert::payload_bytes(&message);
        messages.push(convert::to_wire(message));
    }
    RaftMessageBatch { messages }
}

/// Aborts a link's gRPC call when dropped.
struct AbortOnDrop(tokio::task::JoinHandle<CallResult>);

type CallResult = Result<tonic::Response<wire::swarm::v1::RaftMessagesEnd>, tonic::Status>;

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
