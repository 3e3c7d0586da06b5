//! Drives the real dispatcher as the manager does. The dispatcher sees only committed state.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Resume, State};
use dispatcher::{
    Answer, Assignments, BatchId, BatchOutcome, CallError, CallId, Dispatcher, Effect, Input,
    LeaderInfo, Manager, OpenSession, StreamId,
};
use leadership::FeedReader;
use types::{NodeId, Timestamp};

use crate::agent::{ToAgent, ToManager};
use crate::bugs::Bug;
use crate::bugs::planted::Leadership;
use crate::manager::host::{self, Waiter};
use crate::script::params::MS;
use crate::security::node_certificates;
use crate::world::{Event, ManagerEvent, World};

/// One agent's connection.
struct Link {
    agent: usize,
    session: StreamId,
    assignments: Option<(StreamId, u64)>,
}

#[derive(Debug, Clone, Copy)]
enum Call {
    Heartbeat,
    Report(u64),
}

/// A leadership's dispatcher, with its connections and pending calls.
pub(crate) struct DispatcherDriver {
    core: Dispatcher,
    view: State,
    reader: FeedReader,
    feed_read_due: bool,
    alarm: Option<u64>,
    links: BTreeMap<u64, Link>,
    streams: BTreeMap<StreamId, u64>,
    calls: BTreeMap<CallId, (u64, Call)>,
    /// For each batch, the number of its proposals without an outcome, and whether one has failed.
    batches: BTreeMap<BatchId, (usize, bool)>,
    /// Assignments streams that wait for a read barrier: link, session and generation.
    opening: BTreeMap<consensus::ReadId, (u64, (String, u64))>,
    next: u64,
}

impl DispatcherDriver {
    pub(crate) fn new(
        (term, node): (u64, NodeId),
        managers: Arc<[Manager]>,
        view: &State,
        now: Timestamp,
    ) -> Self {
        let leader_info = LeaderInfo { term, node, managers };
        Self {
            core: Dispatcher::new(leader_info, view, now),
            view: view.clone(),
            reader: FeedReader::after(view.version()),
            feed_read_due: false,
            alarm: None,
            links: BTreeMap::new(),
            streams: BTreeMap::new(),
            calls: BTreeMap::new(),
            batches: BTreeMap::new(),
            opening: BTreeMap::new(),
            next: 0,
        }
    }

    fn fresh(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

impl World {
    fn dispatch(&mut self, at: usize, epoch: u64) -> Option<&mut DispatcherDriver> {
        let leading = self.leading(at)?;
        (leading.leadership.epoch == epoch).then_some(&mut leading.dispatch)
    }

    /// Schedules the dispatcher's next read of the feed, after a random lag.
    pub(crate) fn schedule_feed_read(&mut self, at: usize) {
        let lag = self.rng.under(self.params.news_max);
        let Some(leading) = self.leading(at) else {
            return;
        };
        let epoch = leading.leadership.epoch;
        if !std::mem::replace(&mut leading.dispatch.feed_read_due, true) {
            self.schedule(at, lag, ManagerEvent::ReadFeed(epoch));
        }
    }

    pub(crate) fn read_feed(&mut self, at: usize, epoch: u64) {
        let bug = self.bug;
        let Some(process) = self.process(at) else {
            return;
        };
        let (committed, feed) = (process.state.clone(), &process.feed);
        let Some(leading) = process.leadership.as_mut().filter(|l| l.leadership.epoch == epoch)
        else {
            return;
        };
        let dispatch = &mut leading.dispatch;
        dispatch.feed_read_due = false;
        if bug == Some(Bug::ShowSpeculation) {
            dispatch.view = leading.core.head().clone();
            return self.feed(at, Input::Resync);
        }
        if dispatch.reader.seen() == committed.version() {
            return;
        }
        dispatch.view = committed;
        match dispatch.reader.take(feed) {
            Resume::Commits(commits) => {
                let more = dispatch.reader.seen() < dispatch.view.version();
                for commit in commits {
                    self.feed(at, Input::Committed(commit));
                }
                if more {
                    self.schedule_feed_read(at);
                }
            }
            Resume::Compacted => self.feed(at, Input::Resync),
        }
    }

    /// Passes an input to the dispatcher and performs its effects.
    pub(crate) fn feed(&mut self, at: usize, input: Input) {
        let clock = self.clock(at);
        let mut rng = self.rng.clone();
        let Some(leading) = self.leading(at) else {
            return;
        };
        let dispatch = &mut leading.dispatch;
        let effects = dispatch.core.handle(input, &dispatch.view, clock, &mut rng);
        self.rng = rng;
        for effect in effects {
            self.perform_dispatch(at, effect);
        }
        self.set_alarm(at);
    }

    fn perform_dispatch(&mut self, at: usize, effect: Effect) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let epoch = leading.leadership.epoch;
        let dispatch = &mut leading.dispatch;
        match effect {
            Effect::Answer { call, result } => {
                if let Some((link, call)) = dispatch.calls.remove(&call) {
                    self.answer(at, link, call, result);
                }
            }
            Effect::SendSession { stream, message } => {
                if let Some(link) = dispatch.streams.get(&stream).copied() {
                    let session = message.session.to_string();
                    let outgoing = ToAgent::Session(session, message.node, message.root_ca);
                    self.deliver_to_agent(at, link, outgoing);
                }
                self.take_later(at, epoch, stream);
            }
            Effect::SendAssignments { stream, message } => {
                self.send_assignments(at, stream, message);
                self.take_later(at, epoch, stream);
            }
            Effect::Close { stream, error } => self.close(at, stream, &error),
            Effect::Propose { batch, mut plan } => {
                if self.bug == Some(Bug::NeverDown) {
                    crate::agent::assignments::never_down(&mut plan);
                }
                let verdict = self.identities.foreign_reports.check_plan(&plan);
                self.record_verdict(verdict);
                let proposals = self.propose_plan(at, plan, |()| Waiter::Batch(batch));
                let open = proposals.len();
                if let Some(leading) = self.leading(at) {
                    leading.dispatch.batches.insert(batch, (open, false));
                }
                if open == 0 {
                    self.batch_done(at, batch, true);
                }
            }
        }
    }

    fn take_later(&mut self, at: usize, epoch: u64, stream: StreamId) {
        let lag = self.rng.under(self.params.agent_delay_max);
        self.schedule(at, lag, ManagerEvent::Taken(epoch, stream));
    }

    pub(crate) fn stream_taken(&mut self, at: usize, epoch: u64, stream: StreamId) {
        let dispatch = self.dispatch(at, epoch);
        if dispatch.is_some_and(|s| s.streams.contains_key(&stream)) {
            self.feed(at, Input::StreamReady { stream });
        }
    }

    fn answer(&mut self, at: usize, link: u64, call: Call, result: Result<Answer, CallError>) {
        let answer = match (call, result) {
            (Call::Heartbeat, Ok(Answer::Heartbeat { period })) => ToAgent::Heartbeat(period),
            (Call::Report(report), Ok(_)) => ToAgent::Reported(report, true),
            (Call::Report(report), Err(e)) if e.code() == dispatcher::Code::Unavailable => {
                ToAgent::Reported(report, false)
            }
            (_, Ok(_)) => return,
            (_, Err(e)) => ToAgent::Refused(e.to_string()),
        };
        self.deliver_to_agent(at, link, answer);
    }

    fn send_assignments(&mut self, at: usize, stream: StreamId, message: Assignments) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let dispatch = &leading.dispatch;
        let Some(link) = dispatch.streams.get(&stream).copied() else {
            return;
        };
        let side = dispatch.links.get(&link);
        let Some((agent, Some((_, generation)))) = side.map(|l| (l.agent, l.assignments)) else {
            return;
        };
        let view = dispatch.view.clone();
        let mut message = message;
        self.corrupt_message(agent, &view, &mut message);
        self.check_assignments(agent, &view, &message);
        self.mark_message(&message);
        let version = view.version();
        let outgoing = ToAgent::Assignments { generation, version, message };
        self.deliver_to_agent(at, link, outgoing);
    }

    fn close(&mut self, at: usize, stream: StreamId, error: &CallError) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let dispatch = &mut leading.dispatch;
        let Some(link) = dispatch.streams.remove(&stream) else {
            return;
        };
        // Closing a stream that the agent has already replaced must not end its session.
        let side = dispatch.links.get(&link);
        let is_current = side.is_some_and(|l| {
            l.session == stream || l.assignments.is_some_and(|(a, _)| a == stream)
        });
        if is_current {
            self.deliver_to_agent(at, link, ToAgent::Refused(error.to_string()));
        }
    }

    // Batches and alarms.

    pub(crate) fn batch_settled(
        &mut self,
        at: usize,
        leadership: Leadership,
        batch: BatchId,
        outcome: host::ProposalOutcome,
    ) {
        let Some(leading) = self.leading(at).filter(|l| l.leadership == leadership) else {
            return;
        };
        let Some((open, failed)) = leading.dispatch.batches.get_mut(&batch) else {
            return;
        };
        *open -= 1;
        *failed |= outcome != host::ProposalOutcome::Committed;
        if *open == 0 || *failed {
            let good = !*failed;
            self.batch_done(at, batch, good);
        }
    }

    fn batch_done(&mut self, at: usize, batch: BatchId, good: bool) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        leading.dispatch.batches.remove(&batch);
        let epoch = leading.leadership.epoch;
        self.read_feed(at, epoch);
        let outcome = if good { BatchOutcome::Committed } else { BatchOutcome::Refused };
        self.feed(at, Input::Settled { batch, outcome });
    }

    pub(crate) fn set_alarm(&mut self, at: usize) {
        let now = self.now;
        let Some(leading) = self.leading(at) else {
            return;
        };
        let epoch = leading.leadership.epoch;
        let Some(wake) = leading.dispatch.core.wake_at() else {
            return;
        };
        let us = self.until_clock(at, wake);
        let due = now + us;
        let Some(leading) = self.leading(at) else {
            return;
        };
        if leading.dispatch.alarm.is_some_and(|a| a <= due) {
            return;
        }
        leading.dispatch.alarm = Some(due);
        self.schedule(at, us, ManagerEvent::Alarm(epoch));
    }

    pub(crate) fn alarm(&mut self, at: usize, epoch: u64) {
        let now = self.now;
        let Some(dispatch) = self.dispatch(at, epoch) else {
            return;
        };
        if dispatch.alarm.is_none_or(|a| a > now) {
            return;
        }
        dispatch.alarm = None;
        self.feed(at, Input::Tick);
    }

    // What agents send.

    pub(crate) fn at_manager(&mut self, at: usize, link: u64, call: ToManager) {
        if self.hosts[at].process.is_none() {
            return;
        }
        if self.hosts[at].paused_until > self.now {
            let wait = self.hosts[at].paused_until - self.now;
            return self.after(wait, Event::ToManager(at, link, Box::new(call)));
        }
        if self.leading(at).is_none() {
            if let ToManager::Open(agent, _) = call {
                self.send_to_agent(at, agent, link, ToAgent::Refused("not the leader".into()));
            }
            return;
        }
        if let Err((agent, why)) = self.check_caller(at, link, &call) {
            self.mark("an agent refused by the gate");
            return self.send_to_agent(at, agent, link, ToAgent::Refused(why));
        }
        match call {
            ToManager::Renew => {
                if let Some(node) = self.caller(at, link).map(|a| self.agents[a].node) {
                    self.renew(at, link, node);
                }
            }
            ToManager::Open(agent, description) => self.open(at, agent, link, description),
            ToManager::Closed => self.closed(at, link),
            ToManager::Assignments(session, generation) => {
                self.confirm_assignments(at, link, (session, generation));
            }
            ToManager::Heartbeat(session) => {
                let Some((node, call)) = self.new_call(at, link, Call::Heartbeat) else {
                    return;
                };
                self.feed(at, Input::Heartbeat { call, node, session });
            }
            ToManager::Report(session, report, updates) => {
                let Some((node, call)) = self.new_call(at, link, Call::Report(report)) else {
                    return;
                };
                let cluster_state = self.leading(at).map(|l| l.dispatch.view.clone());
                let cluster_state = cluster_state.unwrap_or_default();
                // After a restore, a task may belong to a different node.
                let settled = updates.chunks(1).filter(|u| !self.oracle.is_overtaken(u[0].0));
                settled.for_each(|update| {
                    self.identities.foreign_reports.record(&cluster_state, node, update)
                });
                self.feed(at, Input::UpdateStatus { call, node, session, updates });
            }
        }
    }

    /// The agent on the other end of a link.
    fn caller(&mut self, at: usize, link: u64) -> Option<usize> {
        let links = &self.leading(at)?.dispatch.links;
        links.get(&link).map(|l| l.agent)
    }

    /// Authorizes a call. The error names the agent and the reason.
    fn check_caller(
        &mut self,
        at: usize,
        link: u64,
        call: &ToManager,
    ) -> Result<(), (usize, String)> {
        let known = self.caller(at, link);
        let (agent, method) = match call {
            ToManager::Open(agent, _) => (Some(*agent), node_certificates::SESSION),
            ToManager::Closed => return Ok(()),
            ToManager::Assignments(..) => (known, node_certificates::ASSIGNMENTS),
            ToManager::Renew => (known, node_certificates::RENEW),
            ToManager::Heartbeat(_) => (known, node_certificates::HEARTBEAT),
            ToManager::Report(..) => (known, node_certificates::REPORT),
        };
        let Some(agent) = agent else { return Ok(()) };
        let authorize_agent = self.authorize_agent(agent, at, method);
        authorize_agent.map_err(|why| (agent, why))
    }

    fn open(
        &mut self,
        at: usize,
        agent: usize,
        link: u64,
        description: Arc<types::node::NodeDescription>,
    ) {
        let node = self.agents[agent].node;
        let Some(leading) = self.leading(at) else {
            return;
        };
        let dispatch = &mut leading.dispatch;
        let stream = StreamId(dispatch.fresh());
        dispatch.streams.insert(stream, link);
        dispatch.links.insert(link, Link { agent, session: stream, assignments: None });
        let open = OpenSession {
            stream,
            node,
            description: Some(description),
            session: String::new(),
            addr: format!("10.0.1.{agent}"),
            machine: None,
        };
        self.feed(at, Input::OpenSession(open));
    }

    /// Requests a read barrier before opening an assignments stream. The stream starts with a
    /// complete set, which may be sent only once a majority has confirmed that this manager leads.
    fn confirm_assignments(&mut self, at: usize, link: u64, asked: (String, u64)) {
        if self.bug == Some(Bug::TrustOwnLeadership) {
            return self.open_assignments(at, link, asked.0, asked.1);
        }
        let id = consensus::ReadId(self.number());
        let Some(leading) = self.leading(at) else {
            return;
        };
        leading.dispatch.opening.insert(id, (link, asked));
        self.raft(at, consensus::Input::ReadIndex { id });
    }

    /// Handles the result of a read barrier.
    pub(crate) fn confirmed(&mut self, at: usize, id: consensus::ReadId, leads: bool) {
        if self.read_confirmed(at, id, leads) {
            return;
        }
        let Some(leading) = self.leading(at) else {
            return;
        };
        let epoch = leading.leadership.epoch;
        let Some((link, (session, generation))) = leading.dispatch.opening.remove(&id) else {
            return;
        };
        if !leads {
            self.mark("complete set refused by a manager that may be deposed");
            let why = "leadership is not confirmed".to_owned();
            return self.deliver_to_agent(at, link, ToAgent::Refused(why));
        }
        self.read_feed(at, epoch);
        self.open_assignments(at, link, session, generation);
    }

    fn open_assignments(&mut self, at: usize, link: u64, session: String, generation: u64) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let dispatch = &mut leading.dispatch;
        let stream = StreamId(dispatch.fresh());
        let Some(side) = dispatch.links.get_mut(&link) else {
            return;
        };
        let old = side.assignments.replace((stream, generation));
        let agent = side.agent;
        dispatch.streams.insert(stream, link);
        if let Some((old, _)) = old {
            dispatch.streams.remove(&old);
            self.feed(at, Input::StreamClosed { stream: old });
        }
        let node = self.agents[agent].node;
        self.feed(at, Input::OpenAssignments { stream, node, session });
    }

    fn closed(&mut self, at: usize, link: u64) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let Some(side) = leading.dispatch.links.remove(&link) else {
            return;
        };
        let assignments = side.assignments.map(|(s, _)| s);
        for stream in [Some(side.session), assignments].into_iter().flatten() {
            if let Some(leading) = self.leading(at) {
                leading.dispatch.streams.remove(&stream);
            }
            self.feed(at, Input::StreamClosed { stream });
        }
    }

    fn new_call(&mut self, at: usize, link: u64, call: Call) -> Option<(NodeId, CallId)> {
        let dispatch = &mut self.leading(at)?.dispatch;
        let agent = dispatch.links.get(&link)?.agent;
        let id = CallId(dispatch.fresh());
        dispatch.calls.insert(id, (link, call));
        Some((self.agents[agent].node, id))
    }

    /// Closes all streams when a leadership ends.
    pub(crate) fn links_end(&mut self, dispatch: DispatcherDriver) {
        for (id, link) in dispatch.links {
            let lag = self.rng.between(MS, 50 * MS);
            let end = ToAgent::Refused("this manager is not the leader".into());
            self.after(lag, Event::ToAgent(link.agent, id, Box::new(end)));
        }
    }

    pub(crate) fn deliver_to_agent(&mut self, at: usize, link: u64, answer: ToAgent) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let Some(agent) = leading.dispatch.links.get(&link).map(|l| l.agent) else {
            return;
        };
        self.send_to_agent(at, agent, link, answer);
    }
}
