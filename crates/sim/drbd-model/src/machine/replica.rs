//! One copy of a replication group on a machine, and the loop of the daemon that keeps the rules of
//! `volume-replication-lifecycle` for it.

use std::collections::{BTreeMap, BTreeSet};

use types::id::ReplicationGroupId;
use types::replication::{CopyReport, DiskState, GroupPhase, GroupSpec, LinkState, Order};
use types::{Entropy, NodeId};
use volume_replication_lifecycle::{
    Admission, Control, Observed, Record, TermProgress, UseWatch, WriteWatch,
};

use super::engine::{Target, WRITE_PERIOD};
use super::work::Job;
use super::{Engine, Peer, Shared, directory};
use crate::Bug;
use crate::drbd::{Block, Blocks, Drbd, Outcome, Permits, State};

/// The ticks after which the daemon repeats a step that has failed, or connects again.
pub(super) const RETRY_TICKS: u64 = 10;

/// How many writes a task has in flight at most.
const PENDING_MAX: usize = 2;

const BLOCK_BYTES: u64 = 4_096;

/// What the daemon has in memory.
#[derive(Debug, Default)]
pub(super) struct Daemon {
    /// The order that it follows.
    order: Option<Order>,
    pub(super) term: TermProgress,
    /// The control step that it has chosen, and that has not had its effect yet.
    control: Option<Control>,
    pub(super) job: Option<Job>,
    pub(super) error: String,
    pub(super) control_pause: u64,
    pub(super) connect_pause: u64,
    pub(super) work_pause: u64,
    /// Whether it has stored a spec in this tick, so that a kill can precede the resync permit.
    has_just_stored: bool,
    writes: WriteWatch,
    pub(super) precopied: BTreeSet<String>,
    pub(super) space: UseWatch,
    pub(super) needed_bytes: u64,
    /// What the kernel showed when there was nothing to do. This only saves processor time.
    idle_at: Option<(Option<State>, u64, Permits)>,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(super) node: NodeId,
    pub(super) id: ReplicationGroupId,
    pub(crate) drbd: Drbd,
    pub(crate) spec: Option<GroupSpec>,
    pub(super) record: Record,
    /// The directories that `Export` has written.
    pub(super) exported: BTreeMap<String, BTreeSet<u64>>,
    pub(super) is_mounted: bool,
    /// Whether the mounted file system fails all I/O.
    pub(super) is_shut_down: bool,
    /// Whether the mounted file system has found an error, and takes no writes until its repair.
    pub(super) is_damaged: bool,
    /// Whether another group has the device number.
    pub(super) is_index_taken: bool,
    pub(super) is_gone: bool,
    /// Whether a command hangs in the kernel. It holds the lock that each new term needs.
    pub(crate) is_hung: bool,
    /// See [`Shared::write_bytes`].
    pub(super) write_bytes: u64,
    pub(super) daemon: Daemon,
}

impl Replica {
    pub(super) fn new(
        (node, id): (NodeId, ReplicationGroupId),
        seed: u64,
        shared: &Shared,
    ) -> Self {
        let mut drbd = Drbd::new(seed);
        drbd.freezes_without_data = shared.bug != Some(Bug::ThawWithoutData);
        Self {
            node,
            id,
            drbd,
            spec: None,
            record: Record::default(),
            exported: BTreeMap::new(),
            is_mounted: false,
            is_shut_down: false,
            is_damaged: false,
            is_index_taken: false,
            is_gone: false,
            is_hung: false,
            write_bytes: shared.write_bytes,
            daemon: Daemon::default(),
        }
    }

    /// The device number, if the device is configured.
    pub(super) fn index(&self) -> Option<u32> {
        self.drbd.state().and(self.spec.as_ref()).map(|s| s.index)
    }

    /// Lets the file system find an error, if it is mounted.
    pub(crate) fn damage(&mut self) {
        self.is_damaged |= self.is_mounted;
        self.wake();
    }

    pub(super) fn wake(&mut self) {
        self.daemon.idle_at = None;
    }

    pub(super) fn kill_daemon(&mut self, engine: &mut Engine, shared: &mut Shared) {
        let daemon = std::mem::take(&mut self.daemon);
        self.drbd.permits.resync &= !daemon.has_just_stored;
        // A step can have its effect although the record is never updated.
        if let Some(job) = daemon.job.filter(|_| shared.dice.one_in(2)) {
            self.interrupt(job, engine);
        }
    }

    pub(super) fn cut_power(&mut self) {
        self.drbd.cut_power();
        self.is_hung = false;
        (self.is_mounted, self.is_shut_down) = (false, false);
    }

    /// The data that a read of the device returns.
    pub(super) fn content<'a>(&'a self, peer: &'a Peer) -> &'a Blocks {
        peer.content.as_ref().unwrap_or(&self.drbd.store.content)
    }

    /// Passes the writes of the tasks to DRBD, and its answers back.
    pub(super) fn exchange_writes(
        &mut self,
        engine: &mut Engine,
        peer: &Peer,
        shared: &mut Shared,
    ) {
        for writer in &mut engine.writers {
            if writer.target == Target::ReplicationGroup(self.id)
                && writer.pending.len() < PENDING_MAX
                && !self.is_shut_down
                && !self.is_damaged
                && !shared.is_quiet
                && shared.dice.one_in(WRITE_PERIOD)
            {
                let (directory, number) = (directory(&writer.volume), shared.number());
                writer.pending.push(number);
                (self.drbd).submit(number, vec![(Block { directory, number }, true)]);
            }
        }
        self.acknowledge_writes(engine, peer, shared);
    }

    pub(super) fn acknowledge_writes(
        &mut self,
        engine: &mut Engine,
        peer: &Peer,
        shared: &mut Shared,
    ) {
        for (id, outcome) in std::mem::take(&mut self.drbd.completed) {
            self.is_shut_down |= outcome == Outcome::Failed;
            if let Some(job) = &mut self.daemon.job {
                job.complete(id);
            }
            let Some(writer) = engine.writers.iter_mut().find(|w| w.pending.contains(&id)) else {
                continue;
            };
            writer.pending.retain(|number| *number != id);
            let content = match outcome {
                Outcome::OnDisk => &self.drbd.store.content,
                Outcome::OnlyOnPeer => self.content(peer),
                Outcome::Failed => continue,
            };
            let directory = directory(&writer.volume);
            let has = |number| content.contains(&Block { directory, number });
            shared.ledger.record(writer.acknowledge(self.node, id), has);
        }
    }

    fn observe(&self, engine: &Engine) -> Observed {
        let guarded = (engine.volumes.iter()).filter(|(_, v)| v.guard == Some(self.id));
        let bound = guarded.clone().filter(|(_, volume)| volume.is_bound);
        Observed {
            record: self.record.clone(),
            device: self.drbd.state().map(State::device),
            device_size: self.drbd.size(),
            has_write_permit: self.drbd.permits.write,
            has_resync_permit: self.drbd.permits.resync,
            is_mounted: self.is_mounted,
            is_damaged: self.is_damaged,
            guarded: guarded.map(|(name, _)| name.clone()).collect(),
            bound: bound.map(|(name, _)| name.clone()).collect(),
            precopied: self.daemon.precopied.clone(),
            usage: self.usage(),
            is_busy: self.daemon.job.is_some(),
            term: self.daemon.term,
        }
    }

    pub(super) fn report(&self, engine: &Engine, bug: Option<Bug>) -> Option<CopyReport> {
        let (spec, mut seen) = (self.spec.as_ref()?, self.observe(engine));
        let mistaken = match bug {
            Some(Bug::PromoteOutdated) => Some(DiskState::Outdated),
            Some(Bug::PromoteConsistent) => Some(DiskState::Consistent),
            _ => None,
        };
        if let Some(device) = seen.device.as_mut().filter(|d| Some(d.disk) == mistaken)
            && spec.primary != self.node
        {
            device.disk = DiskState::UpToDate;
        }
        if bug == Some(Bug::KeepRebootedPrimary) {
            // The leader then takes the node for one that cannot invalidate its copy.
            seen.record.sequence = 0;
        }

        let error = self.daemon.error.clone();
        Some(volume_replication_lifecycle::report(spec, &seen, error))
    }

    /// Runs the daemon for one tick. Returns whether its report may have changed.
    pub(super) fn run_daemon(
        &mut self,
        order: Option<&Order>,
        engine: &mut Engine,
        peer: &Peer,
        shared: &mut Shared,
    ) -> bool {
        let shown = (self.drbd.state(), self.drbd.size(), self.drbd.permits);
        let usage = self.usage();
        self.measure(shared.now);
        if self.is_hung || self.daemon.idle_at == Some(shown) {
            return self.is_hung || self.advance_sequence(shared) || usage != self.usage();
        }

        let daemon = &mut self.daemon;
        (daemon.idle_at, daemon.has_just_stored) = (None, false);
        for pause in [&mut daemon.control_pause, &mut daemon.connect_pause, &mut daemon.work_pause]
        {
            *pause = pause.saturating_sub(1);
        }
        if let Some(step) = daemon.control.take() {
            self.run_control(step, engine, peer, shared);
        }
        if self.is_hung {
            return true;
        }
        self.advance_job(engine, peer, shared);
        self.admit(order, shared.bug);
        self.advance_sequence(shared);
        self.note_comparison();
        if !self.choose_steps(engine, peer, shared) {
            self.daemon.idle_at = Some((self.drbd.state(), self.drbd.size(), self.drbd.permits));
        }
        true
    }

    /// Raises the sequence number if it is due. Returns whether it was.
    fn advance_sequence(&mut self, shared: &Shared) -> bool {
        let Some(order) = &self.daemon.order else {
            return false;
        };

        let device = self.drbd.state().map(State::device);
        let written = self.drbd.written();
        let is_due = self.daemon.writes.is_due(order.spec.phase, device, written, shared.now);
        self.record.sequence += u64::from(is_due);
        is_due
    }

    fn admit(&mut self, order: Option<&Order>, bug: Option<Bug>) {
        let mut order = order.cloned();
        if let (Some(order), Some(Bug::IgnoreSequence)) = (&mut order, bug) {
            order.known_sequence = 0;
        }
        if self.daemon.order == order {
            return;
        }
        self.daemon.order = None;
        let Some(order) = order else {
            return;
        };
        match volume_replication_lifecycle::admit(self.spec.as_ref(), &order, self.node) {
            Admission::Ignore => return,
            Admission::Known => {}
            Admission::Store { grants_resync } => {
                self.drbd.permits = Permits { write: false, resync: grants_resync };
                (self.daemon.term, self.daemon.has_just_stored) = (TermProgress::default(), true);
            }
        }

        let stored = self.spec.replace(order.spec.clone());
        self.record.follow(stored.as_ref(), &order, self.node);
        self.daemon.order = Some(order);
    }

    fn note_comparison(&mut self) {
        let device = self.drbd.state().map(State::device);
        self.daemon.term.is_verify_started &= device.is_some_and(|d| d.is_in_sync());
        let has_ended = device.is_some_and(|d| d.link == LinkState::Connected && d.is_in_sync());
        let term = &mut self.daemon.term;
        if term.is_verify_started && has_ended {
            let differing = self.drbd.out_of_sync() as u64 * BLOCK_BYTES;
            term.differing_bytes.get_or_insert(differing);
        }
    }

    /// Begins the next steps. Returns whether anything is left to do.
    fn choose_steps(&mut self, engine: &mut Engine, peer: &Peer, shared: &mut Shared) -> bool {
        let Some(order) = &self.daemon.order else {
            return self.daemon.job.is_some();
        };
        let mut seen = self.observe(engine);
        self.is_gone = volume_replication_lifecycle::is_gone(order, &seen);
        let work = volume_replication_lifecycle::work(order, self.node, &seen);
        let is_standby = order.spec.phase == GroupPhase::Paired && order.spec.primary != self.node;
        let is_stale = is_standby && seen.device.is_some_and(|d| d.disk == DiskState::Consistent);
        seen.has_resync_permit |= is_stale && shared.bug == Some(Bug::ConnectStale);
        let mut control = volume_replication_lifecycle::control(order, self.node, &seen);
        let has_link = seen.device.is_some_and(|d| d.link != LinkState::StandAlone);
        if has_link && self.drbd.peer() != order.spec.peer_of(self.node) {
            control = Some(Control::Disconnect);
        }
        if shared.bug == Some(Bug::PromoteOutdated)
            && (order.spec.phase, order.spec.primary) == (GroupPhase::Alone, self.node)
            && seen.device.is_some_and(|d| d.disk == DiskState::Outdated)
        {
            control = control.or(Some(Control::Promote { is_forced: true }));
        }
        let (term, is_left) = (order.spec.term, control.is_some() || work.is_some());
        let daemon = &mut self.daemon;
        if !is_left && daemon.job.is_none() {
            daemon.error.clear();
        }
        let is_early = |step: &Control| match step {
            Control::Connect { .. } => daemon.connect_pause > 0,
            _ => daemon.control_pause > 0,
        };
        daemon.control = control.filter(|step| !is_early(step));
        if let Some(work) = work.filter(|_| daemon.work_pause == 0 && daemon.control.is_none()) {
            let ticks = shared.dice.below(work_ticks_max(&work));
            self.daemon.job = Some(self.begin(work, (term, ticks), engine, peer));
        }
        is_left || self.daemon.job.is_some()
    }
}

fn work_ticks_max(work: &volume_replication_lifecycle::Work) -> u64 {
    use volume_replication_lifecycle::Work::{Allocate, Export, Import, Precopy};
    match work {
        Precopy(_) | Import(_) | Export(_) => 40,
        Allocate => 8,
        _ => 3,
    }
}
