//! The simulated cluster and its event loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::State;
use invariants::{Verdict, Violation};
use types::{ClusterId, NodeId, NodeRole, Timestamp, defaults};

use crate::agent::copies::Copies;
use crate::agent::replication::ReplicatedVolumes;
use crate::agent::volume_work::Operations;
use crate::agent::{Agent, ToAgent, ToManager};
use crate::bugs::Bug;
use crate::bugs::planted::Leadership;
use crate::clients::Clients;
use crate::clock::Clock;
use crate::manager::dns_records::DnsProvider;
use crate::manager::floating_addresses::FloatingAddresses;
use crate::manager::host::{Host, ProposalOutcome, Waiter};
use crate::manager::ingress_certificates::AcmeCa;
use crate::manager::leader::Planned;
use crate::manager::network::Packet;
use crate::manager::snapshot::SnapshotFile;
use crate::manager::state_backup::Recovery;
use crate::operator::Operator;
use crate::oracle::Oracle;
use crate::queue::Queue;
use crate::script::params::{MS, Params, SEC};
use crate::script::rng::{Rng, fold, mix};
use crate::script::scenario::Scenario;
use crate::script::schedule::{Act, Step};
use crate::security::traffic_keys::{KeyReport, TrafficKeys};
use crate::security::{Identities, Trust};
use crate::survival::Promise;

/// The start of simulated time, in November 2023.
pub(crate) const EPOCH_SECS: u64 = 1_700_000_000;

/// Time of a raft tick.
pub(crate) const TICK: u64 = consensus::TICK_MS * MS;

/// An event in the queue.
#[derive(Debug)]
pub(crate) enum Event {
    /// An event for a manager's process. It is dropped if the process has restarted meanwhile.
    Manager(usize, u64, ManagerEvent),
    /// A manager starts.
    BootManager(usize),
    /// An old copy of a manager's state is restored.
    RestoreCopy(usize),
    /// An operator gives a locked manager its key.
    Unlock(usize),
    /// A backup is restored.
    Restore,
    /// A packet between managers arrives.
    Packet(Box<Packet>),
    /// An agent's call arrives at a manager.
    ToManager(usize, u64, Box<ToManager>),
    /// A manager's message arrives at an agent.
    ToAgent(usize, u64, Box<ToAgent>),
    /// An event for an agent's process. It is dropped if the process has restarted meanwhile.
    Agent(usize, u64, AgentEvent),
    /// An agent starts.
    BootAgent(usize),
    /// A container ends by itself.
    Exit(usize, types::TaskId, u64, i32),
    /// A fault or an operator action from the schedule.
    Act(Box<Step>),
    /// A node's report of an operation arrives at a manager.
    OperationReport(usize, NodeId, types::OperationId, types::operation::Phase),
    /// A node's report of its WireGuard key arrives at a manager.
    KeyReport(Box<KeyReport>),
    /// The machines of `drbd-model` advance.
    ReplicationTick,
    /// The peers of an agent's machine stop waiting for its replicated volumes.
    LinksTimeOut(usize),
    /// The prediction for a lost machine is compared with what has happened.
    CheckPromises(Vec<Promise>),
    /// A client reads.
    Read,
    /// A watcher polls for commits.
    Watch(usize),
    /// The periodic work and checks run.
    Periodic,
}

#[derive(Debug)]
pub(crate) enum ManagerEvent {
    Tick,
    Written,
    Synced,
    SnapshotMade(Box<SnapshotFile>),
    SnapshotEnded(consensus::RaftId, bool),
    Unreachable(consensus::RaftId),
    /// A read barrier was answered: whether this manager leads.
    Confirmed(consensus::ReadId, bool),
    /// Raft's pending effects are performed.
    Drain,
    /// The pause after a failed leadership ends.
    Resume,
    /// The manager reacts to a new raft status.
    Leadership,
    /// The pipeline wakes up.
    Pipeline(u64),
    /// A stage's plan is proposed.
    Propose(u64, Box<Planned>),
    /// The dispatcher reads the feed.
    ReadFeed(u64),
    /// The dispatcher's alarm.
    Alarm(u64),
    /// A proposal ended.
    Settled(Leadership, Waiter, ProposalOutcome),
    /// A stream is ready for the next message.
    Taken(u64, dispatcher::StreamId),
}

#[derive(Debug)]
pub(crate) enum AgentEvent {
    Connect,
    Wake,
    Found,
    Flush,
    Heartbeat(u64),
    /// A call of a link was not answered in time.
    Timeout(u64, u64),
    Done(types::TaskId, task_lifecycle::Attempt),
    /// The agent checks whether to renew its certificate.
    Certificate,
}

/// A callback that prints an event, given its time, source and description.
pub type Show = Box<dyn FnMut(u64, &str, &str)>;

/// Coverage marks: how often each notable situation occurred.
pub type Marks = BTreeMap<&'static str, u64>;

/// The whole state of a simulation.
///
/// In its methods, `at` is usually the index of a manager in `hosts` or of an agent in `agents`,
/// and `us` is a duration in microseconds. The world is `healed` once the faults have ended.
pub(crate) struct World {
    pub params: Params,
    /// Simulated time since the beginning, in microseconds.
    pub now: u64,
    /// A hash of everything that happened.
    pub trace: u64,
    counts: BTreeMap<usize, (&'static str, u64)>,
    pub(crate) bug: Option<Bug>,
    pub(crate) healed: bool,
    pub(crate) rng: Rng,
    pub(crate) seed: u64,
    pub(crate) hosts: Vec<Host>,
    pub(crate) agents: Vec<Agent>,
    pub(crate) oracle: Oracle,
    pub(crate) operator: Operator,
    pub(crate) operations: Operations,
    pub(crate) copies: Copies,
    pub(crate) replication: ReplicatedVolumes,
    pub(crate) traffic_keys: TrafficKeys,
    pub(crate) addresses: FloatingAddresses,
    pub(crate) clients: Clients,
    pub(crate) identities: Identities,
    pub(crate) recovery: Recovery,
    pub(crate) acme: AcmeCa,
    pub(crate) dns: DnsProvider,
    /// Partitions between managers, as (sender, receiver).
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// Partitions between agents and managers, as (agent, manager).
    pub(crate) agent_cut: BTreeSet<(usize, usize)>,
    /// Connections that lost a message, and are broken in both directions.
    pub(crate) dead_links: BTreeSet<u64>,
    /// When the connections of a manager were last reset.
    pub(crate) resets: BTreeMap<usize, u64>,
    /// Messages between managers overtake each other until then.
    pub(crate) reorder_until: u64,
    /// Until when snapshots travel slowly, and how long they take.
    pub(crate) slow_snapshots: (u64, u64),
    /// The committed membership, and the index of its entry.
    pub(crate) voters: BTreeSet<consensus::RaftId>,
    pub(crate) learners: BTreeSet<consensus::RaftId>,
    pub(crate) members_index: u64,
    /// When the state of a manager was last lost.
    pub(crate) newest_loss: u64,
    pub(crate) numbers: u64,
    pub(crate) violation: Option<Violation>,
    pub(crate) passes: u64,
    queue: Queue<Event>,
    show: Option<Show>,
}

impl World {
    /// Creates the initial cluster of a scenario.
    pub(crate) fn new(scenario: &Scenario, bug: Option<Bug>) -> Self {
        let (seed, params) = (scenario.seed, scenario.params.clone());
        let mut world = Self {
            now: 0,
            trace: 0,
            counts: BTreeMap::new(),
            bug,
            healed: false,
            seed,
            hosts: Vec::new(),
            agents: Vec::new(),
            oracle: Oracle::default(),
            operator: Operator::default(),
            operations: Operations::default(),
            copies: Copies::default(),
            replication: ReplicatedVolumes::new(scenario, bug),
            traffic_keys: TrafficKeys::default(),
            addresses: FloatingAddresses::default(),
            clients: Clients::default(),
            identities: Identities::new(ClusterId::MAX, None),
            recovery: Recovery::default(),
            acme: AcmeCa::default(),
            dns: DnsProvider::default(),
            cut: BTreeSet::new(),
            agent_cut: BTreeSet::new(),
            dead_links: BTreeSet::new(),
            resets: BTreeMap::new(),
            reorder_until: 0,
            slow_snapshots: (0, 0),
            voters: BTreeSet::new(),
            learners: BTreeSet::new(),
            members_index: 0,
            newest_loss: 0,
            numbers: 0,
            violation: None,
            passes: 0,
            queue: Queue::default(),
            show: None,
            rng: Rng::new(mix(seed) ^ 0x5eed),
            params,
        };
        world.populate(scenario);
        world
    }

    fn populate(&mut self, scenario: &Scenario) {
        // Only these steps need real certificates.
        let signs = |step: &Step| matches!(step.act, Act::RotateRoot | Act::ShortenCertificates);
        let is_signed = scenario.steps.iter().any(signs);
        let encrypts = |step: &Step| step.act == Act::RotateTrafficKeys;
        self.traffic_keys.is_enabled = scenario.steps.iter().any(encrypts);
        let operations =
            [Act::MoveVolume, Act::BackUpVolume, Act::RestoreVolume, Act::RollBackData];
        self.copies.is_enabled = (scenario.steps.iter()).any(|s| operations.contains(&s.act));
        if self.replication.is_enabled {
            self.copies.is_enabled = true;
            self.after(SEC, Event::ReplicationTick);
        }
        let trust = is_signed.then(|| Trust::new(self.seed, self.bug));
        self.identities = Identities::new(ClusterId::random(&mut self.rng), trust);
        let (life, cluster_state) = (self.certificate_life(), State::default());
        for at in 0..self.params.managers {
            let clock = self.new_clock();
            let node = NodeId::random(&mut self.rng);
            let at = usize::try_from(at).unwrap_or(0);
            self.hosts.push(Host::new(at, node, clock));
            self.init_manager(&cluster_state, node);
        }
        for _ in 0..self.params.agents {
            let node = NodeId::random(&mut self.rng);
            self.issue_initial_identity(&cluster_state, (node, NodeRole::Worker), life);
            self.new_agent(node);
        }
        self.bootstrap_cluster();
        for step in &scenario.steps {
            self.queue.push(step.at, Event::Act(Box::new(step.clone())));
        }
        self.after(SEC, Event::Periodic);
        self.start_clients();
    }

    fn certificate_life(&self) -> Duration {
        Duration::from_micros(self.params.certificate_life)
    }

    /// Sets up the machine of a manager that signs its own certificate.
    pub(crate) fn init_manager(&mut self, cluster_state: &State, node: NodeId) {
        let manager = (node, NodeRole::Manager);
        if self.params.combined > 0 {
            self.issue_initial_identity(cluster_state, manager, self.certificate_life());
            self.new_agent(node);
        } else {
            // Without an agent, the certificate is never renewed.
            self.issue_initial_identity(cluster_state, manager, defaults::NODE_CERT_EXPIRY);
        }
    }

    /// Prints every event through `show` from now on.
    pub(crate) fn show(&mut self, show: Show) {
        self.show = Some(show);
    }

    /// How many events have happened.
    pub(crate) fn events(&self) -> u64 {
        self.queue.count()
    }

    pub(crate) fn new_clock(&mut self) -> Clock {
        let (skew, drift) = (self.params.skew_max, self.params.drift_max);
        let mut around = |max: u64| {
            let drawn = i64::try_from(self.rng.between(0, 2 * max)).unwrap_or(0);
            drawn - i64::try_from(max).unwrap_or(0)
        };
        Clock::new(around(skew) * 1_000, around(drift))
    }

    /// Runs until `end`, or until an invariant is violated.
    pub(crate) fn run_until(&mut self, end: u64) -> Verdict {
        while let Some((at, event)) = self.queue.pop_until(end) {
            self.now = at;
            self.handle(event);
            if let Some(violation) = self.violation.take() {
                return Err(violation);
            }
        }
        self.now = end;
        Ok(())
    }

    /// Returns the true time.
    pub(crate) fn time(&self) -> Timestamp {
        Timestamp(EPOCH_SECS * 1_000_000_000 + self.now * 1_000)
    }

    /// Returns the microseconds until a true time, or 0 if it has passed.
    pub(crate) fn until(&self, at: Timestamp) -> u64 {
        // Round up, so that a timer never fires early.
        let us = at.0.saturating_sub(EPOCH_SECS * 1_000_000_000).div_ceil(1_000);
        us.saturating_sub(self.now)
    }

    pub(crate) fn after(&mut self, us: u64, event: Event) {
        self.queue.push(self.now.saturating_add(us), event);
    }

    /// Schedules a fault or an operator action after `us`.
    pub(crate) fn act_later(&mut self, us: u64, act: Act, how: u64) {
        let at = self.now.saturating_add(us);
        let step = Step { at, act, who: 0, ms: 0, how, text: String::new() };
        self.queue.push(at, Event::Act(Box::new(step)));
    }

    pub(crate) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    pub(crate) fn mark(&mut self, name: &'static str) {
        // Use the string's address as the key. Comparing the names would be slow, because they are
        // long and similar, and this runs millions of times.
        self.counts.entry(name.as_ptr() as usize).or_insert((name, 0)).1 += 1;
    }

    pub(crate) fn marks(&self) -> Marks {
        let mut marks = Marks::new();
        for (name, count) in self.counts.values() {
            *marks.entry(name).or_default() += count;
        }
        marks
    }

    pub(crate) fn record_verdict(&mut self, verdict: Verdict) {
        if let Err(violation) = verdict {
            self.violation.get_or_insert(violation);
        }
    }

    pub(crate) fn mark_if(&mut self, reached: bool, name: &'static str) {
        if reached {
            self.mark(name);
        }
    }

    pub(crate) fn violate(&mut self, rule: &'static str, text: impl Into<String>) {
        self.record_verdict(Err(Violation::new(rule, text)));
    }

    /// Adds an event to the trace hash, and prints it if requested.
    pub(crate) fn note(&mut self, who: (&str, usize), what: u64, row: impl FnOnce() -> String) {
        self.trace = fold(fold(self.trace, self.now), what);
        if let Some(show) = &mut self.show {
            let (kind, at) = who;
            show(self.now, &format!("{kind}{at}"), &row());
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Manager(at, start, event) => self.manager_event(at, start, event),
            Event::BootManager(at) => self.boot_manager(at),
            Event::RestoreCopy(at) => self.restore_copy(at),
            Event::Unlock(at) => self.unlock(at),
            Event::Restore => self.restore(),
            Event::Packet(packet) => self.packet(*packet),
            Event::ToManager(at, link, call) => self.at_manager(at, link, *call),
            Event::ToAgent(at, link, answer) => self.at_agent(at, link, *answer),
            Event::Agent(at, boot, event) => self.agent_event(at, boot, event),
            Event::BootAgent(at) => self.boot_agent(at),
            Event::Exit(at, task, run, code) => self.exit(at, task, run, code),
            Event::Act(step) => self.act(&step),
            Event::OperationReport(at, node, id, to) => self.operation_report(at, node, (id, to)),
            Event::KeyReport(report) => self.key_report(*report),
            Event::ReplicationTick => self.tick_replication(),
            Event::LinksTimeOut(at) => self.time_out_links(at),
            Event::CheckPromises(promises) => self.check_promises(&promises),
            Event::Read => self.client_reads(),
            Event::Watch(at) => self.watch(at),
            Event::Periodic => {
                self.after(SEC, Event::Periodic);
                self.reconcile_managers();
                self.retry_storing_credentials();
                self.reconcile_nodes_after_restore();
                self.work_on_operations();
                self.report_copies();
                self.work_on_traffic_keys();
                self.keep_addresses();
                self.keep_dns_records();
                self.check_files();
                self.check_copies();
                self.check_pipeline();
                let verdict = self.check_containers();
                self.record_verdict(verdict);
            }
        }
    }

    /// Returns the active leader with the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leaderships = self.hosts.iter().enumerate().filter_map(|(at, host)| {
            let leadership = host.process.as_ref()?.leadership.as_ref()?;
            Some((leadership.leadership.term, at))
        });
        leaderships.max().map(|(_, at)| at)
    }

    /// The agent on the machine of a manager.
    pub(crate) fn agent_on(&self, at: usize) -> Option<usize> {
        let node = self.hosts[at].node;
        self.agents.iter().position(|a| a.node == node)
    }

    /// The manager on the machine of an agent.
    pub(crate) fn host_on(&self, agent: usize) -> Option<usize> {
        let node = self.agents[agent].node;
        self.hosts.iter().position(|h| h.node == node && !h.gone)
    }
}
