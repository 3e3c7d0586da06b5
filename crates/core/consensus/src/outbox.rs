//! Holds outgoing messages until the writes that they depend on are durable.
//!
//! Append responses and election messages depend on all earlier writes. A leader's messages depend
//! only on its term and vote. See "Messages that wait for the disk" in `design/consensus.md`.

use std::collections::VecDeque;

use crate::types::{Message, MessageKind, SnapshotMeta};

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Number of the newest write.
    newest: u64,
    /// Number of the newest write that changed term or vote.
    newest_vote: u64,
    /// Number up to which writes are durable.
    durable: u64,
    /// The commit index in each write that is not durable yet.
    commits: VecDeque<AfterWrite<u64>>,
    durable_commit: u64,
    held: VecDeque<AfterWrite<Message>>,
    /// Received snapshots that were given to the writer.
    snapshots: VecDeque<AfterWrite<SnapshotMeta>>,
}

/// A value that takes effect once the write with this number is durable.
#[derive(Debug)]
struct AfterWrite<T> {
    number: u64,
    value: T,
}

// === impl Outbox ===

impl Outbox {
    /// Creates an outbox for a log whose stored commit index is `durable_commit`.
    pub(crate) fn new(durable_commit: u64) -> Self {
        Self { durable_commit, ..Self::default() }
    }

    /// Records a write that was given to the log writer.
    pub(crate) fn record_write(&mut self, number: u64, changes_vote: bool, commit: u64) {
        assert!(number > self.newest, "numbers of writes rise");
        self.newest = number;
        assert!(commit >= self.durable_commit, "the commit index on disk never falls");
        self.commits.push_back(AfterWrite { number, value: commit });
        if changes_vote {
            self.newest_vote = number;
        }
    }

    /// Records that a write includes a received snapshot.
    pub(crate) fn record_snapshot_write(&mut self, number: u64, snapshot: SnapshotMeta) {
        self.snapshots.push_back(AfterWrite { number, value: snapshot });
    }

    /// Whether every write is durable.
    pub(crate) fn is_durable(&self) -> bool {
        self.durable == self.newest
    }

    /// Number up to which writes are durable.
    pub(crate) fn durable_number(&self) -> u64 {
        self.durable
    }

    /// Commit index that a restart would find.
    pub(crate) fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    /// Whether a received snapshot is not yet durable.
    pub(crate) fn is_installing(&self) -> bool {
        !self.snapshots.is_empty()
    }

    /// Adds a message to `send` if the writes that it depends on are durable, and holds it
    /// otherwise.
    pub(crate) fn post(&mut self, message: Message, send: &mut Vec<Message>) {
        let needed_write =
            if depends_on_log(message.kind) { self.newest } else { self.newest_vote };
        if needed_write <= self.durable {
            send.push(message);
        } else {
            self.held.push_back(AfterWrite { number: needed_write, value: message });
        }
    }

    /// Marks the writes up to `number` as durable and releases their messages. Returns the newest
    /// snapshot among them.
    pub(crate) fn mark_durable(
        &mut self,
        number: u64,
        send: &mut Vec<Message>,
    ) -> Option<SnapshotMeta> {
        assert!(number <= self.newest, "write {number} was reported durable and never given out");
        self.durable = self.durable.max(number);
        if let Some(commit) = drain_durable(&mut self.commits, self.durable) {
            self.durable_commit = commit;
        }

        // Held messages are not sorted by write, so rotate once through all of them.
        for _ in 0..self.held.len() {
            let Some(held) = self.held.pop_front() else { break };
            if held.number <= self.durable {
                send.push(held.value);
            } else {
                self.held.push_back(held);
            }
        }
        assert!(!self.is_durable() || self.held.is_empty(), "messages are held for writes alone");

        drain_durable(&mut self.snapshots, self.durable)
    }
}

/// Removes the values of the writes up to `durable` from a sorted queue, and returns the newest.
fn drain_durable<T>(queue: &mut VecDeque<AfterWrite<T>>, durable: u64) -> Option<T> {
    let count = queue.partition_point(|pending| pending.number <= durable);
    queue.drain(..count).next_back().map(|pending| pending.value)
}

/// Returns whether a message depends on entries or a vote that its sender has just written.
///
/// A leader's appends do not, because it counts itself only once its own write is durable.
/// Heartbeats and their responses depend only on the term, so a slow disk does not look like a dead
/// member.
fn depends_on_log(kind: MessageKind) -> bool {
    match kind {
        MessageKind::Append
        | MessageKind::Heartbeat
        | MessageKind::HeartbeatResponse
        | MessageKind::Snapshot
        | MessageKind::TimeoutNow => false,
        MessageKind::AppendResponse
        | MessageKind::RequestVote
        | MessageKind::RequestVoteResponse
        | MessageKind::RequestPreVote
        | MessageKind::RequestPreVoteResponse => true,
    }
}
