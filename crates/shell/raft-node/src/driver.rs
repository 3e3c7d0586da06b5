//! The raft thread, which owns the [`Consensus`] state machine.
//!
//! It waits for an input, drains all pending inputs, and then performs the effects. Inputs that are
//! handled together share one write. It never blocks on the disk, a peer or the state machine,
//! which have their own threads and tasks.
//!
//! # A full disk
//!
//! While the disk has no space for entries, this member:
//! - rejects proposals, and transfers leadership to another voter;
//! - drops entries from the leader, which resends them later;
//! - receives a snapshot only if the reserve stays free, and removes older ones;
//! - writes its own snapshot only if half of the reserve stays free;
//! - keeps voting and answering heartbeats, because the hard state is small and may use the
//!   reserve. Not voting could cause needless quorum loss, and a vote implies nothing about
//!   unacknowledged entries.
//!
//! It recovers automatically when space is freed.

use std::collections::BTreeMap;
use std::mem::{Discriminant, discriminant};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use consensus::{
    Apply, Chains, Consensus, Effects, Input, Message, MessageKind, MessageRefused, Persist,
    RaftId, Role, SnapshotMeta,
};
use disk_storage::{SnapshotError, SnapshotInfo, SnapshotMark, SnapshotStore};
use tokio::sync::{mpsc, watch};
use tokio::time::{self, sleep_until};

use crate::api::{Config, Disk, Failure, ProposeError, Status, Stopped};
use crate::apply_thread::ApplyTask;
use crate::events::{Event, EventSender};
use crate::handle::{Control, Proposal, ReadReply};
use crate::log_thread::{DiskGauge, LogTask, Space};
use crate::peers::Peers;
use crate::requests::{Requests, Waiter};
use crate::snapshotter::{self, SnapshotPolicy};
use crate::ticker::Ticker;

/// The maximum number of inputs drained from one queue, so that it cannot starve the others.
const DRAIN_MAX: usize = 1_024;
/// Proposals are rejected while more committed entries than this wait to be applied. This bounds
/// memory when the state machine cannot keep up.
const APPLY_LAG_ENTRIES_MAX: u64 = 65_536;
/// With this many uncommitted entries, a leader delays new proposals until earlier entries commit
/// or until the next tick. The delayed proposals then share one write and one message on every
/// member.
const BATCH_FROM_ENTRIES: u64 = 8;
/// After the state shrinks, the compacted entries kept in memory are limited to the snapshot's
/// size, or to this if it is larger.
const KEPT_BYTES_MIN: u64 = 1 << 20;
/// Ticks between attempts to transfer leadership while the disk is full.
const TRANSFER_TICKS: u64 = 20;

/// The queues from other threads and tasks.
pub(crate) struct Inbox {
    pub(crate) events: mpsc::UnboundedReceiver<Event>,
    pub(crate) messages: mpsc::Receiver<Message>,
    pub(crate) controls: mpsc::Receiver<Control>,
    pub(crate) proposals: mpsc::Receiver<Proposal>,
    pub(crate) reads: mpsc::Receiver<ReadReply>,
}

/// The state of the raft thread.
pub(crate) struct Driver {
    pub(crate) config: Config,
    pub(crate) consensus: Consensus,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) log: mpsc::UnboundedSender<LogTask>,
    pub(crate) apply: mpsc::UnboundedSender<ApplyTask>,
    pub(crate) events: EventSender,
    pub(crate) gauge: DiskGauge,
    pub(crate) status: watch::Sender<Arc<Status>>,
    pub(crate) requests: Requests,
    pub(crate) chains: Chains,
    pub(crate) policy: SnapshotPolicy,
    /// The newest snapshot that is durable.
    pub(crate) newest: Option<SnapshotInfo>,
    /// Whether the state has shrunk substantially since the newest snapshot.
    pub(crate) has_shrunk: bool,
    pub(crate) applied: u64,
    pub(crate) delivered: u64,
    pub(crate) ticks: u64,
    /// The last reason for rejecting each peer's messages, which avoids repeated log lines.
    pub(crate) refusals: BTreeMap<RaftId, Discriminant<MessageRefused>>,
}

/// Why the loop ended.
pub(crate) type Ended = Result<(), Failure>;

enum Wakeup {
    Timer,
    Event(Event),
    Message(Message),
    Control(Control),
    Proposal(Proposal),
    Read(ReadReply),
    Closed,
}

// === impl Driver ===

impl Driver {
    /// Runs until asked to stop, until every handle is gone, or until something fails.
    pub(crate) async fn run(&mut self, inbox: &mut Inbox) -> Ended {
        let mut ticker = Ticker::new(self.config.tick, time::Instant::now());

        self.perform_effects()?;
        self.connect_to_voters();

        loop {
            let batching = self.is_batching();
            let wakeup = tokio::select! {
                biased;
                () = sleep_until(ticker.deadline()) => Wakeup::Timer,
                Some(event) = inbox.events.recv() => Wakeup::Event(event),
                Some(message) = inbox.messages.recv() => Wakeup::Message(message),
                control = inbox.controls.recv() => control.map_or(Wakeup::Closed, Wakeup::Control),
                Some(proposal) = inbox.proposals.recv(), if !batching => Wakeup::Proposal(proposal),
                Some(read) = inbox.reads.recv() => Wakeup::Read(read),
            };

            if self.handle_inputs(wakeup, inbox, &mut ticker)?.is_break() {
                return Ok(());
            }
            self.perform_effects()?;
        }
    }

    fn is_batching(&self) -> bool {
        let (last, committed) = (self.consensus.last_index(), self.consensus.commit_index());
        last >= committed + BATCH_FROM_ENTRIES && self.consensus.status().role == Role::Leader
    }

    /// Connects to all voters at startup, so that a member that was removed while it was down is
    /// notified before it takes part in an election.
    fn connect_to_voters(&self) {
        let membership = self.consensus.status().membership;
        for member in membership.voters.iter().filter(|id| **id != self.config.id) {
            self.peers.connect(*member);
        }
    }

    /// Handles the due ticks, the input that woke the thread, and all other pending inputs.
    fn handle_inputs(
        &mut self,
        wakeup: Wakeup,
        inbox: &mut Inbox,
        ticker: &mut Ticker,
    ) -> Result<ControlFlow<()>, Failure> {
        let now = time::Instant::now();
        let due_ticks = ticker.take_due(now);
        for _ in 0..due_ticks {
            self.tick();
        }

        let mut readers = Vec::new();
        let takes_proposals = due_ticks > 0 || matches!(wakeup, Wakeup::Proposal(_));
        match wakeup {
            Wakeup::Timer => {}
            Wakeup::Event(event) => self.event(event)?,
            Wakeup::Message(message) => {
                if self.is_heartbeat_of_leader(&message) {
                    ticker.defer(now);
                }
                self.message(message);
            }
            Wakeup::Control(control) => {
                if self.control(control).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Wakeup::Proposal(proposal) => self.propose(proposal),
            Wakeup::Read(read) => readers.push(read),
            Wakeup::Closed => return Ok(ControlFlow::Break(())),
        }

        // Take whatever else is queued, so that it shares one round of effects.
        while let Ok(event) = inbox.events.try_recv() {
            // The leader may have exited, and then the next tick starts an election.
            ticker.resume();
            self.event(event)?;
        }
        for message in drain(&mut inbox.messages) {
            self.message(message);
        }
        if takes_proposals || !self.is_batching() {
            drain(&mut inbox.proposals).for_each(|proposal| self.propose(proposal));
        }

        readers.extend(drain(&mut inbox.reads));
        if !readers.is_empty() {
            let id = self.requests.add_reads(readers);
            self.consensus.handle(Input::ReadIndex { id });
        }
        Ok(ControlFlow::Continue(()))
    }

    fn is_heartbeat_of_leader(&self, message: &Message) -> bool {
        message.kind == MessageKind::Heartbeat
            && self.status.borrow().leader_id == Some(message.from)
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.consensus.handle(Input::Tick);
        self.requests.forget_abandoned();
        if self.gauge.is_full()
            && self.consensus.status().role == Role::Leader
            && self.ticks.is_multiple_of(TRANSFER_TICKS)
        {
            // The result is ignored. Without a successor, this member remains the leader.
            let id = self.requests.anonymous();
            self.consensus.handle(Input::TransferLeader { id, to: None });
        }
        self.maybe_snapshot();
    }

    /// The only voter has nobody to transfer leadership to, so it continues on its ballast.
    fn disk(&self) -> Disk {
        let is_only_voter =
            || self.consensus.status().membership.voters.iter().eq([&self.config.id]);
        match self.gauge.space() {
            Space::Enough => Disk::Ok,
            Space::OnlyBallast if is_only_voter() => Disk::OnBallast,
            Space::OnlyBallast | Space::Exhausted => Disk::Full,
        }
    }

    fn message(&mut self, message: Message) {
        if self.gauge.is_full() && !message.entries.is_empty() {
            return;
        }
        self.consensus.handle(Input::Step(message));
    }

    fn propose(&mut self, proposal: Proposal) {
        let Proposal { term, chain, data, reply } = proposal;
        let refused = if self.chains.is_broken(chain) {
            Some(ProposeError::ChainBroken)
        } else if self.disk() == Disk::Full {
            Some(ProposeError::DiskFull)
        } else if self.delivered - self.applied > APPLY_LAG_ENTRIES_MAX {
            Some(ProposeError::Overloaded)
        } else {
            None
        };
        if let Some(why) = refused {
            self.chains.refused(chain);
            // The caller may have stopped waiting.
            let _gone = reply.send(Err(why));
            return;
        }

        let id = self.requests.add(Waiter::Proposal(reply));
        self.chains.propose(&mut self.consensus, chain, (id, term, data));
    }

    fn control(&mut self, control: Control) -> ControlFlow<()> {
        match control {
            Control::Change(change, reply) => {
                let id = self.requests.add(Waiter::Change(reply));
                self.consensus.handle(Input::Change { id, change });
            }
            Control::Transfer(to, reply) => {
                let id = self.requests.add(Waiter::Change(reply));
                self.consensus.handle(Input::TransferLeader { id, to });
            }
            Control::Retain(retention) => {
                self.policy.set_entries_max(retention.snapshot_entries);
                self.config.retention = retention;
            }
            Control::Shrunk => {
                if self.newest.as_ref().map_or(0, |newest| newest.id.index) < self.applied {
                    self.has_shrunk = true;
                    self.policy.want();
                }
            }
            // If the log thread has exited, its failure event follows.
            Control::Reseal(reply) => drop(self.log.send(LogTask::Reseal(reply))),
            Control::Shutdown => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    fn event(&mut self, event: Event) -> Ended {
        match event {
            Event::Persisted { number } => self.consensus.handle(Input::Persisted { number }),
            Event::Applied { index, entries, bytes } => {
                self.applied = index;
                self.policy.applied(entries, bytes);
                self.consensus.handle(Input::Applied { index });
                self.requests.applied(index);
                self.maybe_snapshot();
            }
            Event::Restored(info) => {
                let store = self.snapshots.clone();
                let keep = self.config.retention.keep_snapshots;
                snapshotter::prune(store, info.id.index, keep, &*self.config.threads);
                self.newest = Some(info);
                self.policy.restored();
            }
            Event::Captured { index, source } => match self.consensus.snapshot_meta() {
                // Events are ordered, so the applied index normally equals that of the capture.
                Some(meta) if meta.index == index => {
                    let store = self.snapshots.clone();
                    let keep = self.config.retention.keep_snapshots;
                    let events = self.events.clone();
                    let threads = &*self.config.threads;
                    snapshotter::write((store, keep), meta, source, events, threads);
                }
                _ => self.policy.missed(Instant::now()),
            },
            Event::Written { meta, result } => self.snapshot_written(meta, result),
            // The next published status includes the disk's state.
            Event::DiskChanged => self.truncate_if_disk_full(),
            Event::Failed(failure) => return Err(failure),
            Event::Unreachable(member) => self.consensus.handle(Input::Unreachable(member)),
            Event::SnapshotSent { to, ok } => {
                self.consensus.handle(Input::SnapshotSent { to, ok });
            }
            Event::RemovalNotice { by, fork } => {
                self.consensus.handle(Input::RemovalNotice { by, fork });
            }
            Event::PeerExited(member) => self.consensus.handle(Input::PeerExited(member)),
            Event::DuplicateNotice { original } => {
                // Two instances that start together may both be rejected. The one at the address in
                // the membership stays.
                let membership = self.consensus.status().membership;
                let member = membership.members.get(&self.config.id);
                if member.is_some_and(|member| member.addr == original) {
                    return Err(Failure::Duplicate { original });
                }
            }
        }
        Ok(())
    }

    fn maybe_snapshot(&mut self) {
        let last_bytes = self.newest.as_ref().map_or(0, |last| last.id.file_bytes);
        if self.policy.begin(Instant::now(), last_bytes) {
            // If the apply thread has exited, its failure event follows.
            let _gone = self.apply.send(ApplyTask::Capture);
        }
    }

    fn snapshot_written(
        &mut self,
        meta: SnapshotMeta,
        result: Result<SnapshotInfo, SnapshotError>,
    ) {
        let info = match result {
            Ok(info) => info,
            Err(error) => {
                if self.policy.failed(Instant::now()) {
                    tracing::warn!(index = meta.index, %error, "snapshot could not be written");
                }
                return;
            }
        };
        self.policy.finished();

        // A received snapshot may have superseded this one in the log. `newest` does not show that
        // until the state machine has restored it.
        let replaced = self.consensus.first_index() > meta.index + 1;
        let newest = self.newest.as_ref();
        if replaced || newest.is_some_and(|newest| newest.id.index >= meta.index) {
            return;
        }

        let mut keep_entries = self.entries_to_keep(meta.index);
        let keep_from = meta.index.saturating_sub(keep_entries) + 1;
        if std::mem::take(&mut self.has_shrunk) {
            // Keep no more bytes of entries than the snapshot has. For a follower that lags
            // further, the snapshot is the smaller transfer.
            let bytes = info.id.file_bytes.max(KEPT_BYTES_MIN);
            keep_entries = keep_entries.min(self.consensus.entries_within(meta.index, bytes));
        }

        self.newest = Some(info);
        let mark = SnapshotMark { index: meta.index, term: meta.term };
        self.consensus.handle(Input::Compact { snapshot: meta, keep_entries });
        // If the log thread has exited, its failure event follows.
        let _gone = self.log.send(LogTask::Truncate { mark, keep_from });
    }

    /// Returns how many entries to keep before a new snapshot at `index`. They include those for
    /// slow followers, and all since the previous snapshot (or the start of the log), in case the
    /// new snapshot turns out to be damaged.
    fn entries_to_keep(&self, index: u64) -> u64 {
        let for_followers = self.config.retention.keep_entries;
        if self.gauge.is_full() {
            // The log has to shrink before it can take entries again.
            return for_followers;
        }
        let before = self.newest.as_ref().map_or(0, |newest| newest.id.index);
        for_followers.max(index.saturating_sub(before))
    }

    /// On a full disk, truncates the log to what slow followers need. This cannot wait for the next
    /// snapshot, because nothing is proposed while the disk is full.
    fn truncate_if_disk_full(&self) {
        let newest = self.newest.as_ref().filter(|_| self.gauge.is_full());
        let Some(SnapshotInfo { id, .. }) = newest else {
            return;
        };
        let mark = SnapshotMark { index: id.index, term: id.term };
        let keep_from = id.index.saturating_sub(self.config.retention.keep_entries) + 1;
        // If the log thread has exited, its failure event follows.
        let _gone = self.log.send(LogTask::Truncate { mark, keep_from });
    }

    /// Performs all pending effects, in the order that `consensus` requires.
    fn perform_effects(&mut self) -> Ended {
        while let Some(effects) = self.consensus.ready() {
            let Effects {
                persist,
                send,
                apply,
                reads,
                rejected,
                refused,
                notify_removed,
                want_snapshot,
                status,
            } = effects;

            self.persist(persist);
            self.send(send);
            if let Some(status) = status {
                self.peers.membership(&status.membership);
                // Publish before answering callers, so that the status shows an acknowledged
                // change.
                self.publish();
            }

            self.deliver(apply);
            if !reads.is_empty() {
                // Publish first, so that a reader sees its index as applied.
                self.publish();
            }
            for read in reads {
                self.requests.read_ready(read.id, read.index);
            }

            for (id, why) in rejected {
                self.requests.reject(id, why);
            }
            for member in notify_removed {
                self.peers.notify_removed(member);
            }
            for (peer, why) in refused {
                self.refused(peer, why)?;
            }

            if want_snapshot {
                self.policy.want();
                self.maybe_snapshot();
            }
        }

        self.publish();
        Ok(())
    }

    fn refused(&mut self, peer: RaftId, why: MessageRefused) -> Ended {
        if let MessageRefused::LogLost(index) = why {
            return Err(Failure::OldCopy { leader: peer, index });
        }
        if why == MessageRefused::UnknownLeader && !self.config.was_forced {
            return Err(Failure::Outgrown { leader: peer });
        }

        // Log only changes, because a leader resends with every heartbeat.
        if self.refusals.insert(peer, discriminant(&why)) != Some(discriminant(&why)) {
            tracing::warn!(%peer, %why, "refused a raft message");
        }
        Ok(())
    }

    fn persist(&mut self, persist: Option<Persist>) {
        if let Some(persist) = persist {
            // If the log thread has exited, its failure event follows.
            let _gone = self.log.send(LogTask::Persist(persist));
        }
    }

    fn deliver(&mut self, apply: Vec<Apply>) {
        if apply.is_empty() {
            return;
        }

        let mut work = Vec::with_capacity(apply.len());
        for apply in apply {
            let on_applied = match &apply {
                Apply::Entry(entry) => {
                    self.delivered = entry.index;
                    entry.id.and_then(|id| self.requests.delivered(id, entry.index))
                }
                Apply::Snapshot(meta) => {
                    self.delivered = meta.index;
                    None
                }
            };
            work.push((apply, on_applied));
        }

        // If the apply thread has exited, its failure event follows.
        let _gone = self.apply.send(ApplyTask::Apply(work));
    }

    fn send(&mut self, messages: Vec<Message>) {
        let mut by_receiver: BTreeMap<RaftId, Vec<Message>> = BTreeMap::new();
        for message in messages {
            if message.kind == MessageKind::Snapshot {
                self.send_snapshot(message);
            } else {
                by_receiver.entry(message.to).or_default().push(message);
            }
        }
        for (to, messages) in by_receiver {
            self.peers.send(to, messages);
        }
    }

    fn send_snapshot(&mut self, message: Message) {
        let to = message.to;
        match self.snapshot_file(&message) {
            Some(file) => self.peers.send_snapshot(to, message, file),
            None => {
                self.policy.want();
                self.consensus.handle(Input::SnapshotSent { to, ok: false });
            }
        }
    }

    fn snapshot_file(&self, message: &Message) -> Option<disk_storage::SnapshotFile> {
        let meta = message.snapshot.as_ref()?;
        let info = self.newest.as_ref().filter(|info| info.id.index == meta.index)?;
        match self.snapshots.file(info) {
            Ok(file) => Some(file),
            Err(e) => {
                tracing::warn!(index = meta.index, error = %e, "snapshot cannot be sent");
                None
            }
        }
    }

    fn publish(&self) {
        let status = self.status_now();
        self.status.send_if_modified(|known| {
            let changed = **known != status;
            if changed {
                *known = Arc::new(status);
            }
            changed
        });
    }

    fn status_now(&self) -> Status {
        let raft = self.consensus.status();
        let others = raft.membership.members.keys().filter(|id| **id != self.config.id);
        let progress = others.filter_map(|id| Some((*id, self.consensus.progress(*id)?))).collect();
        let leader = raft.leader.and_then(|id| raft.membership.members.get(&id)).cloned();

        Status {
            id: self.config.id,
            role: raft.role,
            term: raft.term,
            leader_id: raft.leader,
            leader,
            ready_term: raft.ready_term,
            applied: self.applied,
            committed: self.consensus.commit_index(),
            last: self.consensus.last_index(),
            progress,
            removal: raft.removal,
            health: raft.health,
            disk: self.disk(),
            stopped: None,
            membership: raft.membership,
        }
    }

    /// Stops the other threads, closes the links, and publishes the final status. `helpers` is
    /// closed once those threads have exited.
    pub(crate) async fn finish(self, ended: Ended, mut helpers: mpsc::Receiver<()>) {
        // `Consensus` may be inconsistent after a panic, so start from the last published status.
        let mut status = Status::clone(&self.status.borrow());
        status.stopped = Some(match ended {
            Ok(()) => Stopped::Requested,
            Err(failure) => {
                tracing::error!(detail = %failure, "the raft replica has stopped");
                if !matches!(failure, Failure::Program(_)) {
                    status.disk = Disk::Failed(failure.to_string());
                }
                Stopped::Failed(failure)
            }
        });
        status.role = Role::Follower;
        status.ready_term = None;

        self.peers.close();
        let published = self.status.clone();
        // Closing their queues stops the threads. Queued writes are still completed.
        drop(self);
        helpers.recv().await;
        published.send_replace(Arc::new(status));
    }
}

/// Drains up to [`DRAIN_MAX`] items from a queue.
fn drain<T>(queue: &mut mpsc::Receiver<T>) -> impl Iterator<Item = T> + '_ {
    std::iter::from_fn(|| queue.try_recv().ok()).take(DRAIN_MAX)
}
