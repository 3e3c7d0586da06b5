//! The agents of the nodes: their sessions, their tasks, and their records of generations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_state::{Action, State};
use test_cluster::status_report;
use types::generation::{CopyRecords, ReportedGenerations};
use types::replication::NodeReport;
use types::{Entropy, Inventory, Meta, Node, NodeId, NodeState, Task, TaskId, TaskState};

use crate::world::{TICKS_PER_SEC, World};

/// The silence after which the leader marks a node as down.
const HEARTBEAT_TIMEOUT: u64 = 15 * TICKS_PER_SEC;

/// The interval between a node's reports of its local volumes.
const INVENTORY_PERIOD: u64 = 5 * TICKS_PER_SEC;

/// How long a node that has created an image volume gives the leader to replace the task.
const LEADER_TIME: u64 = 10 * TICKS_PER_SEC;

pub(crate) struct Host {
    pub(crate) id: NodeId,
    /// The ticks until which its daemon is down, it reaches no manager, and its messages are slow.
    pub(crate) down_until: u64,
    pub(crate) cut_until: u64,
    pub(crate) slow_until: u64,
    is_down: bool,
    heard_at: u64,
    session: Option<Session>,
    /// The cluster state that its assignments came from.
    assignments: Option<State>,
    /// The state and the volumes of each task that it has handled.
    tasks: BTreeMap<TaskId, (TaskState, Vec<String>)>,
    /// Whether a task may have to start or stop, or to be reported.
    has_work: bool,
    /// The tick until which its tasks wait for the leader to replicate a new image volume.
    offered_until: u64,
    records: CopyRecords,
}

/// The messages in flight, with the ticks of their arrival. Each direction keeps its order.
#[derive(Default)]
struct Session {
    states: VecDeque<(u64, State)>,
    reports: VecDeque<(u64, NodeReport)>,
    sent_version: u64,
    sent_report: Option<NodeReport>,
}

impl Host {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            down_until: 0,
            cut_until: 0,
            slow_until: 0,
            is_down: false,
            heard_at: 0,
            session: None,
            assignments: None,
            tasks: BTreeMap::new(),
            has_work: false,
            offered_until: 0,
            records: CopyRecords::new(),
        }
    }

    /// Notes that the daemon was killed. With `is_off`, its containers have ended too.
    pub(crate) fn go_down(&mut self, until: u64, is_off: bool) {
        (self.is_down, self.down_until) = (true, self.down_until.max(until));
        (self.session, self.assignments) = (None, None);
        let running = self.tasks.values_mut().filter(|t| t.0 == TaskState::Running);
        running.filter(|_| is_off).for_each(|t| t.0 = TaskState::Failed);
    }

    /// Ends the session with a leader that is gone. The next one counts silence from `tick`.
    pub(crate) fn lose_leader(&mut self, tick: u64) {
        (self.session, self.heard_at) = (None, tick);
    }

    fn state_of(&self, task: TaskId) -> Option<TaskState> {
        self.tasks.get(&task).map(|(state, _)| *state)
    }
}

impl World {
    pub(crate) fn run_host(&mut self, at: usize) {
        let (tick, has_leader) = (self.tick, self.has_leader());
        let host = &mut self.hosts[at];
        if host.is_down && tick >= host.down_until {
            host.is_down = false;
            self.fleet.boot(host.id);
        }
        for task in self.fleet.take_killed(host.id) {
            host.tasks.insert(task, (TaskState::Failed, Vec::new()));
            host.has_work = true;
        }
        if host.is_down || tick < host.cut_until || !has_leader {
            host.session = None;
            if has_leader && tick > host.heard_at + HEARTBEAT_TIMEOUT {
                self.set_node_state(at, NodeState::Down);
            }
        } else {
            host.heard_at = tick;
            let is_new = host.session.is_none();
            self.set_node_state(at, NodeState::Ready);
            if is_new || (tick + at as u64).is_multiple_of(INVENTORY_PERIOD) {
                self.report_inventory(at);
            }
            self.exchange_messages(at);
        }
        if self.hosts[at].has_work {
            self.run_tasks(at);
        }
    }

    fn set_node_state(&mut self, at: usize, state: NodeState) {
        let known = self.state().nodes().get(self.hosts[at].id);
        if let Some(known) = known.filter(|node| node.status.state != state) {
            let mut node = Node::clone(known);
            node.status.state = state;
            self.show(|| format!("n{at} is {state:?}"));
            self.commit(Action::Update(node.into()));
        }
    }

    fn exchange_messages(&mut self, at: usize) {
        let (tick, host, state) = (self.tick, &mut self.hosts[at], &self.cluster.state);
        let (node, session) = (host.id, host.session.get_or_insert_default());
        let delay_max = if tick < host.slow_until { 40 } else { 3 };
        if session.sent_version != state.version() {
            session.sent_version = state.version();
            let arrival = tick + self.dice.below(delay_max);
            session.states.push_back((arrival, state.clone()));
        }
        if (self.fleet.take_news(node) || session.sent_report.is_none())
            && let Some(report) = self.fleet.report(node)
            && session.sent_report.as_ref() != Some(&report)
        {
            session.sent_report = Some(report.clone());
            let arrival = tick + self.dice.below(delay_max);
            session.reports.push_back((arrival, report));
        }
        let states = std::iter::from_fn(|| session.states.pop_front_if(|next| next.0 <= tick));
        if let Some((_, seen)) = states.last() {
            self.fleet.deliver(node, volume_replication::orders(&seen, node));
            (host.assignments, host.has_work) = (Some(seen), true);
        }
        let reports = std::iter::from_fn(|| session.reports.pop_front_if(|next| next.0 <= tick));
        let Some((_, report)) = reports.last() else {
            return;
        };
        self.show(|| format!("n{at} reports {}", describe(&report)));
        if let Some(action) = volume_replication::report(self.state(), node, report) {
            self.commit(action);
        }
    }

    /// Reports the local volumes, and stores the records of the answer.
    fn report_inventory(&mut self, at: usize) {
        let (host, state) = (&self.hosts[at], self.state());
        let known = state.inventories().get(host.id);
        let running = host.tasks.values().filter(|t| t.0 == TaskState::Running);
        let in_use = match known.map(|known| &known.generations) {
            Some(known) if known.epoch == state.epoch() => known.in_use.clone(),
            _ => running.flat_map(|task| task.1.clone()).collect(),
        };
        let empty = self.inner.iter().filter(|name| self.fleet.looks_empty(host.id, name));
        let inventory = Inventory {
            id: host.id,
            meta: known.map_or_else(Meta::default, |known| known.meta),
            local: self.fleet.volumes(host.id).cloned().collect(),
            shared: BTreeSet::new(),
            empty: empty.cloned().collect(),
            unnamed: BTreeSet::new(),
            network_mounts: BTreeSet::new(),
            paths: std::collections::BTreeMap::new(),
            is_disk_full: false,
            generations: ReportedGenerations {
                epoch: state.epoch(),
                records: host.records.clone(),
                in_use,
                ..ReportedGenerations::default()
            },
            replication: known.map(|known| known.replication.clone()).unwrap_or_default(),
        };
        let claims = state.claims().iter().map(|claim| &**claim);
        let updates = volume_claims::record_updates(state, claims, host.id, &host.records);
        match known {
            Some(known) if **known == inventory => {}
            Some(_) => self.commit(Action::Update(inventory.into())),
            None => self.commit(Action::Create(inventory.into())),
        }
        self.hosts[at].records.extend(updates);
    }

    fn run_tasks(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let Some(seen) = host.assignments.clone() else {
            return;
        };
        host.has_work = false;
        for (id, (state, _)) in host.tasks.iter_mut().filter(|(_, t)| t.0.is_active()) {
            let assigned = seen.tasks().get(*id).filter(|t| t.node_id == Some(host.id));
            if assigned.is_some_and(|task| task.is_runnable()) {
                continue;
            }
            host.has_work = true;
            if self.dice.one_in(4) {
                self.fleet.stop(host.id, *id);
                *state = TaskState::Shutdown;
            }
        }
        let node = host.id;
        for task in seen.tasks().on_node(node).filter(|task| task.is_active()) {
            let known = self.hosts[at].state_of(task.id);
            let first = match task.status.state {
                TaskState::Running => TaskState::Failed,
                _ if self.inner.is_some() => TaskState::Preparing,
                _ => TaskState::Ready,
            };
            let tasks = &mut self.hosts[at].tasks;
            tasks.entry(task.id).or_insert((first, Vec::new()));
            let is_due =
                known == Some(TaskState::Ready) && task.desired_state == TaskState::Running;
            if known.is_none() || (is_due && !self.start_task(at, task)) {
                self.hosts[at].has_work = true;
            }
            if known == Some(TaskState::Preparing) && task.is_runnable() {
                self.prepare_task(at, task.id);
            }
            self.report_task(at, task.id);
        }
    }

    /// Creates the volume of the image, and waits for the leader if it is new.
    fn prepare_task(&mut self, at: usize, task: TaskId) {
        let node = self.hosts[at].id;
        if self.inner.as_ref().is_some_and(|name| self.fleet.create_volume(node, name)) {
            self.hosts[at].offered_until = self.tick + LEADER_TIME;
            if self.hosts[at].session.is_some() {
                self.report_inventory(at);
            }
        }

        let host = &mut self.hosts[at];
        host.has_work = true;
        if self.tick >= host.offered_until {
            host.tasks.insert(task, (TaskState::Ready, Vec::new()));
        }
    }

    /// Asks the leader whether a task may start, as an agent does, and starts it.
    fn start_task(&mut self, at: usize, task: &Task) -> bool {
        let (host, state) = (&mut self.hosts[at], &self.cluster.state);
        let is_wanted = state.tasks().get(task.id).is_some_and(|t| t.is_runnable());
        if host.session.is_none() || !is_wanted || self.dice.one_in(2) {
            return false;
        }
        let uses = volume_claims::uses(state, task);
        let claims = uses.iter().filter_map(|one| one.claim(state));
        let claims = claims.map(|claim| &**claim).filter(|c| c.node == host.id);
        let is_blocked = claims.clone().any(|claim| {
            let record = host.records.get(&(claim.volume.clone(), claim.slot));
            volume_claims::start_obstacle(state, claim, record).is_some()
        });
        let mut volumes: Vec<_> = uses.iter().map(|one| one.volume.clone()).collect();
        // The engine mounts the volume of the image whether or not the leader knows it.
        let unclaimed = self.inner.clone().filter(|name| !volumes.contains(name));
        volumes.extend(unclaimed);
        if is_blocked || !self.fleet.start(host.id, task.id, &volumes) {
            return false;
        }
        let updates = volume_claims::record_updates(state, claims, host.id, &host.records);
        host.records.extend(updates);
        host.tasks.insert(task.id, (TaskState::Running, volumes));
        self.show(|| format!("n{at} starts a task"));
        if self.inner.is_some() {
            self.report_inventory(at);
        }
        true
    }

    fn report_task(&mut self, at: usize, id: TaskId) {
        let host = &self.hosts[at];
        let task = self.state().tasks().get(id);
        let task = task.filter(|task| task.is_active() && task.node_id == Some(host.id));
        if let Some((task, state)) = task.zip(host.state_of(id))
            && host.session.is_some()
            && state > task.status.state
        {
            let report = status_report(task, state, None, self.cluster.now);
            self.show(|| format!("n{at} reports a task as {state}"));
            self.commit(report);
        }
    }
}

pub(crate) fn describe(report: &NodeReport) -> String {
    let copies = report.copies.values().map(|copy| {
        let device = copy.device.map(|d| {
            let role = if d.is_primary { "Primary" } else { "Secondary" };
            let frozen = if d.is_frozen { " frozen" } else { "" };
            format!("{role} {:?} {:?}/{:?}{frozen}", d.link, d.disk, d.peer_disk)
        });
        format!(
            "[{} term {} {} permit={} {:?} {}]",
            copy.spec.index,
            copy.spec.term % 10_000_000,
            device.unwrap_or_default(),
            copy.may_resync,
            copy.finished,
            copy.error
        )
    });
    copies.collect()
}
