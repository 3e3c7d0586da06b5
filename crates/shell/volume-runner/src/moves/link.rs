//! The stream between the two nodes of a move, which the leader relays.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use rpc::v1::backups_client::BackupsClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use wire::swarm::v1::TransferFrame;

use crate::job::Job;
use crate::node::RETRY_DELAY;

/// How long a node waits for the other before it tries again, perhaps with another leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

const FRAME_BYTES: usize = 256 << 10;
const QUEUE: usize = 4;

/// Opens streams, on a connection that heartbeats do not share.
pub(super) struct Connector<'a> {
    job: &'a Job,
    channel: Option<Channel>,
}

pub(super) struct Link {
    outgoing: mpsc::Sender<TransferFrame>,
    incoming: Streaming<TransferFrame>,
}

impl<'a> Connector<'a> {
    pub(super) fn new(job: &'a Job) -> Self {
        Self { job, channel: None }
    }

    /// Sends a frame, if there is one, and returns the other node's first frame.
    pub(super) async fn connect(
        &mut self,
        first: Option<TransferFrame>,
    ) -> Option<(Link, TransferFrame)> {
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(self.try_connect(first))).await;
        if matches!(connected, Ok(None)) {
            sleep(RETRY_DELAY).await;
        }
        let connected = connected.ok().flatten();
        if connected.is_none() {
            self.channel = None;
        }
        connected
    }

    async fn try_connect(&mut self, first: Option<TransferFrame>) -> Option<(Link, TransferFrame)> {
        if self.channel.is_none() {
            self.channel = (self.job.node.dial.0)().await;
        }
        let hello =
            TransferFrame { operation_id: self.job.operation.id.to_string(), ..<_>::default() };
        let (outgoing, frames) = mpsc::channel(QUEUE);
        for frame in [hello].into_iter().chain(first) {
            outgoing.send(frame).await.ok()?;
        }
        let mut client = BackupsClient::new(self.channel.clone()?);
        let opened = client.transfer(ReceiverStream::new(frames)).await;
        let incoming = opened.ok()?.into_inner();
        let mut link = Link { outgoing, incoming };
        let frame = link.next().await?;
        Some((link, frame))
    }
}

impl Link {
    /// `None` once the stream has ended or broken.
    pub(super) async fn next(&mut self) -> Option<TransferFrame> {
        self.incoming.message().await.ok().flatten()
    }

    /// Acknowledges a step with an empty frame. If that is lost, the source repeats its request.
    pub(super) async fn confirm(&self) {
        let _the_source_asks_again = self.outgoing.send(TransferFrame::default()).await;
    }

    /// Connects a socket to the other node until both have closed it. Counts what is sent.
    pub(super) async fn relay(self, socket: UnixStream, sent: &AtomicU64) {
        let (mut reader, mut writer) = socket.into_split();
        let outgoing = self.outgoing;
        let mut incoming = self.incoming;

        let send = async move {
            loop {
                let mut data = BytesMut::with_capacity(FRAME_BYTES);
                let Ok(count @ 1..) = reader.read_buf(&mut data).await else {
                    break;
                };
                sent.fetch_add(count as u64, Ordering::Relaxed);
                let frame = TransferFrame { data: data.freeze(), ..TransferFrame::default() };
                if outgoing.send(frame).await.is_err() {
                    break;
                }
            }

            // The leader ends both streams once it has forwarded the last frame.
            drop(outgoing);
            std::future::pending::<()>().await;
        };

        let receive = async {
            while let Ok(Some(frame)) = incoming.message().await {
                // Ignore write errors: the program may have exited while its last output, such as
                // an error message, is still being sent.
                let _discarded = writer.write_all(&frame.data).await;
            }
        };

        tokio::select! {
            () = send => {}
            () = receive => {}
        }
    }
}
