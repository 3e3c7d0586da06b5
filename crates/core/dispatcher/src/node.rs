//! The leader's in-memory state of one node: its session and its desired status.
//!
//! A node's [`Presence`] determines the state in its stored record:
//!
//! ```text
//! Awaited (UNKNOWN) ─registers─> Present (READY) ─daemon stops─> Away (DISCONNECTED)
//! ```
//!
//! From each of these, a missed deadline leads to `Lost` (DOWN). A node that registers again
//! becomes `Present`, or `Outdated` (DISCONNECTED) if its agent is too old for a session.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use types::node::{NodeDescription, NodeStatus};
use types::{Node, NodeState, Timestamp};

use crate::assignments::AssignmentSet;
use crate::error::CallError;
use crate::input::{BatchId, OpenSession, StreamId};
use crate::limits::{CLAIMS_MAX, HEARTBEATS_AS_PROOF, REGISTRATION_WINDOW, REGISTRATIONS_MAX};
use crate::session_id::SessionId;

/// A node as the dispatcher sees it.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) presence: Presence,
    /// Batch that carries an update of the node's record.
    pub(crate) in_flight: Option<BatchId>,
    registrations: Registrations,
}

/// Whether a node answers.
#[derive(Debug, Default)]
pub(crate) enum Presence {
    /// Nothing is known, and nothing is to be written.
    #[default]
    Absent,
    /// The node was not down when this leader took over, and has not registered yet.
    Awaited,
    /// The node has a session.
    Present(Box<Session>),
    /// Its daemon stopped gracefully, and the keep-alive process reports that its tasks still run.
    Away {
        /// The listening time of the first such report to this leader.
        since: Timestamp,
        /// The machine of its last session, if this leader saw that.
        machine: Option<u64>,
    },
    /// Its agent is too old for a session, but keeps calling, so its tasks still run.
    Outdated {
        /// The request to upgrade, which becomes the node's status message.
        message: String,
    },
    /// The node missed its heartbeats, cannot run tasks or has left the cluster.
    Lost {
        /// The reason, which becomes the node's status message.
        message: Cow<'static, str>,
        /// Whether the record has had that message. Other parts of the leader may then replace it,
        /// such as with the reason why the node cannot return.
        is_recorded: bool,
    },
}

impl Presence {
    pub(crate) fn lost(message: impl Into<Cow<'static, str>>) -> Self {
        Self::Lost { message: message.into(), is_recorded: false }
    }
}

/// One registration of a node.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) addr: String,
    pub(crate) description: Option<Arc<NodeDescription>>,
    /// Whether READY is committed, so that session messages may be sent.
    pub(crate) announced: bool,
    pub(crate) session_stream: Option<SessionStream>,
    pub(crate) assignments: Option<AssignmentSet>,
    /// See [`OpenSession::machine`].
    pub(crate) machine: Option<u64>,
    /// The number of heartbeats in this session.
    pub(crate) heartbeats: u64,
    /// The other machines that tried to register as this node, each with the value of `heartbeats`
    /// at its first attempt.
    pub(crate) claims: BTreeMap<u64, u64>,
    /// The status message of the node.
    pub(crate) message: String,
}

/// The stream of session messages. Each message carries the full state, so the `dirty` flag is
/// enough to track unsent changes.
#[derive(Debug)]
pub(crate) struct SessionStream {
    pub(crate) stream: StreamId,
    pub(crate) busy: bool,
    pub(crate) dirty: bool,
}

impl SessionStream {
    /// Returns a stream whose first message is yet to be sent.
    pub(crate) fn new(stream: StreamId) -> Self {
        Self { stream, busy: false, dirty: true }
    }
}

/// Counts registrations against the limit.
#[derive(Debug, Default)]
struct Registrations {
    since: Timestamp,
    count: u32,
}

/// The status and description that a node's record should have.
#[derive(Debug)]
pub(crate) struct DesiredRecord<'a> {
    status: NodeStatus,
    description: Option<Cow<'a, Arc<NodeDescription>>>,
}

// === impl Entry ===

impl Entry {
    pub(crate) fn session(&mut self) -> Option<&mut Session> {
        match &mut self.presence {
            Presence::Present(session) => Some(session),
            _ => None,
        }
    }

    /// Returns the node's assignments stream, if it is open.
    pub(crate) fn assignments(&mut self) -> Option<&mut AssignmentSet> {
        self.session()?.assignments.as_mut()
    }

    /// Returns the ID of the node's machine, if known.
    pub(crate) fn machine(&self) -> Option<u64> {
        match &self.presence {
            Presence::Present(session) => session.machine,
            Presence::Away { machine, .. } => *machine,
            _ => None,
        }
    }

    /// Counts a registration; false if there were too many.
    pub(crate) fn admit_registration(&mut self, now: Timestamp) -> bool {
        let window = &mut self.registrations;
        if now.since(window.since) > REGISTRATION_WINDOW {
            window.since = now;
            window.count = 0;
        }

        window.count += 1;
        window.count <= REGISTRATIONS_MAX
    }

    /// Returns the desired record, or `None` to leave it unchanged.
    pub(crate) fn desired_record<'a>(&'a self, node: &'a Node) -> Option<DesiredRecord<'a>> {
        let (state, message) = match &self.presence {
            Presence::Absent => return None,
            Presence::Awaited | Presence::Lost { is_recorded: true, .. }
                if node.status.state == NodeState::Down =>
            {
                return None;
            }
            Presence::Awaited => (NodeState::Unknown, LEADER_CHANGED),
            Presence::Away { .. } => (NodeState::Disconnected, AWAY),
            Presence::Outdated { message } => (NodeState::Disconnected, message.as_str()),
            Presence::Lost { message, .. } => (NodeState::Down, message.as_ref()),
            Presence::Present(session) => return Some(session.desired_record()),
        };

        // Without a session, the stored address and description stay as they are.
        let status =
            NodeStatus { state, message: message.to_owned(), addr: node.status.addr.clone() };
        Some(DesiredRecord { status, description: None })
    }
}

/// The status message after a leader change, as in SwarmKit.
const LEADER_CHANGED: &str = "Node moved to \"unknown\" state due to leader change in cluster";

/// The status message while a stopped daemon is expected back.
const AWAY: &str = "swarmd is stopped and expected back; its tasks run on";

/// The status message once a stopped daemon has timed out.
pub(crate) const STAYED_AWAY: &str = "swarmd is stopped";

/// The status message after missed heartbeats, as in SwarmKit.
pub(crate) const HEARTBEAT_FAILURE: &str = "heartbeat failure";

/// The status message of a node that never registered with this leader.
pub(crate) const HEARTBEAT_FAILURE_UNKNOWN: &str =
    "heartbeat failure for node in \"unknown\" state";

// === impl Session ===

impl Session {
    fn desired_record(&self) -> DesiredRecord<'_> {
        let status = NodeStatus {
            state: NodeState::Ready,
            message: self.message.clone(),
            addr: self.addr.clone(),
        };
        DesiredRecord { status, description: self.description.as_ref().map(Cow::Borrowed) }
    }

    /// Rejects a registration from another machine while this session is connected. A clone would
    /// report all of the node's tasks as gone.
    pub(crate) fn reject_clone(&mut self, open: &OpenSession) -> Option<CallError> {
        let claimant = open.machine?;
        if self.machine? == claimant || self.streams().next().is_none() {
            return None;
        }

        // This session's machine may have died. Only further heartbeats prove that it is alive.
        if self.claims.len() > CLAIMS_MAX {
            self.claims.pop_last();
        }
        let heartbeats_at_claim = *self.claims.entry(claimant).or_insert(self.heartbeats);
        debug_assert!(self.claims.len() <= CLAIMS_MAX + 1, "claims are bounded");
        if self.heartbeats - heartbeats_at_claim < HEARTBEATS_AS_PROOF {
            return Some(CallError::Contested(self.addr.clone()));
        }

        // If the other machine tries again, this session must prove again that it is alive.
        self.claims.remove(&claimant);
        self.message = format!("a copy of this node at {} was refused", open.addr);
        Some(CallError::Duplicate {
            node: open.node,
            original: self.addr.clone(),
            copy: open.addr.clone(),
        })
    }

    /// The streams that are open.
    pub(crate) fn streams(&self) -> impl Iterator<Item = StreamId> {
        let session_stream = self.session_stream.as_ref().map(|open| open.stream);
        session_stream.into_iter().chain(self.assignments.as_ref().map(|set| set.stream))
    }
}

// === impl DesiredRecord ===

impl DesiredRecord<'_> {
    /// Whether the stored record already matches.
    pub(crate) fn matches(&self, node: &Node) -> bool {
        let same_description = match &self.description {
            None => true,
            Some(wanted) => {
                node.description.as_ref().is_some_and(|stored| stored == wanted.as_ref())
            }
        };
        // An unknown node keeps the message from the first leader change.
        let same_status = if self.status.state == NodeState::Unknown {
            node.status.state == NodeState::Unknown
        } else {
            node.status == self.status
        };
        same_description && same_status
    }

    /// Returns the updated node.
    pub(crate) fn applied_to(self, node: &Node) -> Node {
        let mut node = node.clone();
        node.status = self.status;
        if let Some(description) = self.description {
            node.description = Some(description.into_owned());
        }
        node
    }
}

/// Whether a node change must be sent to its agent. The agent is the source of the status and the
/// description, and does not use the metadata.
pub(crate) fn concerns_agent(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.role != new.role
        || old.certificate != new.certificate
        || old.attachments != new.attachments
        || old.vxlan_udp_port != new.vxlan_udp_port
}
