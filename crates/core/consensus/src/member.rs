//! The state machine of one member.
//!
//! Inputs are passed to raft-rs. [`Consensus::ready`] collects the resulting work and returns it in
//! order, for the caller to perform.
//!
//! A log entry passes through these steps:
//!
//! 1. It is *written*: the caller gets it in a [`Persist`]. Messages that depend on the write wait
//!    in the [`Outbox`] until [`Input::Persisted`].
//! 2. It is *delivered* once it is committed: the caller gets it in [`Effects::apply`]. A
//!    membership change takes effect at this point.
//! 3. It is *applied* when the caller passes [`Input::Applied`]. Reads and snapshots wait for that.
//!
//! The modules `leader`, `removal` and `stall` have the other methods of [`Consensus`]. See
//! `design/consensus.md`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use raft::eraftpb::MessageType;
use raft::{RawNode, SnapshotStatus, StateRole};

use crate::codec;
use crate::config::{
    COMMIT_WRITE_TICKS, Config, ELECTION_TICKS, JOIN_TIMEOUT_TICKS, LEADERLESS_TICKS,
    REMOVAL_PROBE_TICKS,
};
use crate::convert;
use crate::log::MemLog;
use crate::logger;
use crate::outbox::Outbox;
use crate::patience::Patience;
use crate::requests::Requests;
use crate::stall::Watchdog;
use crate::start::{self, StartError};
use crate::types::{
    Apply, Committed, Effects, EntryKind, HardState, Health, Input, LogPosition, MemberChange,
    Membership, Message, MessageKind, MessageRefused, Payload, Persist, RaftId, Rejected, Removal,
    Restored, Role, SnapshotMeta, Status,
};
use crate::validate::{self, Receiver};
use crate::{ProposalId, RequestId};

/// One raft member.
pub struct Consensus {
    pub(crate) config: Config,
    pub(crate) raw: RawNode<MemLog>,
    pub(crate) requests: Requests,
    pub(crate) effects: Effects,
    /// The membership as of the last delivered entry.
    pub(crate) membership: Arc<Membership>,
    /// Set while this member leads.
    pub(crate) leadership: Option<LeaderState>,
    /// Ticks since the start.
    pub(crate) ticks: u64,
    pub(crate) outbox: Outbox,
    /// The membership at `applied`, followed by later ones.
    memberships: VecDeque<MembershipSince>,
    /// The last index that the caller has applied.
    pub(crate) applied: u64,
    /// The last index delivered to the caller for applying.
    pub(crate) delivered: u64,
    /// Hard state as given to the writer.
    written: HardState,
    /// Ticks for which the commit index has been newer than the written one.
    commit_unwritten_ticks: u64,
    pub(crate) removal: Removal,
    /// Index of the newest entry that removed a member.
    removed_until: u64,
    /// The tick of the last message from a leader.
    pub(crate) leader_seen_at: u64,
    /// The status that the caller was last given.
    reported_status: Option<Status>,
    pub(crate) watchdog: Watchdog,
    /// The last committed entry that may hold a proposal. The end of a snapshot counts as one.
    pub(crate) newest_write: LogPosition,
    /// The last removal notice that this member rejected.
    pub(crate) rejected_notice: Option<Rejection>,
    /// See [`Health::unknown_leader`].
    rejected_leader: Option<Rejection>,
    /// See [`Health::diverged_at`].
    diverged_at: Option<u64>,
    /// The shortened election timeout that applies after the leader's process has exited.
    early_election_timeout: Option<usize>,
    pub(crate) patience: Patience,
}

/// A membership, and the log index from which it applies.
struct MembershipSince {
    index: u64,
    membership: Arc<Membership>,
}

/// Whose message this member rejected, and when.
#[derive(Clone, Copy)]
pub(crate) struct Rejection {
    pub(crate) sender: RaftId,
    pub(crate) tick: u64,
}

/// State that exists only while this member is the leader.
#[derive(Debug)]
pub(crate) struct LeaderState {
    pub(crate) term: u64,
    /// The index of the empty entry that began the term.
    pub(crate) start: u64,
    /// When each member last answered, in ticks.
    pub(crate) last_response: BTreeMap<RaftId, u64>,
}

// === impl Consensus ===

impl Consensus {
    /// Starts a member from its stored state. The caller must have loaded the snapshot of
    /// `restored`, if there is one. [`Consensus::ready`] delivers the entries after it.
    pub fn new(config: Config, restored: Restored) -> Result<Self, StartError> {
        let snapshot = restored.snapshot.clone();
        let written = restored.hard_state;
        let log = start::checked_log(restored, &config.limits)?;
        let applied = log.snapshot_index();
        let raft_config = config.raft_config(applied);
        let commit = written.commit.max(applied);
        let raw = RawNode::new(&raft_config, log, &logger::logger(&config))
            .map_err(|error| StartError::Library(error.to_string()))?;

        let newest_write = snapshot.as_ref().map(SnapshotMeta::position).unwrap_or_default();
        let membership =
            Arc::new(snapshot.map_or_else(Membership::default, |snapshot| snapshot.membership));
        let mut member = Self {
            raw,
            requests: Requests::default(),
            effects: Effects::default(),
            memberships: VecDeque::from([MembershipSince {
                index: applied,
                membership: membership.clone(),
            }]),
            membership,
            leadership: None,
            ticks: 0,
            outbox: Outbox::new(commit),
            applied,
            delivered: applied,
            written,
            commit_unwritten_ticks: 0,
            removal: Removal::No,
            removed_until: applied,
            leader_seen_at: 0,
            reported_status: None,
            watchdog: Watchdog::default(),
            newest_write,
            rejected_notice: None,
            rejected_leader: None,
            diverged_at: None,
            early_election_timeout: None,
            patience: Patience::new(),
            config,
        };

        if member.membership.removed.contains(&member.config.raft_id) {
            member.note_removal(Removal::Lingering);
        }
        member.sync_with_raft();
        Ok(member)
    }

    /// Handles one input. The next [`Consensus::ready`] returns its effects.
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Tick => self.tick(),
            Input::Step(message) => self.step(message),
            Input::Propose { id, term, data } => {
                if let Err(reason) = self.propose(id, term, data) {
                    self.reject(id, reason);
                }
            }
            Input::ReadIndex { id } => {
                if let Err(reason) = self.check_leader().and_then(|()| self.requests.queue_read(id))
                {
                    self.reject(id, reason);
                }
            }
            Input::Change { id, change } => {
                if let Err(reason) = self.change_membership(id, &change) {
                    self.reject(id, reason);
                }
            }
            Input::TransferLeader { id, to } => {
                if let Err(reason) = self.transfer_leadership(to) {
                    self.reject(id, reason);
                }
            }
            Input::Persisted { number } => self.handle_persisted(number),
            Input::Applied { index } => self.handle_applied(index),
            Input::Unreachable(id) => self.raw.report_unreachable(id.get()),
            Input::SnapshotSent { to, ok } => {
                let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.raw.report_snapshot(to.get(), status);
            }
            Input::Compact { snapshot, keep_entries } => {
                assert!(snapshot.index <= self.applied, "a snapshot holds what was applied");
                self.raw.mut_store().compact(snapshot, keep_entries);
            }
            Input::RemovalNotice { by, fork } => self.handle_removal_notice(by, fork),
            Input::PeerExited(member) => self.handle_peer_exit(member),
        }
        self.sync_with_raft();
    }

    /// Returns the next batch of effects. Call it until it returns `None`.
    pub fn ready(&mut self) -> Option<Effects> {
        self.start_read_round();
        if self.raw.has_ready() || self.commit_unwritten_ticks >= COMMIT_WRITE_TICKS {
            self.process_raft_ready();
        }

        self.fail_lost_proposals();
        self.effects.reads = self.requests.take_ready_reads(self.applied);
        self.effects.want_snapshot |= self.wants_snapshot();
        self.effects.status = self.changed_status();
        (!self.effects.is_empty()).then(|| std::mem::take(&mut self.effects))
    }

    /// Returns the metadata for a snapshot of the applied state, or `None` if nothing is applied.
    pub fn snapshot_meta(&self) -> Option<SnapshotMeta> {
        let term = self.raw.raft.raft_log.term(self.applied).ok().filter(|term| *term > 0)?;
        let membership = &self.memberships.front()?.membership;
        Some(SnapshotMeta { index: self.applied, term, membership: Membership::clone(membership) })
    }

    /// Returns the first index in the log. After [`Input::Compact`], the caller may delete earlier
    /// entries from disk, but only those that its snapshot covers: a newer, received snapshot may
    /// not be durable yet.
    pub fn first_index(&self) -> u64 {
        self.raw.store().first()
    }

    /// How many entries, from `index` backwards, take no more than `bytes` in memory.
    pub fn entries_within(&self, index: u64, bytes: u64) -> u64 {
        self.raw.store().entries_within(index, bytes)
    }

    /// Last index of the log, durable or not.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Highest index known to be committed.
    pub fn commit_index(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// Returns the current status.
    pub fn status(&self) -> Status {
        let raft = &self.raw.raft;
        let ready = self.leadership.as_ref().filter(|leadership| leadership.start <= self.applied);
        Status {
            raft_id: self.config.raft_id,
            role: to_role(raft.state),
            term: raft.term,
            leader: RaftId::new(raft.leader_id),
            ready_term: ready.map(|leadership| leadership.term),
            transferring_to: raft.lead_transferee.and_then(RaftId::new),
            membership: self.membership.clone(),
            removal: self.removal,
            health: Health {
                stall: self.stall(),
                diverged_at: self.diverged_at,
                rival: self.rival(),
                unknown_leader: self.recent_sender(self.rejected_leader),
            },
        }
    }

    pub(crate) fn reject(&mut self, id: impl Into<RequestId>, reason: impl Into<Rejected>) {
        self.effects.rejected.push((id.into(), reason.into()));
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.watch_progress();

        if self.join_timed_out() {
            self.note_removal(Removal::Done);
        }
        let may_be_removed = self.removal == Removal::Lingering || self.is_leaderless_learner();
        if may_be_removed && self.ticks.is_multiple_of(REMOVAL_PROBE_TICKS) {
            self.probe_for_removal();
        }

        let is_commit_unwritten = self.raw.raft.raft_log.committed > self.written.commit;
        self.commit_unwritten_ticks =
            if is_commit_unwritten { self.commit_unwritten_ticks + 1 } else { 0 };

        if !self.may_campaign() {
            return;
        }
        if self.is_sole_voter() {
            // If the campaign cannot start, the next tick retries.
            let _ = self.raw.campaign();
        } else {
            self.tick_raft();
        }
    }

    /// Passes a tick to raft-rs, whose timeouts are fixed. To lengthen them, its election timer
    /// stands still for some ticks. That also delays a leader's check of its quorum, and the vote
    /// for a rival.
    fn tick_raft(&mut self) {
        let factor = self.patience.factor(self.ticks);
        if self.early_election_timeout.is_some() || self.ticks.is_multiple_of(factor) {
            self.raw.tick();
            return;
        }

        let elapsed = std::mem::take(&mut self.raw.raft.election_elapsed);
        self.raw.tick();
        self.raw.raft.election_elapsed = elapsed;
    }

    /// Starts an election early if the leader's process has exited. Followers grant votes at once,
    /// and campaign in ID order, two ticks apart. If the leader is in fact alive, the pre-vote
    /// fails.
    fn handle_peer_exit(&mut self, member: RaftId) {
        if self.raw.raft.leader_id != member.get()
            || self.leadership.is_some()
            || self.early_election_timeout.is_some()
        {
            return;
        }

        let lower_ids = self.membership.voters.range(..self.config.raft_id);
        let turn = lower_ids.filter(|id| **id != member).count();
        self.early_election_timeout =
            Some((ELECTION_TICKS + 1 + 2 * turn).min(2 * ELECTION_TICKS - 1));
        self.raw.raft.election_elapsed = ELECTION_TICKS;
    }

    /// Returns whether this member is stalled and should let others win the election. It waits for
    /// a limited time, because it may be the only one with the whole log.
    fn avoids_leadership(&self) -> bool {
        self.stall().is_some() && self.ticks < self.leader_seen_at + LEADERLESS_TICKS
    }

    /// Returns whether this learner may have missed its removal. A removed voter finds out when it
    /// campaigns, but a learner never campaigns.
    fn is_leaderless_learner(&self) -> bool {
        let is_learner = self.membership.learners.contains(&self.config.raft_id);
        is_learner && self.ticks >= self.leader_seen_at + LEADERLESS_TICKS
    }

    /// Returns whether this member has waited too long for its first entry. A member with any entry
    /// must never give up, even if it does not know the membership: it may have been promoted
    /// since. See [`Self::check_promote`].
    fn join_timed_out(&self) -> bool {
        self.last_index() == 0 && self.ticks >= self.leader_seen_at + JOIN_TIMEOUT_TICKS
    }

    /// Returns whether this follower is the only voter, and so need not wait for an election
    /// timeout.
    fn is_sole_voter(&self) -> bool {
        let raft = &self.raw.raft;
        let voters = &self.membership.voters;
        raft.state == StateRole::Follower
            && raft.prs().is_singleton()
            && voters.len() == 1
            && voters.contains(&self.config.raft_id)
    }

    /// Returns whether the proposal that was just submitted was rejected immediately.
    pub fn has_refused(&self, id: ProposalId) -> bool {
        let last = self.effects.rejected.last();
        last.is_some_and(|(refused, _)| *refused == RequestId::Proposal(id))
    }

    /// Returns whether pending writes allow an election. A leader always ticks.
    ///
    /// While a received snapshot is being written, a campaign would read compacted entries. A sole
    /// voter wins immediately, so its log must be durable first. In both cases, raft-rs gets no
    /// ticks until the write completes.
    fn may_campaign(&self) -> bool {
        let raft = &self.raw.raft;
        let is_unsynced_sole_voter = raft.prs().is_singleton() && !self.outbox.is_durable();
        let must_wait = self.outbox.is_installing() || is_unsynced_sole_voter;
        raft.state == StateRole::Leader || !must_wait
    }

    /// Validates a peer's message and passes it to raft-rs.
    fn step(&mut self, mut message: Message) {
        let from = message.from;
        if self.membership.removed.contains(&from) {
            if self.may_notify_removed() {
                self.effects.notify_removed.insert(from);
            }
            return;
        }

        if self.is_from_unknown_leader(&message) {
            self.rejected_leader = Some(Rejection { sender: from, tick: self.ticks });
            self.effects.refused.push((from, MessageRefused::UnknownLeader));
            return;
        }

        let raft = &self.raw.raft;
        let receiver = Receiver {
            raft_id: self.config.raft_id,
            term: raft.term,
            is_leader: raft.state == StateRole::Leader,
            log: &raft.raft_log,
            limits: &self.config.limits,
        };
        if let Err(reason) = validate::check(&message, &receiver) {
            if let MessageRefused::ContradictsCommitted(index) = reason {
                self.diverged_at.get_or_insert(index);
            }
            self.effects.refused.push((from, reason));
            return;
        }

        if message.kind == MessageKind::TimeoutNow
            && (!self.may_campaign() || self.avoids_leadership())
        {
            return;
        }

        self.record_contact(&message);
        if self.is_late_reject(&message) {
            return;
        }

        if message.kind == MessageKind::Heartbeat && message.commit_term == 0 {
            // The leader has compacted that entry, so ours cannot be verified. Wait for a snapshot.
            message.commit = 0;
        }
        // The only possible error is a response from a non-member, which can be ignored.
        let _ = self.raw.step(convert::message_to_raft(message));
    }

    /// Returns whether a message shows that the cluster has grown without this log. A sole voter
    /// that leads has applied every committed change, so it knows everybody who can have led. The
    /// terms say nothing, because it raises its own with each start.
    fn is_from_unknown_leader(&self, message: &Message) -> bool {
        let is_leader = self.raw.raft.state == StateRole::Leader;
        is_leader
            && self.membership.voters.len() == 1
            && message.kind.replicates_log()
            && !self.membership.members.contains_key(&message.from)
    }

    /// Returns whether this member may tell a removed member to stop. At least one voter must have
    /// the removal durably committed. Until then, the old configuration may need another election,
    /// which two voters cannot hold if one has stopped.
    fn may_notify_removed(&self) -> bool {
        let is_voter = self.membership.voters.contains(&self.config.raft_id);
        is_voter && self.outbox.durable_commit() >= self.removed_until
    }

    /// Sends a heartbeat response to every voter, to prompt a removal notice. The message is
    /// harmless to voters that do not know of a removal.
    fn probe_for_removal(&mut self) {
        let from = self.config.raft_id;
        let term = self.raw.raft.term;
        let commit = self.commit_index();

        for to in self.membership.voters.clone() {
            let kind = MessageKind::HeartbeatResponse;
            let message = Message { commit, ..Message::empty(kind, from, to, term) };
            self.outbox.post(message, &mut self.effects.send);
        }
    }

    fn record_contact(&mut self, message: &Message) {
        if message.kind.replicates_log() {
            self.leader_seen_at = self.ticks;
            self.early_election_timeout = None;
            if message.term >= self.raw.raft.term {
                self.patience.record_leader(message.term, self.ticks);
            }
        }

        let is_answer =
            matches!(message.kind, MessageKind::AppendResponse | MessageKind::HeartbeatResponse);
        if is_answer
            && let Some(leadership) = &mut self.leadership
            && leadership.term == message.term
        {
            leadership.last_response.insert(message.from, self.ticks);
            self.patience.record_leader(message.term, self.ticks);
        }
    }

    /// Returns whether a message rejects an entry that its sender has since acknowledged. raft-rs
    /// would move the next index below the matched index.
    fn is_late_reject(&self, message: &Message) -> bool {
        let progress = self.raw.raft.prs().get(message.from.get());
        message.kind == MessageKind::AppendResponse
            && message.reject
            && message.term == self.raw.raft.term
            && progress.is_some_and(|progress| message.index <= progress.matched)
    }

    fn handle_persisted(&mut self, number: u64) {
        let installed = self.outbox.mark_durable(number, &mut self.effects.send);
        self.raw.on_persist_ready(number);
        if let Some(snapshot) = installed {
            // Nothing between the old log and the snapshot will ever be applied.
            self.raw.advance_apply_to(snapshot.index);
            self.effects.apply.push(Apply::Snapshot(snapshot));
        }
    }

    fn handle_applied(&mut self, index: u64) {
        assert!(index <= self.delivered, "entry {index} was applied before it was handed out");
        if index <= self.applied {
            return;
        }

        self.applied = index;
        if index > self.raw.raft.raft_log.applied {
            self.raw.advance_apply_to(index);
        }

        // Drop the memberships that the applied state has left behind.
        while self.memberships.get(1).is_some_and(|next| next.index <= index) {
            self.memberships.pop_front();
        }
    }

    /// Synchronizes this member with raft-rs after a call into it. Replaces any random election
    /// timeout that raft-rs drew with a deterministic one, and handles gaining or losing
    /// leadership.
    fn sync_with_raft(&mut self) {
        let raft = &mut self.raw.raft;
        if raft.leader_id == raft::INVALID_ID {
            self.early_election_timeout = None;
        }
        let usual = self.config.election_timeout_ticks(raft.term);
        let timeout = self.early_election_timeout.unwrap_or(usual);
        raft.set_randomized_election_timeout(timeout);

        let led_term = (raft.state == StateRole::Leader).then_some(raft.term);
        if led_term == self.leadership.as_ref().map(|leadership| leadership.term) {
            return;
        }

        let leader = RaftId::new(raft.leader_id);
        // A new leader's last entry is the empty one that began its term.
        let start = raft.raft_log.last_index();
        self.leadership =
            led_term.map(|term| LeaderState { term, start, last_response: BTreeMap::new() });
        for id in self.requests.forget_reads() {
            self.reject(id, Rejected::NotLeader { leader });
        }
    }

    fn start_read_round(&mut self) {
        let raft = &self.raw.raft;
        // raft-rs drops read requests until the leader has committed an entry of its term.
        let may_ask = raft.state == StateRole::Leader && raft.commit_to_current_term();
        if may_ask && let Some(round) = self.requests.next_round() {
            self.raw.read_index(round.to_be_bytes().to_vec());
        }
    }

    /// Processes one `Ready` from raft-rs.
    fn process_raft_ready(&mut self) {
        let mut ready = self.raw.ready();
        let number = ready.number();
        let has_snapshot = ready.snapshot().get_metadata().index > 0;
        let snapshot = has_snapshot.then(|| convert::snapshot_from_raft(ready.snapshot()));
        let entries = ready.take_entries();
        self.emit_write(number, ready.must_sync(), snapshot, &entries);

        let mut messages = ready.take_messages();
        messages.append(&mut ready.take_persisted_messages());
        if self.avoids_leadership() {
            messages.retain(|message| message.get_msg_type() != MessageType::MsgRequestPreVote);
        }
        self.set_commit_terms(&mut messages);
        for message in &messages {
            let bytes_max = self.config.limits.message_bytes_max;
            convert::message_from_raft(message, bytes_max, |part| {
                self.outbox.post(part, &mut self.effects.send);
            });
        }

        for read in ready.take_read_states() {
            let round = read.request_ctx.try_into().map_or(0, u64::from_be_bytes);
            self.requests.confirm_round(round, read.index);
        }

        let committed = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        if self.outbox.is_durable() {
            self.raw.on_persist_ready(number);
        }

        for entry in &committed {
            self.deliver_committed(entry);
        }
        self.sync_with_raft();
    }

    /// Adds the term of the committed entry to heartbeats, so that a follower never commits a
    /// different entry at that index.
    fn set_commit_terms(&self, messages: &mut [raft::eraftpb::Message]) {
        let log = &self.raw.raft.raft_log;
        for message in messages {
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                message.commit_term = log.term(message.commit).unwrap_or(0);
            }
        }
    }

    /// Emits a write of whatever must be durable. A changed commit index causes a write only after
    /// [`COMMIT_WRITE_TICKS`] without another write.
    fn emit_write(
        &mut self,
        number: u64,
        must_sync: bool,
        snapshot: Option<SnapshotMeta>,
        entries: &[raft::eraftpb::Entry],
    ) {
        let hard_state = convert::hard_state_from_raft(&self.raw.raft.hard_state());
        let is_due = self.commit_unwritten_ticks >= COMMIT_WRITE_TICKS;
        if is_due {
            self.commit_unwritten_ticks = 0;
        }
        let needs_write = must_sync || (is_due && hard_state != self.written);
        if !needs_write {
            return;
        }

        let changes_vote =
            hard_state.term != self.written.term || hard_state.vote != self.written.vote;
        self.outbox.record_write(number, changes_vote, hard_state.commit);

        if let Some(meta) = &snapshot {
            self.raw.mut_store().install(meta.clone());
            self.outbox.record_snapshot_write(number, meta.clone());
            self.delivered = meta.index;
            self.newest_write = meta.position();
            self.diverged_at = None;
            self.removed_until = meta.index;
            self.set_membership(meta.index, Arc::new(meta.membership.clone()));
        }
        self.raw.mut_store().append(entries);

        self.effects.persist = Some(Persist {
            number,
            snapshot,
            entries: entries.iter().map(convert::entry_from_raft).collect(),
            hard_state: (hard_state != self.written).then_some(hard_state),
        });
        self.written = hard_state;
        self.commit_unwritten_ticks = 0;
    }

    fn deliver_committed(&mut self, raft_entry: &raft::eraftpb::Entry) {
        let entry = convert::entry_from_raft(raft_entry);
        assert_eq!(entry.index, self.delivered + 1, "entries are handed out without a hole");
        self.delivered = entry.index;

        let id = self.requests.take_committed(entry.index, entry.term);
        let payload = match entry.kind {
            EntryKind::Normal if entry.data.is_empty() => Payload::Empty,
            EntryKind::Normal => Payload::Normal(entry.data),
            EntryKind::ConfChange => {
                let change = codec::decode_change(&entry.data)
                    .expect("changes are read when they are received or restored");
                self.apply_change(entry.index, &change);
                Payload::Membership(self.membership.clone())
            }
        };

        let index = entry.index;
        let term = entry.term;
        if matches!(payload, Payload::Normal(_)) {
            self.newest_write = LogPosition { term, index };
        }
        self.effects.apply.push(Apply::Entry(Committed { index, term, id, payload }));
    }

    fn apply_change(&mut self, index: u64, change: &MemberChange) {
        let mut membership = Membership::clone(&self.membership);
        let raft_change = membership.apply(change);
        self.set_membership(index, Arc::new(membership));

        if matches!(change, MemberChange::Remove(_)) {
            self.removed_until = index;
            // Write the commit index now, because removal notices wait for it.
            self.commit_unwritten_ticks = COMMIT_WRITE_TICKS;
        }

        if let Some(conf_change) = raft_change.conf_change() {
            self.raw
                .apply_conf_change(&conf_change)
                .expect("our membership and the library's change in the same steps");
        }
    }

    fn set_membership(&mut self, index: u64, membership: Arc<Membership>) {
        self.memberships.push_back(MembershipSince { index, membership: membership.clone() });
        self.membership = membership;
        if self.membership.removed.contains(&self.config.raft_id) {
            self.note_removal(Removal::Lingering);
        }
    }

    pub(crate) fn note_removal(&mut self, removal: Removal) {
        self.removal = self.removal.max(removal);
        // Step down explicitly: raft-rs would keep a removed member as leader, and then fail to
        // find that member's progress.
        if self.raw.raft.state == StateRole::Leader {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Fails the uncommitted proposals of terms that this member no longer leads.
    fn fail_lost_proposals(&mut self) {
        let led_term = self.leadership.as_ref().map(|leadership| leadership.term);
        let leader = RaftId::new(self.raw.raft.leader_id);
        for id in self.requests.forget_proposals(led_term) {
            self.reject(id, Rejected::LostLeadership { leader });
        }
    }

    /// Whether a snapshot taken now would help a member that lacks one.
    fn wants_snapshot(&mut self) -> bool {
        let wanted_by = self.raw.mut_store().take_wanted_by();
        let membership =
            &self.memberships.front().expect("the applied one is always there").membership;
        let is_newer = self.applied > self.raw.store().snapshot_index();
        is_newer && wanted_by.iter().any(|id| membership.members.contains_key(id))
    }

    fn changed_status(&mut self) -> Option<Status> {
        let status = self.status();
        if self.reported_status.as_ref() == Some(&status) {
            return None;
        }
        self.reported_status = Some(status.clone());
        Some(status)
    }
}

fn to_role(state: StateRole) -> Role {
    match state {
        StateRole::Follower => Role::Follower,
        StateRole::PreCandidate => Role::PreCandidate,
        StateRole::Candidate => Role::Candidate,
        StateRole::Leader => Role::Leader,
    }
}
