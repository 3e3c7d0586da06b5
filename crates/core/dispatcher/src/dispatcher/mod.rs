//! The dispatcher's state machine.
//!
//! [`Dispatcher::handle`] passes an input to its handler, fires the timers that have expired, and
//! proposes the next batch if one is due. The handlers are in these modules:
//!
//! - `sessions`: registration, streams and heartbeats.
//! - `keep_alive`: nodes whose daemon is stopped while their tasks keep running.
//! - `reports`: task status reports, and the batches that are written to the log.
//! - `changes`: committed changes and timers.
//!
//! No handler writes a node's record directly. It sets the node's [`Presence`] in memory, and
//! `reconcile_node` queues a write if the record differs. See `design/dispatcher.md`.

mod changes;
mod keep_alive;
mod reports;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::{Entropy, NodeId, NodeState, Timers, Timestamp, defaults};

use crate::batch::Batcher;
use crate::input::{Effect, Input, Manager, StreamId};
use crate::limits;
use crate::listening::ListeningClock;
use crate::node::{Entry, Presence};

/// One term of leadership.
#[derive(Debug, Clone)]
pub struct LeaderInfo {
    /// The raft term.
    pub term: u64,
    /// The leader's own node.
    pub node: NodeId,
    /// All managers; never empty, or agents would have nowhere to go.
    pub managers: Arc<[Manager]>,
}

/// The leader's side of every agent. See the crate's documentation.
#[derive(Debug)]
pub struct Dispatcher {
    leader: LeaderInfo,
    nodes: BTreeMap<NodeId, Entry>,
    streams: BTreeMap<StreamId, NodeId>,
    /// The serial number of the newest session.
    last_session_serial: u64,
    /// The heartbeat period that the current deadlines are based on.
    period: Duration,
    /// The clock of `began_at`, `recovery_deadline` and `heartbeats`.
    listening: ListeningClock,
    /// When this leader took over.
    began_at: Timestamp,
    /// The earliest deadline for workers after a recovery.
    recovery_deadline: Timestamp,
    /// The manager nodes that do not respond to the leader.
    silent: BTreeSet<NodeId>,
    /// The heartbeat deadline of each node.
    heartbeats: Timers<NodeId>,
    /// When to send each node its pending assignments.
    sends: Timers<NodeId>,
    /// When to orphan the tasks of each lost node.
    orphans: Timers<NodeId>,
    batcher: Batcher,
    effects: Vec<Effect>,
}

/// The cluster state and the time at which an input is handled.
#[derive(Clone, Copy)]
struct Context<'a> {
    view: &'a State,
    now: Timestamp,
    /// The time without the leader's own stalls.
    listened: Timestamp,
}

impl Dispatcher {
    /// Creates the dispatcher of a new leader. Each node that is not down has one grace period to
    /// register, and at least the time to notice the leader change. [`Input::Silent`] shortens
    /// that.
    ///
    /// The effects of the first [`Input::Tick`], due at once, mark those nodes as unknown.
    pub fn new(leader: LeaderInfo, view: &State, now: Timestamp) -> Self {
        assert!(!leader.managers.is_empty(), "a leader is one of the managers it tells agents of");

        let mut dispatcher = Self {
            leader,
            nodes: BTreeMap::new(),
            streams: BTreeMap::new(),
            last_session_serial: 0,
            period: heartbeat_period(view),
            listening: ListeningClock::new(now),
            began_at: now,
            recovery_deadline: now,
            silent: BTreeSet::new(),
            heartbeats: Timers::default(),
            sends: Timers::default(),
            orphans: Timers::default(),
            batcher: Batcher::default(),
            effects: Vec::new(),
        };

        for node in view.nodes().iter() {
            dispatcher.watch_orphans(node);
            if node.status.state != NodeState::Down {
                dispatcher.set_presence(node.id, Presence::Awaited);
                dispatcher.heartbeats.set(node.id, dispatcher.registration_deadline(node.id, view));
                if node.status.state != NodeState::Unknown {
                    dispatcher.batcher.add_node_update(node.id);
                }
            }
        }

        dispatcher
    }

    /// Extends the registration deadlines of workers after the cluster was restored from a backup
    /// or re-created by force. `ago` is the time from that recovery until this leader took over.
    /// The deadlines of managers do not change.
    pub fn extend_after_recovery(&mut self, ago: Duration, view: &State) {
        let remaining = limits::RECOVERY_GRACE.saturating_sub(ago);
        self.recovery_deadline = self.began_at.plus(remaining);

        for (&node, entry) in &self.nodes {
            if matches!(entry.presence, Presence::Awaited) {
                let until = self.registration_deadline(node, view);
                self.heartbeats.set(node, until);
            }
        }
    }

    /// Handles one input. `view` is the newest committed state; `now` must never jump, neither
    /// back nor ahead (take it from a monotonic clock).
    pub fn handle(
        &mut self,
        input: Input,
        view: &State,
        now: Timestamp,
        entropy: &mut dyn Entropy,
    ) -> Vec<Effect> {
        let cx = Context { view, now, listened: self.listening.advance(now, self.period) };
        self.apply_period(cx);

        match input {
            Input::OpenSession(open) => self.open_session(open, cx, entropy),
            Input::OpenAssignments { stream, node, session } => {
                self.open_assignments(stream, node, &session, cx)
            }
            Input::StreamClosed { stream } => self.stream_closed(stream),
            Input::StreamReady { stream } => self.stream_ready(stream, cx),
            Input::Heartbeat { call, node, session } => {
                let result = self.heartbeat(node, &session, cx, entropy);
                self.answer(call, result);
            }
            Input::Absent { call, node, absence } => {
                let result = self.handle_absence(node, absence, cx);
                self.answer(call, result);
            }
            Input::UpdateStatus { call, node, session, updates } => {
                self.update_status(call, node, &session, updates, cx)
            }
            Input::Committed(commit) => self.handle_commit(&commit, cx),
            Input::Resync => self.resync(cx),
            Input::Settled { batch, outcome } => self.batch_settled(batch, outcome, cx),
            Input::Managers(managers) => self.managers_changed(managers, cx),
            Input::Moved { node, addr } => self.node_moved(node, addr, cx),
            Input::Silent(nodes) => self.silent_changed(nodes, cx),
            Input::Tick => {}
        }

        self.fire_timers(cx);
        self.flush(cx);
        std::mem::take(&mut self.effects)
    }

    /// Returns the time of the next [`Input::Tick`].
    pub fn wake_at(&self) -> Option<Timestamp> {
        let deadlines = [
            self.heartbeats.next().map(|deadline| self.listening.wake_at(deadline, self.period)),
            self.sends.next(),
            self.orphans.next(),
            self.batcher.wake_at(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// How many nodes have a session.
    pub fn sessions(&self) -> usize {
        self.nodes.values().filter(|entry| matches!(entry.presence, Presence::Present(_))).count()
    }

    fn set_presence(&mut self, node: NodeId, presence: Presence) {
        self.nodes.entry(node).or_default().presence = presence;
    }
}

/// The cluster's heartbeat period; never zero, which would make agents spin.
pub(crate) fn heartbeat_period(view: &State) -> Duration {
    let configured = view.cluster().and_then(|cluster| cluster.spec.heartbeat_period);
    configured.filter(|period| !period.is_zero()).unwrap_or(defaults::HEARTBEAT_PERIOD)
}

/// Returns the heartbeat timeout for a period.
pub(crate) fn heartbeat_timeout(period: Duration) -> Duration {
    period.saturating_mul(defaults::HEARTBEAT_GRACE_MULTIPLIER)
}
