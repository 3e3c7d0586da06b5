//! A manager's machine: its disk, and the process that drives its raft member.
//!
//! The process performs the effects of `consensus`, and can crash between any two. It applies
//! committed entries as the replicated store does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use cluster_state::{Commit, History, State, Transaction};
use consensus::{
    Apply, Chains, Committed, Config, Consensus, Effects, Input, Member, MessageRefused, Payload,
    Persist, ProposalId, RaftId, ReadId, Rejected, Removal, RequestId, Role, SnapshotMeta,
    bootstrap,
};
use invariants::Position;
use leadership::HISTORY_CHANGES_MAX;
use types::NodeId;

use crate::bugs::Bug;
use crate::bugs::planted::{LeaderLifecycle, Leadership};
use crate::clock::Clock;
use crate::disk::faults::StateCopy;
use crate::disk::{Disk, changes_members};
use crate::manager::leader::Leader;
use crate::oracle::hash_of;
use crate::script::params::{MS, SEC};
use crate::script::rng::{fold, mix};
use crate::security::{Identity, Keyring};
use crate::world::{Event, ManagerEvent, TICK, World};

/// How often a full disk is checked, as in the real manager.
const FULL_POLL: u64 = 100 * MS;

/// The interval of the leader's periodic controllers, in ticks.
const ROLES_TICKS: u64 = 3;

/// A manager's machine.
pub(crate) struct Host {
    pub(crate) at: usize,
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    pub(crate) keyring: Keyring,
    pub(crate) process: Option<Process>,
    /// Counts starts, so that events of an earlier process are not delivered to a later one.
    pub(crate) start: u64,
    pub(crate) paused_until: u64,
    /// Its outgoing messages are delayed until then.
    pub(crate) clogged_until: u64,
    /// Its disk takes seconds for a write until then.
    pub(crate) slow_until: u64,
    /// Its disk is full until then.
    pub(crate) full_until: u64,
    /// A pending crash: the number of effects before it, and the downtime.
    pub(crate) dies_in: Option<(u64, u64)>,
    /// A pending crash at the next write: the downtime.
    pub(crate) dies_writing: Option<u64>,
    /// Whether the manager never starts again, because it was removed or lost its state.
    pub(crate) gone: bool,
    /// Whether the manager stays crashed or partitioned after the faults end.
    pub(crate) lost: bool,
    pub(crate) copy: StateCopy,
    /// The highest feature level that its version supports.
    pub(crate) level_max: u32,
}

/// Who waits for a proposal.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Waiter {
    /// A client's write.
    Api { serial: u64, hash: u64 },
    /// The pipeline or a controller, which only reacts to rejections.
    Pipeline,
    /// An entry of the migration, after which its leader dies.
    Migration,
    /// A batch of the dispatcher.
    Batch(dispatcher::BatchId),
    /// A certificate for the agent of a link.
    Certificate(u64, Identity),
}

/// How a proposal ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    Committed,
    Refused,
    Unknown,
}

/// A running manager.
pub(crate) struct Process {
    pub(crate) consensus: Consensus,
    pub(crate) state: State,
    /// The key under which the oracle caches the results of applying entries to this state. It is
    /// `None`, and is looked up again, after a start, a snapshot or one of the manager's own
    /// proposals.
    pub(crate) lineage: Option<u64>,
    pub(crate) feed: History,
    pub(crate) leadership: Option<Leader>,
    pub(crate) lifecycle: LeaderLifecycle,
    pub(crate) chains: Chains,
    pub(crate) waiters: BTreeMap<ProposalId, (Leadership, Waiter)>,
    /// Reads of clients, and the version that each must see.
    pub(crate) reads: BTreeMap<ReadId, u64>,
    /// The pending membership change, and when it was proposed.
    pub(crate) changing: Option<(ProposalId, u64)>,
    pub(crate) applied: u64,
    pub(crate) making_snapshot: bool,
    waiting: VecDeque<Persist>,
    writing: Option<Persist>,
    removal: Removal,
}

pub(crate) fn raft_id(at: usize) -> RaftId {
    RaftId::new(at as u64 + 1).expect("numbers of managers begin at one")
}

pub(crate) fn index(id: RaftId) -> usize {
    usize::try_from(id.get() - 1).expect("raft ids are small here")
}

// === impl Process ===

impl Process {
    /// Whether an unwritten entry above `index` changes the membership.
    fn changes_members_after(&self, index: u64) -> bool {
        let mut all = self.waiting.iter().chain(&self.writing);
        all.any(|p| changes_members(&p.entries, index))
    }

    fn position(&self) -> Position {
        Position {
            term: self.consensus.status().term,
            applied: self.applied,
            commit: self.consensus.commit_index(),
            last: self.consensus.last_index(),
        }
    }
}

// === impl Host ===

impl Host {
    pub(crate) fn new(at: usize, node: NodeId, clock: Clock) -> Self {
        Self {
            at,
            node,
            clock,
            disk: Disk::default(),
            keyring: Keyring::default(),
            process: None,
            start: 0,
            paused_until: 0,
            clogged_until: 0,
            slow_until: 0,
            full_until: 0,
            dies_in: None,
            dies_writing: None,
            gone: false,
            lost: false,
            copy: StateCopy::None,
            level_max: types::level::PREVIOUS,
        }
    }

    pub(crate) fn member(&self) -> Member {
        Member { raft_id: raft_id(self.at), node_id: self.node.to_string(), addr: self.addr() }
    }

    pub(crate) fn addr(&self) -> String {
        format!("10.0.0.{}:2377", self.at + 1)
    }

    /// Whether any entry above `index`, written or not, changes the membership.
    pub(crate) fn changes_members_after(&self, index: u64) -> bool {
        let process = self.process.as_ref();
        self.disk.changes_members_after(index)
            || process.is_some_and(|p| p.changes_members_after(index))
    }

    /// Term and index of the newest entry of its log, written or not.
    pub(crate) fn newest_entry(&self) -> (u64, u64) {
        let unwritten = self.process.iter();
        let unwritten = unwritten.flat_map(|p| p.waiting.iter().chain(&p.writing));
        let newest = unwritten.filter_map(|p| p.entries.last());
        let newest = newest.map(|e| (e.term, e.index));
        newest.chain([self.disk.last()]).max().unwrap_or_default()
    }

    fn damage(&mut self, bug: Option<Bug>) {
        self.disk.unsynced.clear();
        match bug {
            Some(Bug::ForgetVote) => self.disk.hard_state.vote = None,
            Some(Bug::LoseLastEntry) if self.disk.last_index() > self.disk.hard_state.commit => {
                drop(self.disk.entries.pop());
            }
            _ => {}
        }
    }
}

// === impl World ===

impl World {
    pub(crate) fn bootstrap_cluster(&mut self) {
        let (_, persist) = bootstrap(&self.hosts[0].member());
        self.hosts[0].disk.write(persist);
        for at in 0..self.hosts.len() {
            self.boot_manager(at);
        }
    }

    pub(crate) fn boot_manager(&mut self, at: usize) {
        let (seed, bug, now) = (self.seed, self.bug, self.now);
        if !self.is_to_start(at) || !self.read_keys(at) {
            return;
        }
        let host = &mut self.hosts[at];
        host.start += 1;
        host.level_max = host.level_max.max(crate::manager::upgrades::installed(seed, at, now));
        host.damage(bug);
        host.clock.restart(now);
        (host.dies_in, host.dies_writing) = (None, None);
        let (restored, state) = host.disk.restore();
        let state = crate::manager::snapshot::reloaded(&state, bug);
        let applied = restored.snapshot.as_ref().map_or(0, |s| s.index);
        let config = Config::new(raft_id(at), mix(seed ^ mix(host.start)));
        let consensus = Consensus::new(config, restored).expect("R8: a member starts again");
        host.process = Some(Process {
            consensus,
            feed: History::new(state.version(), HISTORY_CHANGES_MAX),
            state: state.clone(),
            lineage: None,
            leadership: None,
            lifecycle: LeaderLifecycle::default(),
            chains: Chains::default(),
            waiters: BTreeMap::new(),
            reads: BTreeMap::new(),
            changing: None,
            applied,
            waiting: VecDeque::new(),
            writing: None,
            making_snapshot: false,
            removal: Removal::No,
        });
        let start = host.start;
        self.oracle.members.restarted(raft_id(at));
        let verdict = self.oracle.restored(&state);
        self.record_verdict(verdict);
        self.note(("m", at), 1, || format!("starts at version {}", state.version()));
        let phase = self.rng.under(TICK);
        self.after(phase, Event::Manager(at, start, ManagerEvent::Tick));
        self.drain(at);
        if let Some(agent) = self.agent_on(at) {
            self.boot_agent(agent);
        }
    }

    /// Cuts the power for `down`. A write in progress may or may not reach the disk.
    pub(crate) fn crash_manager(&mut self, at: usize, down: u64) {
        let reached = self.rng.chance(5_000);
        let host = &mut self.hosts[at];
        let Some(process) = host.process.take() else {
            return;
        };
        self.close_keyring(at);
        if !process.waiting.is_empty() {
            self.mark("crash with writes that wait");
        }
        if let Some(persist) = process.writing {
            self.mark(match (reached, persist.hard_state.is_some(), persist.entries.is_empty()) {
                (true, true, false) => "crash after hard state and entries were written",
                (false, true, false) => "crash before hard state and entries were written",
                (_, true, true) => "crash while a hard state is written",
                _ => "crash while entries are written",
            });
            self.tear(at, persist, reached);
        }
        if process.making_snapshot {
            self.mark("crash while a snapshot is made");
        }
        if process.changing.is_some() {
            self.mark("crash of a leader that changes the members");
        }
        self.mark(if process.leadership.is_some() {
            "crash of a leader"
        } else {
            "crash of a manager"
        });
        self.note(("m", at), 2, || "crashes".into());
        self.after(down, Event::BootManager(at));
        if let Some(agent) = self.agent_on(at) {
            self.kill_agent(agent);
        }
    }

    /// Crashes the manager between two raft effects if a fault is due. Returns whether it is down.
    fn dies(&mut self, at: usize) -> bool {
        let per_effect = if self.healed { 0 } else { self.params.crash_per_effect };
        let host = &mut self.hosts[at];
        let Some(process) = host.process.as_ref() else {
            return true;
        };
        let writing = process.writing.is_some();
        let down = match &mut host.dies_in {
            Some((0, down)) => Some(*down),
            Some((left, _)) => {
                *left -= 1;
                None
            }
            None => None,
        };
        let factor = if writing { 10 } else { 1 };
        let by_chance = per_effect > 0 && self.rng.chance(per_effect * factor);
        let Some(down) = down.or_else(|| by_chance.then(|| self.rng.under(3 * SEC))) else {
            return false;
        };
        self.mark(if writing {
            "crash between effects while writing"
        } else {
            "crash between effects"
        });
        self.crash_manager(at, down);
        true
    }

    pub(crate) fn schedule(&mut self, at: usize, us: u64, event: ManagerEvent) {
        let start = self.hosts[at].start;
        self.after(us, Event::Manager(at, start, event));
    }

    pub(crate) fn process(&mut self, at: usize) -> Option<&mut Process> {
        self.hosts[at].process.as_mut()
    }

    pub(crate) fn manager_event(&mut self, at: usize, start: u64, event: ManagerEvent) {
        let host = &self.hosts[at];
        if host.start != start || host.process.is_none() {
            return;
        }
        if host.paused_until > self.now {
            let wait = host.paused_until - self.now;
            return self.after(wait, Event::Manager(at, start, event));
        }
        match event {
            ManagerEvent::Tick => self.tick(at),
            ManagerEvent::Written => self.written(at),
            ManagerEvent::Synced => self.synced(at),
            ManagerEvent::SnapshotMade(file) => self.snapshot_made(at, *file),
            ManagerEvent::SnapshotEnded(to, ok) => {
                self.raft(at, Input::SnapshotSent { to, ok });
            }
            ManagerEvent::Unreachable(to) => self.raft(at, Input::Unreachable(to)),
            ManagerEvent::Confirmed(id, leads) => self.confirmed(at, id, leads),
            ManagerEvent::Drain => self.drain(at),
            ManagerEvent::Resume => self.resume(at),
            ManagerEvent::Leadership => self.check_leadership(at),
            ManagerEvent::Pipeline(epoch) => self.pipeline(at, epoch),
            ManagerEvent::Propose(epoch, planned) => self.propose_planned(at, epoch, *planned),
            ManagerEvent::ReadFeed(epoch) => self.read_feed(at, epoch),
            ManagerEvent::Alarm(epoch) => self.alarm(at, epoch),
            ManagerEvent::Settled(leadership, waiter, outcome) => {
                self.proposal_settled(at, leadership, waiter, outcome);
            }
            ManagerEvent::Taken(epoch, stream) => self.stream_taken(at, epoch, stream),
        }
    }

    fn tick(&mut self, at: usize) {
        // Clock drift changes the length of a tick.
        let tick = self.hosts[at].clock.stretch(TICK);
        self.schedule(at, tick, ManagerEvent::Tick);
        self.raft(at, Input::Tick);
        if self.leading(at).is_none() && self.leads(at) {
            // Poll, because no status event reports new free space or a higher applied index.
            self.check_leadership(at);
        }
        if (self.now / TICK).is_multiple_of(ROLES_TICKS) {
            self.roles(at);
            self.raise_level(at);
            self.report_forced_cluster(at);
            self.reconcile_keys(at);
            self.drive_rotation(at);
            self.choose_holders(at);
            self.remove_down_nodes(at);
            self.shorten_certificates(at);
            self.drive_reboots(at);
        }
        self.autoscale(at);
        self.order_certificates(at);
        let full = self.hosts[at].full_until > self.now;
        if full && (self.now / TICK).is_multiple_of(10) && self.leads(at) {
            // A leader with a full disk cannot accept writes.
            self.transfer(at);
        }
    }

    /// Whether raft says that this manager leads.
    pub(crate) fn leads(&mut self, at: usize) -> bool {
        let process = self.process(at);
        process.is_some_and(|p| p.consensus.status().role == Role::Leader)
    }

    pub(crate) fn transfer(&mut self, at: usize) {
        let id = ProposalId(self.number());
        self.raft(at, Input::TransferLeader { id, to: None });
        self.mark("leadership transferred");
    }

    pub(crate) fn raft(&mut self, at: usize, input: Input) {
        if let Some(process) = self.process(at) {
            process.consensus.handle(input);
            self.drain(at);
        }
    }

    /// Performs raft's effects after a short delay, so that concurrent proposals share one append.
    pub(crate) fn drain_later(&mut self, at: usize) {
        let delay = self.rng.under(200);
        self.schedule(at, delay, ManagerEvent::Drain);
    }

    pub(crate) fn drain(&mut self, at: usize) {
        let mut any = false;
        while let Some(effects) = self.process(at).and_then(|p| p.consensus.ready()) {
            any = true;
            self.perform(at, effects);
            if self.violation.is_some() {
                return;
            }
        }
        if let Some(process) = self.process(at).filter(|_| any) {
            let position = process.position();
            let verdict = self.oracle.members.check_position(raft_id(at), position);
            self.record_verdict(verdict);
        }
    }

    /// Performs raft's effects in the required order.
    fn perform(&mut self, at: usize, effects: Effects) {
        if self.dies(at) {
            return;
        }
        if let Some(persist) = effects.persist {
            if let Some(process) = self.process(at) {
                process.waiting.push_back(persist);
            }
            self.start_write(at);
        }
        for message in effects.send {
            if self.dies(at) {
                return;
            }
            self.post(at, message);
        }
        let any = !effects.apply.is_empty();
        for apply in effects.apply {
            if self.dies(at) {
                return;
            }
            self.apply(at, apply);
        }
        if let Some(process) = self.process(at).filter(|_| any) {
            let index = process.applied;
            process.consensus.handle(Input::Applied { index });
            self.maybe_make_snapshot(at, false);
        }
        for (request, reason) in effects.rejected {
            self.rejected(at, request, &reason);
        }
        for read in effects.reads {
            self.schedule(at, 0, ManagerEvent::Confirmed(read.id, true));
        }
        for (from, why) in effects.refused {
            match why {
                MessageRefused::LogLost(entry) => self.log_is_old(at, (index(from), entry)),
                MessageRefused::UnknownLeader => self.leader_is_unknown(at, index(from)),
                _ => {}
            }
        }
        self.tell_removed(at, effects.notify_removed);
        if effects.want_snapshot {
            self.mark("snapshot wanted");
            self.maybe_make_snapshot(at, true);
        }
        if let Some(status) = effects.status {
            self.new_status(at, &status);
        }
    }

    fn rejected(&mut self, at: usize, request: RequestId, reason: &Rejected) {
        self.mark(match reason {
            Rejected::LostLeadership { .. } => "outcome of a request unknown",
            Rejected::StaleTerm { .. } => "proposal of an old term refused",
            Rejected::Transferring { .. } => "proposal refused during a transfer",
            Rejected::Change(_) => "change of members refused",
            Rejected::NotLeader { .. } => "proposal refused by a follower",
            _ => "proposal refused for now",
        });
        match request {
            RequestId::Read(id) => self.schedule(at, 0, ManagerEvent::Confirmed(id, false)),
            RequestId::Proposal(id) => {
                let outcome = match reason {
                    Rejected::LostLeadership { .. } => ProposalOutcome::Unknown,
                    _ => ProposalOutcome::Refused,
                };
                self.change_ended(at, id);
                self.settle_proposal(at, id, outcome);
            }
        }
    }

    fn tell_removed(&mut self, at: usize, members: BTreeSet<RaftId>) {
        for to in members {
            self.mark("a removed manager is told");
            self.notify_removed(at, index(to));
        }
    }

    fn new_status(&mut self, at: usize, status: &consensus::Status) {
        let (role, term) = (status.role, status.term);
        self.note(("m", at), term, || format!("{role:?} in term {term}"));
        self.replace_old_copies(at, role, term);
        let gives_way = status.health.stall.is_some() && status.transferring_to.is_some();
        self.mark_if(gives_way, "a stalled leader gives way");
        if role == Role::Leader {
            let Some(process) = self.process(at) else {
                return;
            };
            let last = process.consensus.last_index();
            let verdict = self.oracle.members.leads(raft_id(at), (term, last), &status.membership);
            self.record_verdict(verdict);
        }
        let Some(process) = self.process(at) else {
            return;
        };
        let was = std::mem::replace(&mut process.removal, status.removal);
        if status.removal == Removal::Done && was != Removal::Done {
            return self.manager_leaves(at);
        }
        let delay = self.rng.under(20 * MS);
        self.schedule(at, delay, ManagerEvent::Leadership);
    }

    // The log.

    fn start_write(&mut self, at: usize) {
        let (now, healed, disk_max) = (self.now, self.healed, self.params.disk_max);
        let host = &mut self.hosts[at];
        let (slow, full) = (host.slow_until > now, host.full_until.saturating_sub(now));
        let dies = host.dies_writing;
        let Some(process) = host.process.as_mut() else {
            return;
        };
        if process.writing.is_some() {
            return;
        }
        let Some(mut persist) = process.waiting.pop_front() else {
            return;
        };
        for later in process.waiting.drain(..) {
            persist.merge(later);
        }
        process.writing = Some(persist);
        self.seal(at);
        let mut delay = self.rng.between(0, disk_max);
        if slow && !healed {
            delay += self.rng.between(SEC, 4 * SEC);
            self.mark("a write takes seconds");
        }
        if full > 0 && !healed {
            delay += full + FULL_POLL;
            self.mark("a write waits for room on the disk");
        }
        if let Some(down) = dies {
            self.mark("crash at a write");
            return self.crash_manager(at, down);
        }
        self.schedule(at, delay, ManagerEvent::Written);
    }

    fn written(&mut self, at: usize) {
        let bug = self.bug;
        let host = &mut self.hosts[at];
        let written = host.process.as_mut().and_then(|p| p.writing.take());
        let Some(mut persist) = written else { return };
        let number = persist.number;
        if bug == Some(Bug::DropHardState) && !persist.entries.is_empty() {
            persist.hard_state = None;
        }
        if bug == Some(Bug::SkipSync) {
            host.disk.unsynced.push_back(persist);
            self.schedule(at, 400 * MS, ManagerEvent::Synced);
        } else {
            host.disk.write(persist);
        }
        if self.dies(at) {
            return;
        }
        self.raft(at, Input::Persisted { number });
        self.start_write(at);
    }

    /// Completes a write that the disk had already reported as durable.
    fn synced(&mut self, at: usize) {
        let disk = &mut self.hosts[at].disk;
        if let Some(persist) = disk.unsynced.pop_front() {
            disk.write(persist);
        }
    }

    // The cluster state.

    fn apply(&mut self, at: usize, apply: Apply) {
        match apply {
            Apply::Snapshot(meta) => self.install(at, &meta),
            Apply::Entry(entry) => self.apply_entry(at, &entry),
        }
    }

    fn install(&mut self, at: usize, meta: &SnapshotMeta) {
        let bug = self.bug;
        let host = &mut self.hosts[at];
        let Some(file) = host.disk.file(meta) else {
            return self.violate("R8", format!("m{at} accepted a snapshot without its file"));
        };
        let state = crate::manager::snapshot::reloaded(file, bug);
        let Some(process) = host.process.as_mut() else {
            return;
        };
        let first = process.applied == 0;
        process.applied = meta.index;
        process.state = state.clone();
        process.lineage = None;
        process.feed = History::new(state.version(), HISTORY_CHANGES_MAX);
        self.mark("snapshot installed");
        if first {
            self.mark("snapshot installed by a manager that joined");
        }
        if !self.cut.is_empty() {
            self.mark("snapshot installed during a partition");
        }
        let verdict = self.oracle.restored(&state);
        self.record_verdict(verdict);
        let version = state.version();
        self.note(("m", at), version, || format!("installs a snapshot of version {version}"));
    }

    fn apply_entry(&mut self, at: usize, entry: &Committed) {
        let Some(process) = self.process(at) else {
            return;
        };
        process.applied = entry.index;
        let member = (raft_id(at), process.consensus.status().term);
        let skip = process.making_snapshot && self.bug == Some(Bug::SkipApply);
        let hash = match &entry.payload {
            Payload::Normal(data) => hash_of(data),
            Payload::Empty => 0,
            Payload::Membership(m) => {
                let ids = m.voters.iter().chain(&m.learners).chain(&m.removed);
                ids.fold(1, |hash, id| fold(hash, id.get()))
            }
        };
        let place = (entry.index, entry.term);
        let verdict = self.oracle.members.applied(member, place, hash);
        self.record_verdict(verdict);
        match &entry.payload {
            Payload::Normal(data) if !skip => {
                self.apply_transaction(at, entry.term, (data, hash));
                if self.bug == Some(Bug::ApplyTwice) && entry.index.is_multiple_of(40) {
                    self.apply_transaction(at, entry.term, (data, hash));
                }
            }
            Payload::Membership(members) => self.members_changed(at, entry.index, members),
            _ => {}
        }
        if let Some(id) = entry.id {
            self.change_ended(at, id);
            self.settle_proposal(at, id, ProposalOutcome::Committed);
        }
    }

    /// Applies a committed transaction as the replicated store does.
    fn apply_transaction(&mut self, at: usize, term: u64, (data, hash): (&Bytes, u64)) {
        let now = self.time();
        let Some(process) = self.hosts[at].process.as_mut() else {
            return;
        };
        let expected = process.state.version() + 1;
        let leading = process.leadership.as_mut();
        let own = leading.and_then(|l| l.core.commit(term, expected));
        let (commit, lineage) = if let Some(done) = own {
            process.state = done.state;
            process.lineage = None;
            (done.commit, None)
        } else {
            let oracle = &mut self.oracle;
            let lineage = process.lineage;
            let lineage = lineage.unwrap_or_else(|| oracle.lineage(&mut process.state));
            process.lineage = Some(lineage);
            if let Some((state, commit)) = oracle.replayed(lineage, expected, hash) {
                // The same entry was already applied to an equal state, and checked.
                process.feed.push(commit);
                process.state = state;
                return self.schedule_feed_read(at);
            }
            (replay(&mut process.state, data, self.bug), Some(lineage))
        };
        process.feed.push(commit.clone());
        let state = process.state.clone();
        if commit.version > self.oracle.state().version() {
            self.committed(at, data, &commit);
        }
        let verdict = self.oracle.applied(hash, (&commit, &state), now);
        self.record_verdict(verdict);
        self.check_feature_levels();
        if let Some(lineage) = lineage {
            self.oracle.remember(lineage, &state, &commit);
        }
        self.schedule_feed_read(at);
    }

    /// Handles a transaction that is applied for the first time on any manager.
    fn committed(&mut self, at: usize, data: &Bytes, commit: &Commit) {
        let (version, changes) = (commit.version, commit.changes.len());
        let rows = || {
            let tx = wire::log::decode_transaction(data).ok();
            let actions = tx.map(|t: Transaction| t.actions).unwrap_or_default();
            let shown: Vec<_> = actions.iter().map(crate::show::action).collect();
            format!("commits {version}: {}", shown.join(", "))
        };
        self.note(("m", at), version ^ (changes as u64) << 32, rows);
        self.mark("commit");
        for change in &commit.changes {
            self.mark_change(change);
            if let cluster_state::Change::Node(diff) = change
                && diff.new.is_none()
            {
                self.machine_leaves(diff.latest().id);
            }
        }
    }

    pub(crate) fn settle_proposal(&mut self, at: usize, id: ProposalId, outcome: ProposalOutcome) {
        let Some(process) = self.process(at) else {
            return;
        };
        let Some((leadership, waiter)) = process.waiters.remove(&id) else {
            return;
        };
        // The waiter is a separate task, so it runs slightly later.
        let delay = self.rng.under(MS);
        self.schedule(at, delay, ManagerEvent::Settled(leadership, waiter, outcome));
    }
}

/// Decodes and applies a transaction.
fn replay(state: &mut State, data: &Bytes, bug: Option<Bug>) -> Arc<Commit> {
    let mut tx = wire::log::decode_transaction(data).expect("R8: an entry reads back");
    if bug == Some(Bug::DropActions) && tx.version.is_multiple_of(40) {
        tx.actions.pop();
    }
    let commit = state.apply(&tx);
    let commit = commit.unwrap_or_else(|e| panic!("R7: a committed entry cannot be applied: {e}"));
    // A real manager only reports a digest mismatch, and continues.
    assert!(tx.matches_digest(state), "R7: tables differ from the leader's at {}", tx.version);
    Arc::new(commit)
}
