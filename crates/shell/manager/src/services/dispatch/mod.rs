//! Runs the dispatcher on the leader: feeds it inputs and executes its effects.
//!
//! One task owns the dispatcher for one leadership. Each stream buffers one message and notifies
//! the dispatcher when it is read, so a slow agent receives the latest state and never a backlog.
//!
//! ```text
//! agents' calls ─────┐                 ┌─> answers to calls
//! commits ───────────┼─> Dispatcher ───┼─> messages on streams
//! settled proposals ─┤     (pure)      └─> proposals to the store
//! timers ────────────┘
//! ```
//!
//! See `design/dispatcher.md`.

mod addresses;
mod convert;
mod rpc;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, RwLock};

use cluster_state::{Change, State};
use consensus::Membership;
use dispatcher::{
    Absence, Answer, BatchId, BatchOutcome, CallError, CallId, Dispatcher, Effect, Input,
    LeaderInfo, Manager, OpenSession,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use leadership::member::announced;
use raft_store::clock::{MonotonicClock, sleep_until};
use raft_store::entropy::SystemEntropy;
use raft_store::quorum::{BoxFuture, Quorum};
use raft_store::{Cursor, FeedItem, Leadership, Proposal, ReplicatedStore};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tonic::Status;
use types::node::NodeDescription;
use types::{NodeId, NodeState, TaskId, TaskStatus};
use wire::api;

use addresses::ManagerAgents;
use streams::Streams;

use crate::services::observations::NodeClocks;

/// The capacity of the call queue. Calls take microseconds, and a full queue blocks callers.
const CALLS_QUEUE: usize = 1_024;

/// The polling interval for the list of managers and their reachability.
const MANAGERS_PERIOD: std::time::Duration = std::time::Duration::from_secs(1);

type SessionOut = mpsc::Sender<Result<api::SessionMessage, Status>>;
type AssignmentsOut = mpsc::Sender<Result<api::AssignmentsMessage, Status>>;
type Reply = oneshot::Sender<Result<Answer, CallError>>;

/// An agent's call to the dispatcher.
enum Command {
    Session {
        node: NodeId,
        description: Option<Arc<NodeDescription>>,
        session: String,
        addr: String,
        machine: Option<u64>,
        out: SessionOut,
    },
    Assignments {
        node: NodeId,
        session: String,
        out: AssignmentsOut,
    },
    Heartbeat {
        node: NodeId,
        session: String,
        reply: Reply,
    },
    Absent {
        node: NodeId,
        absence: Absence,
        reply: Reply,
    },
    Status {
        node: NodeId,
        session: String,
        updates: Vec<(TaskId, TaskStatus)>,
        reply: Reply,
    },
}

/// Serves `Dispatcher`; answers only while this manager leads.
#[derive(Clone, Default)]
pub struct DispatchApi {
    calls: Arc<RwLock<Option<mpsc::Sender<Command>>>>,
    /// When this manager was started from a backup or by force, if it was.
    recovered_at: Option<Instant>,
    /// The clocks that nodes have reported during this leadership.
    pub(crate) node_clocks: NodeClocks,
}

impl DispatchApi {
    /// Creates the service. It rejects calls until it is opened.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like `new`, after a restore or a forced new cluster. Workers get extra time to reconnect.
    pub fn after_recovery() -> Self {
        Self { recovered_at: Some(Instant::now()), ..Self::default() }
    }

    /// Sets the queue that receives calls. With `None`, calls are rejected.
    fn install(&self, calls: Option<mpsc::Sender<Command>>) {
        *self.calls.write().unwrap_or_else(|poisoned| poisoned.into_inner()) = calls;
    }

    fn calls(&self) -> Result<mpsc::Sender<Command>, Status> {
        let calls = self.calls.read().unwrap_or_else(|poisoned| poisoned.into_inner());
        calls.clone().ok_or_else(|| Status::unavailable("this manager is not the leader"))
    }

    /// Starts to queue calls for [`DispatchApi::lead`].
    pub fn open(&self) -> (Calls, ServiceGuard) {
        let (calls, queue) = mpsc::channel(CALLS_QUEUE);
        self.install(Some(calls));
        let calls = Calls { queue, recovered_at: self.recovered_at };
        (calls, ServiceGuard(self.clone()))
    }

    /// Runs the dispatcher of a leadership until it is dropped.
    pub async fn lead(
        calls: Calls,
        store: Arc<ReplicatedStore>,
        managers: Managers,
        leadership: Leadership,
        local_node: NodeId,
    ) {
        if let Some(clock) = store.clock(leadership) {
            let mut driver = Driver::new(store, managers, leadership, clock, local_node);
            if let Some(recovered_at) = calls.recovered_at {
                driver.core.extend_after_recovery(recovered_at.elapsed(), &driver.view);
            }
            driver.run(calls).await;
        }
    }
}

/// The managers that are announced to agents. Changes are sent at once, because an agent with an
/// incomplete list may not find the next leader.
pub struct Managers {
    quorum: Arc<dyn Quorum>,
    changes: watch::Receiver<Arc<Membership>>,
}

impl Managers {
    /// Tracks the voters of `quorum`.
    pub fn new(quorum: Arc<dyn Quorum>, changes: watch::Receiver<Arc<Membership>>) -> Self {
        Self { quorum, changes }
    }

    /// Returns the voters, and the nodes whose managers are unreachable.
    fn current(&self) -> (Arc<[Manager]>, BTreeSet<NodeId>) {
        let members = self.quorum.members();
        let silent = members.iter().filter(|member| !member.reachable && !member.leader);
        (announced(&members), silent.map(|member| member.node_id).collect())
    }
}

/// The queue of agents' calls.
pub struct Calls {
    queue: mpsc::Receiver<Command>,
    recovered_at: Option<Instant>,
}

/// Closes the service when dropped, at the end of a leadership.
pub struct ServiceGuard(DispatchApi);

impl Drop for ServiceGuard {
    fn drop(&mut self) {
        self.0.install(None);
    }
}

/// An assignments stream that waits for a read barrier. Without the barrier, a deposed leader could
/// send a stale complete set, and the agent would stop the tasks that are missing from it.
struct PendingAssignments {
    node: NodeId,
    session: String,
    out: AssignmentsOut,
    confirmed: Result<(), String>,
}

struct Driver {
    store: Arc<ReplicatedStore>,
    members: Managers,
    leadership: Leadership,
    core: Dispatcher,
    /// The committed state that the dispatcher reads.
    view: Arc<State>,
    cursor: Cursor,
    clock: MonotonicClock,
    streams: Streams,
    manager_agents: ManagerAgents,
    /// The calls that the dispatcher has not answered yet.
    calls: BTreeMap<CallId, Reply>,
    /// The proposed batches whose outcome is not known yet.
    settling: FuturesUnordered<BoxFuture<'static, (BatchId, BatchOutcome)>>,
    /// The assignments streams that wait for their read barrier.
    opening: FuturesUnordered<BoxFuture<'static, PendingAssignments>>,
    next_call: u64,
}

impl Driver {
    fn new(
        store: Arc<ReplicatedStore>,
        members: Managers,
        leadership: Leadership,
        clock: MonotonicClock,
        local_node: NodeId,
    ) -> Self {
        let (view, cursor) = store.subscribe();
        let (managers, _) = members.current();
        let leader_info = LeaderInfo { term: leadership.term, node: local_node, managers };
        let core = Dispatcher::new(leader_info, &view, clock.now());

        Self {
            store,
            members,
            leadership,
            core,
            view,
            cursor,
            clock,
            streams: Streams::default(),
            manager_agents: ManagerAgents::default(),
            calls: BTreeMap::new(),
            settling: FuturesUnordered::new(),
            opening: FuturesUnordered::new(),
            next_call: 0,
        }
    }

    async fn run(mut self, mut calls: Calls) {
        let mut managers_due = tokio::time::interval(MANAGERS_PERIOD);
        loop {
            let wake = self.core.wake_at().map(|time| self.clock.instant(time));
            tokio::select! {
                command = calls.queue.recv() => match command {
                    Some(command) => self.handle_command(command),
                    None => return,
                },
                update = self.cursor.next() => match update {
                    Some(update) => self.apply_update(update),
                    None => return,
                },
                Some(opening) = self.opening.next() => self.open_assignments(opening),
                Some((batch, outcome)) = self.settling.next() => {
                    self.catch_up();
                    self.feed(Input::Settled { batch, outcome });
                }
                (stream, is_open) = self.streams.next_ready() => self.feed(if is_open {
                    Input::StreamReady { stream }
                } else {
                    Input::StreamClosed { stream }
                }),
                Ok(()) = self.members.changes.changed() => self.check_managers(),
                _ = managers_due.tick() => self.check_managers(),
                () = sleep_until(wake) => self.feed(Input::Tick),
            }
        }
    }

    fn apply_update(&mut self, update: FeedItem) {
        match update {
            FeedItem::Commits(commits, state) => {
                self.view = state;
                for commit in commits {
                    commit.changes.iter().for_each(log_presence);
                    self.feed(Input::Committed(commit));
                }
            }
            FeedItem::Resync(state) => {
                self.view = state;
                self.feed(Input::Resync);
            }
        }
    }

    fn check_managers(&mut self) {
        let (managers, silent) = self.members.current();
        self.feed(Input::Managers(managers));
        self.feed(Input::Silent(silent));

        for (node, addr) in self.manager_agents.follow(&self.members.quorum.members()) {
            self.feed(Input::Moved { node, addr });
        }
    }

    fn handle_command(&mut self, command: Command) {
        let input = match command {
            Command::Session { node, description, session, addr, machine, out } => {
                let stream = self.streams.add_session(out);
                let members = self.members.quorum.members();
                let addr =
                    self.manager_agents.address_of(node, addr, description.as_deref(), &members);
                Input::OpenSession(OpenSession {
                    stream,
                    node,
                    description,
                    session,
                    addr,
                    machine,
                })
            }
            Command::Assignments { node, session, out } => {
                return self.confirm_assignments(node, session, out);
            }
            Command::Heartbeat { node, session, reply } => {
                Input::Heartbeat { call: self.register_call(reply), node, session }
            }
            Command::Absent { node, absence, reply } => {
                Input::Absent { call: self.register_call(reply), node, absence }
            }
            Command::Status { node, session, updates, reply } => {
                Input::UpdateStatus { call: self.register_call(reply), node, session, updates }
            }
        };

        self.feed(input);
    }

    /// Starts the read barrier that must pass before an assignments stream opens.
    fn confirm_assignments(&mut self, node: NodeId, session: String, out: AssignmentsOut) {
        let quorum = self.members.quorum.clone();
        self.opening.push(Box::pin(async move {
            let confirmed = quorum.read_barrier().await;
            PendingAssignments { node, session, out, confirmed }
        }));
    }

    fn open_assignments(&mut self, opening: PendingAssignments) {
        let PendingAssignments { node, session, out, confirmed } = opening;
        if let Err(why) = confirmed {
            // The agent may have gone; the stream ends either way.
            let _gone = out.try_send(Err(Status::unavailable(why)));
            return;
        }

        // The complete set must include everything up to the read barrier.
        self.catch_up();
        let stream = self.streams.add_assignments(out);
        self.feed(Input::OpenAssignments { stream, node, session });
    }

    /// Feeds the dispatcher all commits that it has not seen yet.
    fn catch_up(&mut self) {
        while let Some(update) = self.cursor.try_next() {
            self.apply_update(update);
        }
    }

    fn register_call(&mut self, reply: Reply) -> CallId {
        self.next_call += 1;
        self.calls.insert(CallId(self.next_call), reply);
        CallId(self.next_call)
    }

    /// Passes one input to the dispatcher, and executes the resulting effects.
    fn feed(&mut self, input: Input) {
        let now = self.clock.now();
        for effect in self.core.handle(input, &self.view, now, &mut SystemEntropy) {
            self.execute(effect);
        }
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Answer { call, result } => {
                if let Some(reply) = self.calls.remove(&call) {
                    // The caller may have disconnected.
                    let _gone = reply.send(result);
                }
            }
            Effect::SendSession { stream, message } => {
                self.streams.send_session(stream, convert::session_message(&message));
            }
            Effect::SendAssignments { stream, message } => {
                self.streams.send_assignments(stream, convert::assignments(&message));
            }
            Effect::Close { stream, error } => {
                if let dispatcher::CallError::Duplicate { node, original, copy } = &error {
                    tracing::warn!(%node, original, copy, "refused a copy of a node that is alive");
                }
                self.streams.close(stream, convert::status(&error));
            }
            Effect::Propose { batch, plan } => {
                let proposed = self.store.propose_plan(self.leadership, plan);
                let proposals = proposed.map(|(proposals, _dropped)| proposals);
                self.settling.push(Box::pin(settle(batch, proposals)));
            }
        }
    }
}

/// Logs when a node goes down or returns. The unknown state after a leader change is not logged.
fn log_presence(change: &Change) {
    let Change::Node(diff) = change else { return };
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return;
    };
    if old.status.state == new.status.state {
        return;
    }

    let node = new.id;
    let hostname = new.hostname();
    let reason = new.status.message.as_str();
    match (old.status.state, new.status.state) {
        (_, NodeState::Down) => tracing::warn!(%node, hostname, reason, "a node is down"),
        (_, NodeState::Disconnected) => tracing::info!(%node, hostname, "a node is awaited"),
        (NodeState::Down | NodeState::Disconnected, NodeState::Ready) => {
            tracing::info!(%node, hostname, "a node is back");
        }
        _ => {}
    }
}

/// Waits until all proposals of a batch have committed, or one has failed.
async fn settle(batch: BatchId, proposals: Option<Vec<Proposal>>) -> (BatchId, BatchOutcome) {
    let Some(proposals) = proposals else {
        return (batch, BatchOutcome::Refused);
    };
    for proposal in proposals {
        if proposal.await.is_err() {
            return (batch, BatchOutcome::Refused);
        }
    }
    (batch, BatchOutcome::Committed)
}
