//! Node sessions: registration, heartbeats and session messages.
//!
//! A node registers by opening its session stream. It learns the session's ID once its READY state
//! is committed, and then opens the assignments stream and sends heartbeats. A closed stream does
//! not end the session, but missed heartbeats and a new registration do.
//!
//! A stream carries one message at a time, and is *busy* until the shell reports that it is ready
//! again. See "Sessions" in `design/dispatcher.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::node::NodeDescription;
use types::{Availability, Entropy, NodeId, NodeRole, Timestamp};

use super::{Context, Dispatcher, heartbeat_period, heartbeat_timeout};
use crate::assignments::AssignmentSet;
use crate::error::CallError;
use crate::input::{Answer, Effect, Manager, OpenSession, SessionMessage, StreamId};
use crate::limits::{
    self, ASSIGNMENTS_INTERVAL, HEARTBEAT_JITTER_DIVISOR, PROBLEM_BYTES_MAX, STOCK_AGENT_RECONNECT,
};
use crate::node::{Entry, Presence, Session, SessionStream};
use crate::previous;
use crate::session_id::SessionId;

impl Dispatcher {
    /// Resumes the node's session or starts a new one, unless the node must be rejected.
    pub(super) fn open_session(
        &mut self,
        open: OpenSession,
        cx: Context<'_>,
        entropy: &mut dyn Entropy,
    ) {
        let OpenSession { node, stream, .. } = open;
        if !cx.view.nodes().contains(node) {
            return self.close_stream(stream, CallError::NoSuchNode(node));
        }

        let existing = self.nodes.get_mut(&node).and_then(Entry::session);
        if let Some(error) = existing.and_then(|session| session.reject_clone(&open)) {
            self.close_stream(stream, error);
            return self.reconcile_node(node, cx);
        }

        if let Some(request) = open.description.as_deref().and_then(previous::upgrade_request) {
            return self.refuse_outdated(&open, request, cx);
        }
        if let Some(problem) = executor_problem(&open) {
            return self.mark_unusable(&open, problem, CallError::CannotRun, cx);
        }
        if would_expose_host(&open, cx.view) {
            let error = CallError::NotIsolated;
            return self.mark_unusable(&open, error.to_string(), error, cx);
        }

        let entry = self.nodes.entry(node).or_default();
        if is_current_session(entry, &open.session) {
            self.streams.insert(stream, node);
            return self.resume_session(open, cx);
        }
        if !entry.admit_registration(cx.now) {
            return self.close_stream(stream, CallError::TooManyRegistrations(node));
        }
        self.start_session(open, cx, entropy);
    }

    /// Gives the node a new session, which replaces any earlier one.
    fn start_session(&mut self, open: OpenSession, cx: Context<'_>, entropy: &mut dyn Entropy) {
        let OpenSession { node, stream, .. } = open;
        self.end_session(node, &CallError::Replaced);
        self.streams.insert(stream, node);
        debug_assert!(
            self.nodes.get_mut(&node).and_then(Entry::session).is_none(),
            "a node has one session"
        );

        self.last_session_serial += 1;
        let id = SessionId {
            term: self.leader.term,
            serial: self.last_session_serial,
            nonce: entropy.next_u64(),
        };
        let session = Session {
            id,
            addr: open.addr,
            description: open.description,
            announced: false,
            session_stream: Some(SessionStream::new(stream)),
            assignments: None,
            machine: open.machine,
            heartbeats: 0,
            claims: BTreeMap::new(),
            message: String::new(),
        };
        self.set_presence(node, Presence::Present(Box::new(session)));

        let timeout = heartbeat_timeout(heartbeat_period(cx.view));
        self.heartbeats.set(node, cx.listened.plus(timeout));
        self.reconcile_node(node, cx);
    }

    /// Refuses an agent that is too old. Its call shows that its machine is up, so the node keeps
    /// its tasks as during a restart of its daemon. Replacing them would run each of them twice.
    fn refuse_outdated(&mut self, open: &OpenSession, request: String, cx: Context<'_>) {
        let OpenSession { node, stream, .. } = *open;
        let error = CallError::NeedsUpgrade(request.clone());

        // The tasks of a node that is down may have successors already. A drain could never end,
        // because the agent hears of no stop.
        let presence = self.nodes.get(&node).map(|entry| &entry.presence);
        let is_down = matches!(presence, None | Some(Presence::Absent | Presence::Lost { .. }));
        let availability = cx.view.nodes().get(node).map(|record| record.effective_availability());
        if is_down || availability == Some(Availability::Drain) {
            return self.mark_unusable(open, request, error, cx);
        }

        self.end_session(node, &error);
        self.set_presence(node, Presence::Outdated { message: request });
        self.heartbeats.set(node, cx.listened.plus(limits::OUTDATED_AGENT_GRACE));

        self.close_stream(stream, error);
        self.reconcile_node(node, cx);
    }

    /// Marks a node that cannot or must not run tasks as down, with `problem` as the reason. It
    /// gets no session, which would imply that it is ready.
    fn mark_unusable(
        &mut self,
        open: &OpenSession,
        problem: String,
        error: CallError,
        cx: Context<'_>,
    ) {
        let OpenSession { node, stream, .. } = *open;
        self.end_session(node, &error);
        // Keep a heartbeat timeout from overwriting the reason.
        self.heartbeats.clear(node);
        self.set_presence(node, Presence::lost(problem));

        self.close_stream(stream, error);
        self.reconcile_node(node, cx);
    }

    /// Replaces the stream of an existing session, usually to update the node's description.
    pub(super) fn resume_session(&mut self, open: OpenSession, cx: Context<'_>) {
        let Some(session) = self.nodes.get_mut(&open.node).and_then(Entry::session) else {
            return;
        };

        session.addr = open.addr;
        session.description = open.description.or(session.description.take());
        if let Some(old) = session.session_stream.replace(SessionStream::new(open.stream)) {
            self.close_stream(old.stream, CallError::StreamReplaced);
        }

        self.reconcile_node(open.node, cx);
        self.send_session(open.node, cx);
    }

    pub(super) fn open_assignments(
        &mut self,
        stream: StreamId,
        node: NodeId,
        session: &str,
        cx: Context<'_>,
    ) {
        let session = match self.current_session(node, session) {
            Ok(session) => session,
            Err(error) => return self.close_stream(stream, error),
        };

        if let Some(old) = session.assignments.replace(AssignmentSet::new(stream)) {
            self.close_stream(old.stream, CallError::StreamReplaced);
        }

        self.streams.insert(stream, node);
        self.sends.set(node, cx.now);
    }

    pub(super) fn stream_closed(&mut self, stream: StreamId) {
        let Some(node) = self.streams.remove(&stream) else {
            return;
        };
        let Some(session) = self.nodes.get_mut(&node).and_then(Entry::session) else {
            return;
        };

        if session.session_stream.as_ref().is_some_and(|open| open.stream == stream) {
            session.session_stream = None;
        }
        if session.assignments.as_ref().is_some_and(|set| set.stream == stream) {
            session.assignments = None;
            self.sends.clear(node);
        }
    }

    pub(super) fn stream_ready(&mut self, stream: StreamId, cx: Context<'_>) {
        let Some(&node) = self.streams.get(&stream) else {
            return;
        };
        let Some(session) = self.nodes.get_mut(&node).and_then(Entry::session) else {
            return;
        };

        if let Some(session_stream) = &mut session.session_stream
            && session_stream.stream == stream
        {
            session_stream.busy = false;
            return self.send_session(node, cx);
        }

        if let Some(set) = &mut session.assignments
            && set.stream == stream
        {
            set.busy = false;
            if set.is_dirty() {
                let send_at = set.last_sent_at.plus(ASSIGNMENTS_INTERVAL);
                self.sends.set_once(node, send_at);
            }
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        node: NodeId,
        session: &str,
        cx: Context<'_>,
        entropy: &mut dyn Entropy,
    ) -> Result<Answer, CallError> {
        let session = self.current_session(node, session)?;
        session.heartbeats += 1;
        let runs_swarmd = session.description.as_deref().is_some_and(NodeDescription::runs_swarmd);

        let period = jittered(heartbeat_period(cx.view), entropy);
        let mut timeout = heartbeat_timeout(period);
        if !runs_swarmd {
            timeout = timeout.max(period + STOCK_AGENT_RECONNECT);
        }
        self.heartbeats.set(node, cx.listened.plus(timeout));

        let record = cx.view.nodes().get(node);
        if record.is_some_and(|record| crate::outages::is_recovery_due(record, cx.now)) {
            self.reconcile_node(node, cx);
        }

        Ok(Answer::Heartbeat { period })
    }

    /// Applies a changed heartbeat period to existing deadlines. Agents learn the period only from
    /// their next heartbeat. If that is too far off, their streams are closed so that they register
    /// again.
    pub(super) fn apply_period(&mut self, cx: Context<'_>) {
        let period = heartbeat_period(cx.view);
        let old_period = std::mem::replace(&mut self.period, period);
        if period == old_period {
            return;
        }

        let latest = cx.listened.plus(heartbeat_timeout(period).max(limits::NEW_LEADER_GRACE));
        let mut deadlines = std::mem::take(&mut self.heartbeats);
        while let Some(deadline) = deadlines.next()
            && let Some(node) = deadlines.pop(deadline)
        {
            if period > old_period {
                self.heartbeats.set(node, deadline.plus(heartbeat_timeout(period - old_period)));
                continue;
            }
            self.heartbeats.set(node, deadline.min(latest));
            if deadline > latest {
                self.close_streams(node, &CallError::PeriodShortened);
            }
        }
    }

    fn close_streams(&mut self, node: NodeId, error: &CallError) {
        let session = self.nodes.get_mut(&node).and_then(Entry::session);
        let streams: Vec<_> = session.iter().flat_map(|s| s.streams()).collect();
        for stream in streams {
            self.stream_closed(stream);
            self.close_stream(stream, error.clone());
        }
    }

    /// The node's session, if the named one is current.
    pub(super) fn current_session(
        &mut self,
        node: NodeId,
        session: &str,
    ) -> Result<&mut Session, CallError> {
        let entry = self.nodes.get_mut(&node);
        let current = entry.and_then(Entry::session).ok_or(CallError::NotRegistered)?;
        if session.parse() == Ok(current.id) { Ok(current) } else { Err(CallError::StaleSession) }
    }

    /// Ends the node's session, if it has one, and its streams.
    pub(super) fn end_session(&mut self, node: NodeId, error: &CallError) {
        if self.nodes.get_mut(&node).and_then(Entry::session).is_none() {
            return;
        }

        self.close_streams(node, error);
        debug_assert!(
            self.nodes
                .get_mut(&node)
                .and_then(Entry::session)
                .is_none_or(|session| session.streams().next().is_none()),
            "no stream outlives its session"
        );

        self.set_presence(node, Presence::Absent);
        self.heartbeats.clear(node);
        self.sends.clear(node);
    }

    pub(super) fn close_stream(&mut self, stream: StreamId, error: CallError) {
        self.streams.remove(&stream);
        self.effects.push(Effect::Close { stream, error });
    }

    pub(super) fn managers_changed(&mut self, managers: Arc<[Manager]>, cx: Context<'_>) {
        if managers.is_empty() || self.leader.managers == managers {
            return;
        }
        self.leader.managers = managers;
        self.notify_all(cx);
    }

    /// Records the new address of a node that has a session.
    pub(super) fn node_moved(&mut self, node: NodeId, addr: String, cx: Context<'_>) {
        if let Some(session) = self.nodes.get_mut(&node).and_then(Entry::session) {
            session.addr = addr;
            self.reconcile_node(node, cx);
        }
    }

    /// Recomputes the deadlines of unregistered nodes whose managers stopped or resumed responding.
    pub(super) fn silent_changed(&mut self, silent: BTreeSet<NodeId>, cx: Context<'_>) {
        let changed: Vec<_> = silent.symmetric_difference(&self.silent).copied().collect();
        self.silent = silent;

        for node in changed {
            let entry = self.nodes.get(&node);
            if entry.is_some_and(|e| matches!(e.presence, Presence::Awaited)) {
                let until = self.registration_deadline(node, cx.view).max(cx.listened);
                self.heartbeats.set(node, until);
            }
        }
    }

    /// Returns the deadline by which a node must register with a new leader.
    pub(super) fn registration_deadline(&self, node: NodeId, view: &State) -> Timestamp {
        let mut wait = heartbeat_timeout(heartbeat_period(view));
        if !self.silent.contains(&node) {
            wait = wait.max(limits::NEW_LEADER_GRACE);
        }

        let until = self.began_at.plus(wait);
        match view.nodes().get(node).map(|node| node.role) {
            Some(NodeRole::Worker) => until.max(self.recovery_deadline),
            _ => until,
        }
    }

    /// Sends a new session message to every node.
    pub(super) fn notify_all(&mut self, cx: Context<'_>) {
        let nodes: Vec<_> = self.nodes.keys().copied().collect();
        for node in nodes {
            self.notify(node, cx);
        }
    }

    pub(super) fn notify(&mut self, node: NodeId, cx: Context<'_>) {
        let session = self.nodes.get_mut(&node).and_then(Entry::session);
        if let Some(session_stream) = session.and_then(|s| s.session_stream.as_mut()) {
            session_stream.dirty = true;
        }
        self.send_session(node, cx);
    }

    /// Sends the session message if one is due and the stream is ready.
    pub(super) fn send_session(&mut self, node: NodeId, cx: Context<'_>) {
        let Some(record) = cx.view.nodes().get(node) else {
            return;
        };
        let Some(session) = self.nodes.get_mut(&node).and_then(Entry::session) else {
            return;
        };
        let Some(session_stream) = session.session_stream.as_mut() else {
            return;
        };
        if !session.announced || !session_stream.dirty || session_stream.busy {
            return;
        }

        session_stream.dirty = false;
        session_stream.busy = true;

        let cluster = cx.view.cluster();
        let message = SessionMessage {
            session: session.id,
            node: record.clone(),
            managers: self.leader.managers.clone(),
            keys: cluster.map_or_else(Vec::new, |c| c.network_bootstrap_keys.clone()),
            root_ca: cluster.map_or_else(Vec::new, |c| c.root_ca.ca_cert.clone()),
        };
        self.effects.push(Effect::SendSession {
            stream: session_stream.stream,
            message: Box::new(message),
        });
    }
}

/// Returns the executor problem that a node reports, truncated for storage.
fn executor_problem(open: &OpenSession) -> Option<String> {
    let conditions = open.description.as_ref()?.engine.conditions();
    let mut text = conditions.executor_problem()?.to_owned();
    text.truncate(text.floor_char_boundary(PROBLEM_BYTES_MAX));
    Some(text)
}

/// Whether admitting this node would let users with the deployer role run commands on its host.
///
/// That is the case if the node is the first to run tasks as host processes, and deployers or their
/// services exist. Once the cluster has such a node, deployers cannot write specs, so further such
/// nodes add no risk.
fn would_expose_host(open: &OpenSession, view: &cluster_state::State) -> bool {
    if !open.description.as_deref().is_some_and(NodeDescription::runs_host_processes) {
        return false;
    }

    let has_deployers = view.users().iter().any(|user| user.role == types::access::Role::Deployer);
    let mut deployer_services = view.stacks().iter().flat_map(|stack| &stack.owned.services);
    if !has_deployers && !deployer_services.any(|id| view.services().contains(*id)) {
        return false;
    }

    let mut descriptions = view.nodes().iter().flat_map(|node| &node.description);
    !descriptions.any(|description| description.runs_host_processes())
}

fn is_current_session(entry: &mut Entry, session: &str) -> bool {
    let Ok(named) = session.parse::<SessionId>() else {
        return false;
    };
    entry.session().is_some_and(|s| s.id == named)
}

/// Adds jitter to a period, so that heartbeats do not synchronize.
fn jittered(period: Duration, entropy: &mut dyn Entropy) -> Duration {
    let nanos = u64::try_from(period.as_nanos()).unwrap_or(u64::MAX);
    let jitter = nanos / HEARTBEAT_JITTER_DIVISOR;
    let drawn = entropy.below(jitter.saturating_mul(2));
    Duration::from_nanos((nanos - jitter).saturating_add(drawn).max(1))
}
