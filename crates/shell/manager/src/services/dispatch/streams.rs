//! The open streams to agents. Each buffers one message, and signals when it can take the next.
//!
//! A stream is a channel with one slot. While the slot is free, its permit is in `permits`, so the
//! dispatcher sends without waiting. Sending moves the stream to `waiting`. When the agent has read
//! the message, [`Streams::next_ready`] moves it back.

use std::collections::BTreeMap;

use dispatcher::StreamId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use raft_store::quorum::BoxFuture;
use tokio::sync::mpsc::{OwnedPermit, Sender};
use tonic::Status;
use wire::api;

use super::{AssignmentsOut, SessionOut};

type Item<T> = Result<T, Status>;

enum SendPermit {
    Session(OwnedPermit<Item<api::SessionMessage>>),
    Assignments(OwnedPermit<Item<api::AssignmentsMessage>>),
    /// The agent has disconnected.
    Gone,
}

impl SendPermit {
    /// Ends the stream with an error.
    fn end(self, status: Status) {
        match self {
            Self::Session(permit) => drop(permit.send(Err(status))),
            Self::Assignments(permit) => drop(permit.send(Err(status))),
            Self::Gone => {}
        }
    }
}

/// The open streams, by ID.
#[derive(Default)]
pub(super) struct Streams {
    /// Streams that can take a message.
    permits: BTreeMap<StreamId, SendPermit>,
    /// Streams to close after their buffered message is read.
    ending: BTreeMap<StreamId, Status>,
    /// Streams whose buffered message is unread.
    waiting: FuturesUnordered<BoxFuture<'static, (StreamId, SendPermit)>>,
    /// Each future completes when its stream's receiver is dropped, even if the stream is idle.
    disconnects: FuturesUnordered<BoxFuture<'static, StreamId>>,
    last_id: u64,
}

impl Streams {
    pub(super) fn add_session(&mut self, out: SessionOut) -> StreamId {
        let id = self.register(&out);
        self.insert(id, out.try_reserve_owned().map_or(SendPermit::Gone, SendPermit::Session))
    }

    pub(super) fn add_assignments(&mut self, out: AssignmentsOut) -> StreamId {
        let id = self.register(&out);
        self.insert(id, out.try_reserve_owned().map_or(SendPermit::Gone, SendPermit::Assignments))
    }

    /// Allocates a stream ID, and starts to watch for the agent's disconnection.
    fn register<T: Send + 'static>(&mut self, out: &Sender<T>) -> StreamId {
        self.last_id += 1;
        let id = StreamId(self.last_id);

        let out = out.clone();
        self.disconnects.push(Box::pin(async move {
            out.closed().await;
            id
        }));
        id
    }

    fn insert(&mut self, id: StreamId, permit: SendPermit) -> StreamId {
        self.permits.insert(id, permit);
        id
    }

    pub(super) fn send_session(&mut self, id: StreamId, message: api::SessionMessage) {
        match self.permits.remove(&id) {
            Some(SendPermit::Session(permit)) => {
                self.wait_for_permit(id, permit.send(Ok(message)), SendPermit::Session)
            }
            other => self.report_disconnected(id, other),
        }
    }

    pub(super) fn send_assignments(&mut self, id: StreamId, message: api::AssignmentsMessage) {
        match self.permits.remove(&id) {
            Some(SendPermit::Assignments(permit)) => {
                self.wait_for_permit(id, permit.send(Ok(message)), SendPermit::Assignments);
            }
            other => self.report_disconnected(id, other),
        }
    }

    fn wait_for_permit<T: Send + 'static>(
        &mut self,
        id: StreamId,
        out: Sender<Item<T>>,
        permit: fn(OwnedPermit<Item<T>>) -> SendPermit,
    ) {
        self.waiting.push(Box::pin(async move {
            (id, out.reserve_owned().await.map_or(SendPermit::Gone, permit))
        }));
    }

    /// Makes [`Self::next_ready`] report the stream as disconnected.
    fn report_disconnected(&mut self, id: StreamId, permit: Option<SendPermit>) {
        debug_assert!(matches!(permit, Some(SendPermit::Gone)), "one message at a time on {id:?}");
        self.waiting.push(Box::pin(std::future::ready((id, SendPermit::Gone))));
    }

    /// Closes a stream with an error, which follows any buffered message.
    pub(super) fn close(&mut self, id: StreamId, status: Status) {
        match self.permits.remove(&id) {
            Some(permit) => permit.end(status),
            None => drop(self.ending.insert(id, status)),
        }
    }

    /// Waits for a stream that can take a message (`true`) or whose agent has disconnected
    /// (`false`).
    pub(super) async fn next_ready(&mut self) -> (StreamId, bool) {
        loop {
            // Biased, so that a stream gets its permit back before its closure is handled.
            let (id, permit) = tokio::select! {
                biased;
                Some(taken) = self.waiting.next() => taken,
                Some(id) = self.disconnects.next() => match self.permits.remove(&id) {
                    Some(_) => (id, SendPermit::Gone),
                    None => continue,
                },
                else => std::future::pending().await,
            };

            match (self.ending.remove(&id), permit) {
                (Some(status), permit) => permit.end(status),
                (None, SendPermit::Gone) => return (id, false),
                (None, permit) => {
                    self.permits.insert(id, permit);
                    return (id, true);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::sync::mpsc;

    fn message(session: &str) -> api::SessionMessage {
        api::SessionMessage { session_id: session.into(), ..Default::default() }
    }

    #[tokio::test]
    async fn close_delivers_the_buffered_message_before_the_error() {
        let mut streams = Streams::default();
        let (out, mut agent) = mpsc::channel(1);
        let id = streams.add_session(out);
        streams.send_session(id, message("a"));
        streams.close(id, Status::aborted("over"));
        assert_eq!(agent.recv().await.unwrap().unwrap().session_id, "a");
        let ended = async { while let Some(Ok(_)) = agent.recv().await {} };
        tokio::select! {
            () = ended => {}
            (id, _) = streams.next_ready() => panic!("{id:?} is closed already"),
        }
        assert!(streams.permits.is_empty() && streams.ending.is_empty());
    }

    #[tokio::test]
    async fn closed_stream_leaves_no_state() {
        let mut streams = Streams::default();
        let (out, mut agent) = mpsc::channel(1);
        let id = streams.add_session(out);
        streams.close(id, Status::aborted("over"));
        assert_eq!(agent.recv().await.unwrap().unwrap_err().message(), "over");
        // As the server does with a stream that has ended with an error.
        drop(agent);
        assert_eq!(streams.next_ready().now_or_never(), None);
        assert!(
            streams.permits.is_empty()
                && streams.ending.is_empty()
                && streams.disconnects.is_empty()
        );
    }

    #[tokio::test]
    async fn detects_a_disconnect_on_an_idle_stream() {
        let mut streams = Streams::default();
        let (out, agent) = mpsc::channel(1);
        let id = streams.add_session(out);
        drop(agent);
        assert_eq!(streams.next_ready().now_or_never(), Some((id, false)));
        assert!(streams.permits.is_empty());
    }

    #[tokio::test]
    async fn detects_a_disconnect_at_the_next_message() {
        let mut streams = Streams::default();
        let (out, agent) = mpsc::channel(1);
        let id = streams.add_session(out);
        drop(agent);
        streams.send_session(id, message("a"));
        assert_eq!(streams.next_ready().await, (id, false));
        assert!(streams.permits.is_empty());
    }
}
