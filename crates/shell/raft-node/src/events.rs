//! The events that other threads and tasks send to the raft thread.
//!
//! The queue is unbounded because each sender is bounded: the log thread answers writes that the
//! raft thread gave it, the apply thread likewise, and links report at most once for each batch.

use consensus::{RaftId, SnapshotMeta};
use disk_storage::{SnapshotError, SnapshotInfo};
use tokio::sync::mpsc;

use crate::api::{Failure, SnapshotSource};

/// Something that happened outside the raft thread.
pub(crate) enum Event {
    /// Everything up to this write is durable.
    Persisted { number: u64 },
    /// Entries up to `index`, `bytes` in all, are applied.
    Applied { index: u64, entries: u64, bytes: u64 },
    /// A received snapshot has been restored.
    Restored(SnapshotInfo),
    /// The state as of `index` is captured.
    Captured { index: u64, source: Box<dyn SnapshotSource> },
    /// Writing a snapshot has succeeded or failed.
    Written { meta: SnapshotMeta, result: Result<SnapshotInfo, SnapshotError> },
    /// The disk has become full, or has free space again.
    DiskChanged,
    /// A thread has failed.
    Failed(Failure),
    /// Messages to this member could not be sent.
    Unreachable(RaftId),
    /// A snapshot transfer is over.
    SnapshotSent { to: RaftId, ok: bool },
    /// A peer reports that this member was removed.
    RemovalNotice { by: RaftId, fork: Option<consensus::LogPosition> },
    /// A peer's process has exited.
    PeerExited(RaftId),
    /// A peer reports that this member is already running at another address.
    DuplicateNotice { original: String },
}

/// Sending side of the queue.
#[derive(Clone, Debug)]
pub(crate) struct EventSender(mpsc::UnboundedSender<Event>);

impl EventSender {
    pub(crate) fn send(&self, event: Event) {
        // The receiver is gone once the raft node has stopped.
        let _gone = self.0.send(event);
    }

    /// Returns whether the raft node has stopped.
    pub(crate) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Creates the event queue.
pub(crate) fn channel() -> (EventSender, mpsc::UnboundedReceiver<Event>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (EventSender(sender), receiver)
}
