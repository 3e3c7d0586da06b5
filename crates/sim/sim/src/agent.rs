//! A simulated agent: the real task lifecycle, its database and its connection to a manager.

pub(crate) mod assignments;
pub(crate) mod copies;
pub(crate) mod engine;
pub(crate) mod replication;
pub(crate) mod snapshots;
pub(crate) mod volume_work;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use dispatcher::{AssignmentChange, AssignmentKind, Assignments, Item, ItemId};
use task_lifecycle::{Attempt, Change, Command, Effect, Input, StoredTask, Worker, Write};
use types::node::{EngineDescription, NodeDescription, Platform};
use types::{Capability, EngineLabel, Node, NodeId, Resources, TaskId, TaskState, TaskStatus};

use crate::agent::engine::Container;
use crate::bugs::Bug;
use crate::script::params::{MS, SEC};
use crate::security::Identity;
use crate::show::short;
use crate::world::{AgentEvent, Event, World};

/// The RPC timeout, as in the real agent.
const CALL_TIMEOUT: u64 = 5 * SEC;

const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(8))
    .with_increment(Duration::from_millis(100));

/// What an agent sends to a manager over a link.
#[derive(Debug)]
pub(crate) enum ToManager {
    Open(usize, Arc<NodeDescription>),
    Closed,
    Assignments(String, u64),
    Renew,
    Heartbeat(String),
    Report(String, u64, Vec<(TaskId, TaskStatus)>),
}

/// What a manager sends to an agent over a link.
#[derive(Debug)]
pub(crate) enum ToAgent {
    /// A session message: the session ID, the node object and the root certificate.
    Session(String, Arc<Node>, Vec<u8>),
    Certificate(Identity),
    /// An assignments message. `generation` numbers the link's streams, and `version` is that of
    /// the cluster state behind the message.
    Assignments {
        generation: u64,
        version: u64,
        message: Assignments,
    },
    Heartbeat(Duration),
    Reported(u64, bool),
    /// A call or stream ended with an error.
    Refused(String),
}

/// A connection to a manager.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) id: u64,
    pub(crate) manager: usize,
    /// The manager that the agent dialled, which forwards calls to the leader.
    pub(crate) via: usize,
    /// The session, once it is open.
    pub(crate) session: Option<String>,
    pub(crate) since: u64,
    /// The number of the current assignments stream.
    pub(crate) generation: u64,
    /// Calls that wait for an answer.
    open_calls: BTreeMap<u64, PendingCall>,
    /// The latest arrival time in each direction, which keeps messages in order.
    pub(crate) arrives: u64,
    arrives_there: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingCall {
    Session,
    Heartbeat,
    Report(u64),
}

/// An executor command in progress.
pub(crate) struct PendingCommand {
    pub(crate) attempt: Attempt,
    pub(crate) command: Command,
}

/// An agent's machine.
pub(crate) struct Agent {
    pub(crate) node: NodeId,
    pub(crate) worker: Option<Worker>,
    pub(crate) boot: u64,
    /// How often the machine has rebooted on the order of the cluster.
    pub(crate) ordered_reboots: u64,
    pub(crate) link: Option<Link>,
    pub(crate) containers: BTreeMap<TaskId, Container>,
    pub(crate) pending: BTreeMap<TaskId, PendingCommand>,
    pub(crate) paused_until: u64,
    /// The container engine does not answer until then.
    pub(crate) engine_down_until: u64,
    /// Whether the node was removed from the cluster.
    pub(crate) removed: bool,
    /// Whether the machine stays down after the faults end.
    pub(crate) lost: bool,
    /// When its certificate is due to be renewed.
    pub(crate) renew_at: u64,
    /// Whether the node object calls for a new certificate, because of a rotation or a new role.
    pub(crate) certificate_differs: bool,
    /// The secrets and configs that it holds.
    pub(crate) files: BTreeSet<ItemId>,
    /// The entries of `files` that no task on the node needs, and since when.
    pub(crate) idle_files: BTreeMap<ItemId, u64>,
    /// The ID of the last applied message. `None` until the connection delivers a complete set.
    chain: Option<String>,
    /// The cluster state version of its latest assignments.
    pub(crate) assignments_version: u64,
    /// Its latest status report.
    reported: Vec<(TaskId, TaskStatus)>,
    db: BTreeMap<TaskId, StoredTask>,
    unsynced: Vec<Write>,
    backoff: Backoff,
    wake: Option<u64>,
    pub(crate) description: Arc<NodeDescription>,
}

impl Agent {
    fn store(&mut self, write: Write) {
        match write {
            Write::Task { task, assigned } => {
                let status = self.db.remove(&task.id).and_then(|t| t.status);
                let stored = StoredTask { task: task.clone(), status, assigned, incomplete: false };
                self.db.insert(task.id, stored);
            }
            Write::Status { task, status } => {
                if let Some(stored) = self.db.get_mut(&task) {
                    stored.status = Some(status);
                }
            }
            Write::Forget(task) => drop(self.db.remove(&task)),
        }
    }
}

impl World {
    pub(crate) fn new_agent(&mut self, node: NodeId) -> usize {
        let at = self.agents.len();
        let renew_at = self.renewal_time(node);
        let resources =
            Resources { nano_cpus: 4_000_000_000, memory_bytes: 8 << 30, generic: Vec::new() };
        let description = NodeDescription {
            hostname: format!("a{at}"),
            platform: Platform { architecture: "amd64".into(), os: "linux".into() },
            resources,
            engine: own_engine(self.traffic_keys.is_enabled),
            tls_info: self.identities.trust.as_ref().and_then(|t| t.report(node)),
            ..NodeDescription::default()
        };
        self.agents.push(Agent {
            node,
            worker: None,
            boot: 0,
            ordered_reboots: 0,
            link: None,
            containers: BTreeMap::new(),
            pending: BTreeMap::new(),
            paused_until: 0,
            engine_down_until: 0,
            removed: false,
            lost: false,
            renew_at,
            certificate_differs: false,
            files: BTreeSet::new(),
            idle_files: BTreeMap::new(),
            chain: None,
            assignments_version: 0,
            reported: Vec::new(),
            db: BTreeMap::new(),
            unsynced: Vec::new(),
            backoff: RECONNECT,
            wake: None,
            description: Arc::new(description),
        });
        self.after(SEC, Event::BootAgent(at));
        at
    }

    pub(crate) fn boot_agent(&mut self, at: usize) {
        if self.host_on(at).is_some_and(|h| self.hosts[h].keyring.is_locked()) {
            return;
        }
        let agent = &mut self.agents[at];
        if agent.worker.is_some() || agent.removed || (agent.lost && self.healed) {
            return;
        }
        agent.boot += 1;
        agent.files.clear();
        (agent.wake, agent.certificate_differs) = (None, false);
        let renewal = agent.renew_at.saturating_sub(self.now);
        agent.worker = Some(Worker::new(agent.db.values().cloned()));
        let count = agent.db.len();
        self.note(("a", at), 11, || format!("starts with {count} tasks"));
        self.feed_worker(at, Input::Tick);
        let lag = self.rng.between(0, 500 * MS);
        self.agent_later(at, lag, AgentEvent::Found);
        self.agent_later(at, 10 * MS, AgentEvent::Connect);
        self.agent_later(at, renewal, AgentEvent::Certificate);
    }

    /// Kills the agent's process. Its containers keep running.
    pub(crate) fn kill_agent(&mut self, at: usize) {
        self.drop_link(at, false);
        self.forget_credentials(at);
        let half = self.rng.chance(5_000);
        let agent = &mut self.agents[at];
        agent.worker = None;
        agent.unsynced.clear();
        let pending = std::mem::take(&mut agent.pending);
        if half {
            // The commands in progress take effect, but their results are lost.
            for (task, pending) in pending {
                self.execute(at, task, &pending.command);
            }
        }
        self.note(("a", at), 12, || "is killed".into());
        self.mark("agent killed");
    }

    pub(crate) fn lose_database(&mut self, at: usize) {
        self.agents[at].db.clear();
        self.note(("a", at), 13, || "loses its database".into());
        self.mark("agent database lost");
    }

    pub(crate) fn agent_later(&mut self, at: usize, us: u64, event: AgentEvent) {
        let boot = self.agents[at].boot;
        self.after(us, Event::Agent(at, boot, event));
    }

    pub(crate) fn agent_event(&mut self, at: usize, boot: u64, event: AgentEvent) {
        let agent = &self.agents[at];
        if agent.boot != boot || agent.worker.is_none() {
            return;
        }
        if agent.paused_until > self.now {
            let wait = agent.paused_until - self.now;
            return self.after(wait, Event::Agent(at, boot, event));
        }
        match event {
            AgentEvent::Connect => self.connect(at),
            AgentEvent::Wake => {
                if self.agents[at].wake.is_some_and(|w| w <= self.now) {
                    self.agents[at].wake = None;
                    self.feed_worker(at, Input::Tick);
                }
            }
            AgentEvent::Found => self.report_containers(at),
            AgentEvent::Flush => {
                let mut writes = std::mem::take(&mut self.agents[at].unsynced);
                if self.bug == Some(Bug::StartAgain) {
                    writes.retain(|w| !matches!(w, Write::Status { .. }));
                }
                let agent = &mut self.agents[at];
                writes.into_iter().for_each(|w| agent.store(w));
            }
            AgentEvent::Heartbeat(link) => self.heartbeat(at, link),
            AgentEvent::Timeout(link, call) => {
                let waits = |l: &&Link| l.id == link && l.open_calls.contains_key(&call);
                if agent.link.as_ref().filter(waits).is_some() {
                    self.drop_link(at, true);
                }
            }
            AgentEvent::Done(task, attempt) => self.done(at, task, attempt),
            AgentEvent::Certificate => self.renew_certificate_if_due(at),
        }
    }

    /// Reports the existing containers to an agent that has started.
    fn report_containers(&mut self, at: usize) {
        if self.agents[at].engine_down_until > self.now {
            return self.agent_later(at, SEC, AgentEvent::Found);
        }
        if self.bug == Some(Bug::ForgetRemains) && self.agents[at].db.is_empty() {
            return self.feed_worker(at, Input::Found(Vec::new()));
        }
        let found = self.agents[at].containers.keys().copied().collect();
        self.feed_worker(at, Input::Found(found));
    }

    /// Passes an input to the task lifecycle and performs its effects.
    pub(crate) fn feed_worker(&mut self, at: usize, input: Input) {
        let now = self.time();
        let Some(worker) = self.agents[at].worker.as_mut() else {
            return;
        };
        for effect in worker.handle(input, now) {
            match effect {
                Effect::Execute { task, attempt, command } => {
                    self.launch(at, task, PendingCommand { attempt, command })
                }
                Effect::Persist(write) => {
                    let agent = &mut self.agents[at];
                    agent.unsynced.push(write);
                    if agent.unsynced.len() == 1 {
                        let lag = self.rng.between(0, 50 * MS);
                        self.agent_later(at, lag, AgentEvent::Flush);
                    }
                }
                Effect::Report { report, statuses } => self.report(at, report, statuses),
                Effect::Resync => self.open_assignments_stream(at),
            }
        }
        let agent = &mut self.agents[at];
        let Some(wake) = agent.worker.as_ref().and_then(Worker::wake_at) else {
            return;
        };
        let us = self.until(wake);
        let (due, agent) = (self.now + us, &mut self.agents[at]);
        if agent.wake.is_none_or(|w| w > due) {
            agent.wake = Some(due);
            self.agent_later(at, us, AgentEvent::Wake);
        }
    }

    // The connection.

    fn connect(&mut self, at: usize) {
        if self.agents[at].link.is_some() || self.agents[at].removed {
            return;
        }
        let known: Vec<_> = self.hosts.iter().filter(|h| !h.gone).map(|h| h.at).collect();
        let Some(chosen) = self.rng.pick(&known) else {
            return;
        };
        // The dialled manager forwards the call to the leader that it knows.
        let process = self.hosts[chosen].process.as_ref();
        let leader = process.and_then(|p| p.consensus.status().leader);
        let manager = leader.map_or(chosen, |id| usize::try_from(id.get() - 1).unwrap_or(0));
        let id = self.number();
        self.agents[at].link = Some(Link {
            id,
            manager,
            via: chosen,
            session: None,
            since: self.now,
            generation: 0,
            open_calls: BTreeMap::new(),
            arrives: 0,
            arrives_there: 0,
        });
        let description = self.agents[at].description.clone();
        self.call(at, Some(PendingCall::Session), ToManager::Open(at, description));
    }

    /// Sends a call to the agent's manager. With `waits`, the agent expects a response, and
    /// reconnects if none arrives within [`CALL_TIMEOUT`].
    pub(crate) fn call(&mut self, at: usize, waits: Option<PendingCall>, call: ToManager) {
        let number = self.number();
        let delay = self.agent_delay();
        let now = self.now;
        let Some(link) = self.agents[at].link.as_mut() else {
            return;
        };
        if let Some(waits) = waits {
            link.open_calls.insert(number, waits);
        }
        link.arrives_there = (now + delay).max(link.arrives_there + 1);
        let (id, manager, when) = (link.id, link.manager, link.arrives_there);
        if self.passes_link(at, manager, id) {
            self.after(when - now, Event::ToManager(manager, id, Box::new(call)));
        }
        if waits.is_some() {
            self.agent_later(at, CALL_TIMEOUT, AgentEvent::Timeout(id, number));
        }
    }

    /// Draws a message delay. The occasional tenfold delay stops when the faults end, so that a
    /// healed cluster misses no heartbeats.
    fn agent_delay(&mut self) -> u64 {
        let delay = self.rng.between(50, self.params.agent_delay_max);
        if self.rng.chance(50) && !self.healed { delay * 10 } else { delay }
    }

    /// Whether a message is delivered. As with TCP, losing one breaks the connection.
    fn passes_link(&mut self, at: usize, manager: usize, link: u64) -> bool {
        if self.agent_cut.contains(&(at, manager)) {
            self.dead_links.insert(link);
        }
        !self.dead_links.contains(&link)
    }

    pub(crate) fn send_to_agent(&mut self, from: usize, at: usize, link: u64, answer: ToAgent) {
        let delay = self.agent_delay();
        if !self.passes_link(at, from, link) {
            return;
        }
        let now = self.now;
        let Some(side) = self.agents[at].link.as_mut().filter(|l| l.id == link) else {
            return;
        };
        side.arrives = (now + delay).max(side.arrives + 1);
        let when = side.arrives;
        self.after(when - now, Event::ToAgent(at, link, Box::new(answer)));
    }

    /// Ends the session. With `again`, the agent reconnects after a backoff.
    pub(crate) fn drop_link(&mut self, at: usize, again: bool) {
        let notifies = self.rng.chance(7_000);
        if self.agents[at].link.is_none() {
            return;
        }
        if notifies {
            self.call(at, None, ToManager::Closed);
        }
        let Some(link) = self.agents[at].link.take() else {
            return;
        };
        if link.session.is_some() {
            self.agents[at].backoff.reset();
            self.note(("a", at), 14, || format!("lost its session with m{}", link.manager));
            self.feed_worker(at, Input::Disconnected);
            if self.bug == Some(Bug::StopWhenAlone) {
                self.forget_everything(at);
            }
        }
        if again {
            let delay = self.agents[at].backoff.next_delay();
            let pause = self.rng.under(delay.as_micros() as u64);
            self.agent_later(at, pause.max(MS), AgentEvent::Connect);
        }
    }

    /// Plants a bug: passes an empty complete set of assignments, so the agent stops all its tasks.
    pub(crate) fn forget_everything(&mut self, at: usize) {
        let message = task_lifecycle::Assignments {
            complete: true,
            results_in: "1".into(),
            ..task_lifecycle::Assignments::default()
        };
        self.feed_worker(at, Input::Assignments(message));
    }

    pub(crate) fn at_agent(&mut self, at: usize, link: u64, answer: ToAgent) {
        let agent = &mut self.agents[at];
        if agent.paused_until > self.now && agent.worker.is_some() {
            let wait = agent.paused_until - self.now;
            return self.after(wait, Event::ToAgent(at, link, Box::new(answer)));
        }
        if let ToAgent::Assignments { generation, version, message } = answer {
            if self.is_current(at, (link, generation)) {
                self.apply_assignments(at, version, message);
            }
            return;
        }
        let Some(side) = self.agents[at].link.as_mut().filter(|l| l.id == link) else {
            return;
        };
        match answer {
            ToAgent::Session(name, record, root) => {
                match &side.session {
                    Some(known) if *known != name => return self.drop_link(at, true),
                    Some(_) => {}
                    None => self.session_opens(at, name),
                }
                self.on_root_certificate(at, &root);
                self.on_node_object(at, &record);
            }
            ToAgent::Certificate(new) => self.new_certificate(at, new),
            ToAgent::Assignments { .. } => {}
            ToAgent::Heartbeat(period) => {
                side.open_calls.retain(|_, w| *w != PendingCall::Heartbeat);
                let us = u64::try_from(period.as_micros()).unwrap_or(u64::MAX);
                self.agent_later(at, us, AgentEvent::Heartbeat(link));
            }
            ToAgent::Reported(report, _) if report > u64::MAX / 2 => {}
            ToAgent::Reported(report, accepted) => {
                side.open_calls.retain(|_, w| *w != PendingCall::Report(report));
                self.feed_worker(at, Input::Reported { report, accepted });
            }
            ToAgent::Refused(why) => {
                self.note(("a", at), 15, || format!("is refused: {why}"));
                self.drop_link(at, true);
            }
        }
    }

    fn apply_assignments(&mut self, at: usize, version: u64, message: Assignments) {
        let number = message.results_in;
        self.note(("a", at), number, || crate::show::assignments(&message));
        let mut message = assignments(message);
        let agent = &mut self.agents[at];
        if let (Some(Bug::OldGeneration), Some(last)) = (self.bug, &agent.chain) {
            message.applies_to = last.clone();
        }
        let fits = message.complete || agent.chain.as_ref() == Some(&message.applies_to);
        if fits {
            agent.chain = Some(message.results_in.clone());
            if message.complete {
                agent.files.clear();
            }
            for change in &message.changes {
                match change {
                    Change::UpdateSecret(s) => _ = agent.files.insert(ItemId::Secret(s.id)),
                    Change::RemoveSecret(id) => _ = agent.files.remove(&ItemId::Secret(*id)),
                    Change::UpdateConfig(c) => _ = agent.files.insert(ItemId::Config(c.id)),
                    Change::RemoveConfig(id) => _ = agent.files.remove(&ItemId::Config(*id)),
                    Change::UpdateTask(_) | Change::RemoveTask(_) => {}
                }
            }
        }
        self.mark_if(!fits, "assignments that build on another message");
        if fits {
            self.check_generation(at, version);
        }
        self.feed_worker(at, Input::Assignments(message));
    }

    fn session_opens(&mut self, at: usize, name: String) {
        let now = self.now;
        let Some(link) = self.agents[at].link.as_mut() else {
            return;
        };
        link.open_calls.retain(|_, w| *w != PendingCall::Session);
        link.session = Some(name);
        link.since = now;
        let (id, manager) = (link.id, link.manager);
        self.agents[at].chain = None;
        self.note(("a", at), 16, || format!("has a session with m{manager}"));
        self.mark("session");
        self.note_volumes_in_use(at);
        self.feed_worker(at, Input::Connected);
        self.open_assignments_stream(at);
        self.heartbeat(at, id);
    }

    pub(crate) fn session_name(&self, at: usize) -> Option<String> {
        self.agents[at].link.as_ref()?.session.clone()
    }

    fn open_assignments_stream(&mut self, at: usize) {
        let Some(session) = self.session_name(at) else {
            return;
        };
        let Some(link) = self.agents[at].link.as_mut() else {
            return;
        };
        link.generation += 1;
        let generation = link.generation;
        self.call(at, None, ToManager::Assignments(session, generation));
    }

    fn heartbeat(&mut self, at: usize, link: u64) {
        let current = self.agents[at].link.as_ref().is_some_and(|l| l.id == link);
        if let Some(session) = self.session_name(at).filter(|_| current) {
            self.call(at, Some(PendingCall::Heartbeat), ToManager::Heartbeat(session));
        }
    }

    fn report(&mut self, at: usize, report: u64, statuses: Vec<(TaskId, TaskStatus)>) {
        let Some(session) = self.session_name(at) else {
            return;
        };
        self.note(("a", at), report, || {
            let one = |(id, s): &(TaskId, TaskStatus)| format!("{} {}", short(id), s.state);
            let all: Vec<_> = statuses.iter().map(one).collect();
            format!("reports {}", all.join(", "))
        });
        self.agents[at].reported = statuses.clone();
        let waits = PendingCall::Report(report);
        if self.bug == Some(Bug::ForgetReports) && report.is_multiple_of(7) {
            let accepted = true;
            return self.feed_worker(at, Input::Reported { report, accepted });
        }
        self.call(at, Some(waits), ToManager::Report(session, report, statuses));
    }

    /// Repeats the agent's last report, and adds a status for an unknown task.
    pub(crate) fn repeat_reports(&mut self, at: usize) {
        let Some(session) = self.session_name(at) else {
            return;
        };
        let mut statuses = self.agents[at].reported.clone();
        if let Some((_, status)) = statuses.first().cloned() {
            statuses.push((TaskId::random(&mut self.rng), status));
        }
        self.mark_if(!statuses.is_empty(), "reports repeated, and of an unknown task");
        let report = u64::MAX - self.number();
        self.call(at, None, ToManager::Report(session, report, statuses));
    }

    /// O6: an agent never stops a task that should run.
    pub(crate) fn check_stop(&mut self, at: usize, task: TaskId) {
        let agent = &self.agents[at];
        let ended = agent.worker.as_ref().is_some_and(|w| {
            let mut all = w.tasks();
            all.any(|(t, s)| t.id == task && s.state.is_terminal())
        });
        let truth = self.oracle.state().tasks().get(task);
        let wanted = truth.is_some_and(|t| {
            t.node_id == Some(agent.node) && t.is_active() && t.desired_state < TaskState::Shutdown
        });
        if wanted && !ended && !self.oracle.is_overtaken(task) {
            let text = format!("a{at} stops task {task}, which is to run there");
            self.violate("O6", text);
        }
    }
}

/// Returns the engine description that swarmd's agent reports.
fn own_engine(can_encrypt: bool) -> EngineDescription {
    let mut engine = EngineDescription::default();
    EngineLabel::Agent.set(&mut engine.labels, "true");
    engine.plugins.extend([
        Capability::OverlayNetworks,
        Capability::Routes,
        Capability::LocalSnapshots,
    ]);
    engine.plugins.extend(can_encrypt.then_some(Capability::Encryption));
    engine
}

/// Converts a dispatcher message for the task lifecycle.
fn assignments(message: Assignments) -> task_lifecycle::Assignments {
    let changes = message.changes.into_iter().map(|change| match change {
        AssignmentChange::Update(Item::Task(t)) => Change::UpdateTask(t),
        AssignmentChange::Update(Item::Secret(s)) => Change::UpdateSecret(s),
        AssignmentChange::Update(Item::Config(c)) => Change::UpdateConfig(c),
        AssignmentChange::Remove(ItemId::Task(id)) => Change::RemoveTask(id),
        AssignmentChange::Remove(ItemId::Secret(id)) => Change::RemoveSecret(id),
        AssignmentChange::Remove(ItemId::Config(id)) => Change::RemoveConfig(id),
    });
    let name = |number: u64| match number {
        0 => String::new(),
        n => n.to_string(),
    };
    task_lifecycle::Assignments {
        complete: message.kind == AssignmentKind::Complete,
        applies_to: name(message.applies_to),
        results_in: name(message.results_in),
        changes: changes.collect(),
    }
}
