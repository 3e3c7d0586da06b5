//! Node sessions: registration, heartbeats and session messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::node::{EXECUTOR_PROBLEM_LABEL, NodeDescription};
use types::{Entropy, NodeId, NodeRole, Timestamp};

use super::{Context, Dispatcher, grace, heartbeat_period};
use crate::assignments::AssignmentSet;
use crate::error::CallError;
use crate::input::{Answer, Effect, Manager, OpenSession, SessionMessage, StreamId};
use crate::limits::{
    self, ASSIGNMENTS_INTERVAL, HEARTBEAT_JITTER_DIVISOR, PROBLEM_BYTES_MAX, STOCK_AGENT_RECONNECT,
};
use crate::node::{Entry, Presence, Session, SessionStream};
use crate::session_id::SessionId;

impl Dispatcher {
    pub(super) fn open_session(
        &mut self,
        open: OpenSession,
        cx: Context<'_>,
        entropy: &mut dyn Entropy,
    ) {
        let (node, stream) = (open.node, open.stream);
        if !cx.view.nodes().contains(node) {
            return self.refuse(stream, CallError::NoSuchNode(node));
        }
        let present = self.nodes.get_mut(&node).and_then(Entry::session);
        if let Some(error) = present.and_then(|session| session.reject_clone(&open)) {
            self.refuse(stream, error);
            return self.reconcile(node, cx);
        }
        if let Some(problem) = executor_problem(&open) {
            return self.mark_unusable(&open, problem, CallError::CannotRun, cx);
        }
        if would_expose_host(&open, cx.view) {
            let error = CallError::NotIsolated;
            return self.mark_unusable(&open, error.to_string(), error, cx);
        }
        let entry = self.nodes.entry(node).or_default();
        if is_current(entry, &open.session) {
            self.streams.insert(stream, node);
            return self.refresh(open, cx);
        }
        if !entry.admit(cx.now) {
            return self.refuse(stream, CallError::TooManyRegistrations(node));
        }
        self.end_session(node, &CallError::Replaced);
        self.streams.insert(stream, node);
        debug_assert!(
            self.nodes.get_mut(&node).and_then(Entry::session).is_none(),
            "a node has one session"
        );
        self.sessions += 1;
        let id =
            SessionId { term: self.leader.term, serial: self.sessions, nonce: entropy.next_u64() };
        let session = Session {
            id,
            addr: open.addr,
            description: open.description,
            announced: false,
            session_stream: Some(session_stream(stream)),
            assignments: None,
            machine: open.machine,
            heartbeats: 0,
            claims: BTreeMap::new(),
            message: String::new(),
        };
        self.nodes.entry(node).or_default().presence = Presence::Present(Box::new(session));
        let grace = grace(heartbeat_period(cx.view));
        self.heartbeats.set(node, cx.now.plus(grace));
        self.reconcile(node, cx);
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
        let (node, stream) = (open.node, open.stream);
        self.end_session(node, &error);
        // Keep a heartbeat timeout from overwriting the reason.
        self.heartbeats.clear(node);
        let message = problem.into();
        self.nodes.entry(node).or_default().presence = Presence::Lost { message };
        self.refuse(stream, error);
        self.reconcile(node, cx);
    }

    /// Replaces the stream of an existing session, usually to update the node's description.
    pub(super) fn refresh(&mut self, open: OpenSession, cx: Context<'_>) {
        let entry = self.nodes.get_mut(&open.node);
        let Some(session) = entry.and_then(Entry::session) else {
            return;
        };
        session.addr = open.addr;
        session.description = open.description.or(session.description.take());
        let old = session.session_stream.replace(session_stream(open.stream));
        if let Some(old) = old {
            self.refuse(old.stream, CallError::StreamReplaced);
        }
        self.reconcile(open.node, cx);
        self.send_session(open.node, cx);
    }

    pub(super) fn open_assignments(
        &mut self,
        stream: StreamId,
        node: NodeId,
        session: &str,
        cx: Context<'_>,
    ) {
        let session = match self.session(node, session) {
            Ok(session) => session,
            Err(error) => return self.refuse(stream, error),
        };
        let old = session.assignments.replace(AssignmentSet::new(stream));
        if let Some(old) = old {
            self.refuse(old.stream, CallError::StreamReplaced);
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
        if session.session_stream.as_ref().is_some_and(|o| o.stream == stream) {
            session.session_stream = None;
        }
        let assignments = session.assignments.as_ref();
        if assignments.is_some_and(|a| a.stream == stream) {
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
        if let Some(session_stream) = session.session_stream.as_mut().filter(|o| o.stream == stream)
        {
            session_stream.busy = false;
            return self.send_session(node, cx);
        }
        let set = session.assignments.as_mut();
        if let Some(set) = set.filter(|a| a.stream == stream) {
            set.busy = false;
            if set.is_dirty() {
                let at = set.last_sent_at.plus(ASSIGNMENTS_INTERVAL);
                self.sends.set_once(node, at);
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
        let session = self.session(node, session)?;
        session.heartbeats += 1;
        let described = session.description.as_deref();
        let is_own = described.is_some_and(NodeDescription::runs_swarmd);
        let period = jittered(heartbeat_period(cx.view), entropy);
        let awaited =
            if is_own { grace(period) } else { grace(period).max(period + STOCK_AGENT_RECONNECT) };
        self.heartbeats.set(node, cx.now.plus(awaited));
        Ok(Answer::Heartbeat { period })
    }

    /// Applies a changed heartbeat period to existing deadlines. Agents learn the period only from
    /// their next heartbeat. If that is too far off, their streams are closed so that they register
    /// again.
    pub(super) fn apply_period(&mut self, cx: Context<'_>) {
        let period = heartbeat_period(cx.view);
        let before = std::mem::replace(&mut self.period, period);
        if period == before {
            return;
        }
        let latest = cx.now.plus(grace(period).max(limits::NEW_LEADER_GRACE));
        let mut deadlines = std::mem::take(&mut self.heartbeats);
        while let Some(at) = deadlines.next()
            && let Some(node) = deadlines.pop(at)
        {
            if period > before {
                self.heartbeats.set(node, at.plus(grace(period - before)));
                continue;
            }
            self.heartbeats.set(node, at.min(latest));
            if at > latest {
                self.close_streams(node, &CallError::PeriodShortened);
            }
        }
    }

    fn close_streams(&mut self, node: NodeId, error: &CallError) {
        let session = self.nodes.get_mut(&node).and_then(Entry::session);
        let streams: Vec<_> = session.iter().flat_map(|s| s.streams()).collect();
        for stream in streams {
            self.stream_closed(stream);
            self.refuse(stream, error.clone());
        }
    }

    /// The node's session, if the named one is current.
    pub(super) fn session(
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
        self.nodes.entry(node).or_default().presence = Presence::Absent;
        self.heartbeats.clear(node);
        self.sends.clear(node);
    }

    pub(super) fn refuse(&mut self, stream: StreamId, error: CallError) {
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

    /// Recomputes the deadlines of unregistered nodes whose managers stopped or resumed responding.
    pub(super) fn silent_changed(&mut self, silent: BTreeSet<NodeId>, cx: Context<'_>) {
        let changed: Vec<_> = silent.symmetric_difference(&self.silent).copied().collect();
        self.silent = silent;
        for node in changed {
            let entry = self.nodes.get(&node);
            if entry.is_some_and(|e| matches!(e.presence, Presence::Awaited)) {
                let until = self.registration_deadline(node, cx.view).max(cx.now);
                self.heartbeats.set(node, until);
            }
        }
    }

    /// Returns the deadline by which a node must register with a new leader.
    pub(super) fn registration_deadline(&self, node: NodeId, view: &State) -> Timestamp {
        let grace = grace(heartbeat_period(view));
        let wait =
            if self.silent.contains(&node) { grace } else { grace.max(limits::NEW_LEADER_GRACE) };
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
        let announced = session.announced;
        let Some(session_stream) = session.session_stream.as_mut() else {
            return;
        };
        if !announced || !session_stream.dirty || session_stream.busy {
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
    let labels = &open.description.as_ref()?.engine.labels;
    let mut text = labels.get(EXECUTOR_PROBLEM_LABEL)?.clone();
    text.truncate(text.floor_char_boundary(PROBLEM_BYTES_MAX));
    Some(text)
}

/// Whether admitting this node would let users with the deployer role run commands on its host.
///
/// That is the case if the node is the first to run tasks as host processes, and deployers or their
/// services exist. Once the cluster has such a node, deployers cannot write specs, so further such
/// nodes add no risk.
fn would_expose_host(open: &OpenSession, view: &cluster_state::State) -> bool {
    let has_deployers = || view.users().iter().any(|user| !user.stacks.is_empty());
    let mut owned = view.stacks().iter().flat_map(|stack| &stack.owned.services);
    let mut known = view.nodes().iter().flat_map(|node| &node.description);
    open.description.iter().any(|new| new.runs_host_processes())
        && (has_deployers() || owned.any(|id| view.services().contains(*id)))
        && !known.any(|description| description.runs_host_processes())
}

fn session_stream(stream: StreamId) -> SessionStream {
    SessionStream { stream, busy: false, dirty: true }
}

fn is_current(entry: &mut Entry, session: &str) -> bool {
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
