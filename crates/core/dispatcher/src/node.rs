//! What the leader knows of one node beyond the store: its session, and what its record should say.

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
    /// Was not down when this leader took over and has not been heard of since.
    Awaited,
    /// Has a session.
    Present(Box<Session>),
    /// Its daemon was stopped in order, and a stand-in says that its tasks run on.
    Away {
        /// When this leader first heard so.
        since: Timestamp,
        /// The machine of its last session, if this leader saw that.
        machine: Option<u64>,
    },
    /// Missed its heartbeats, or says that it cannot run tasks.
    Lost {
        /// Why, as users see it.
        message: Cow<'static, str>,
    },
}

/// One registration of a node.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: SessionId,
    pub(crate) addr: String,
    pub(crate) description: Option<Arc<NodeDescription>>,
    /// The node's record says that it is ready, and the node may be told so.
    pub(crate) announced: bool,
    pub(crate) outlet: Option<Outlet>,
    pub(crate) assignments: Option<AssignmentSet>,
    pub(crate) machine: Option<u64>,
    pub(crate) heartbeats: u64,
    /// Other machines that claim the node, with the count of heartbeats when each first did.
    pub(crate) claims: BTreeMap<u64, u64>,
    /// What users see beside the node's state.
    pub(crate) message: String,
}

/// The session stream. Its messages are always full, so one flag says what is still to be sent.
#[derive(Debug)]
pub(crate) struct Outlet {
    pub(crate) stream: StreamId,
    pub(crate) busy: bool,
    pub(crate) dirty: bool,
}

/// Counts registrations against the limit.
#[derive(Debug, Default)]
struct Registrations {
    since: Timestamp,
    count: u32,
}

/// What a node's record should say.
#[derive(Debug)]
pub(crate) struct Wanted<'a> {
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

    /// The machine that speaks for the node, where that is known.
    pub(crate) fn machine(&self) -> Option<u64> {
        match &self.presence {
            Presence::Present(session) => session.machine,
            Presence::Away { machine, .. } => *machine,
            _ => None,
        }
    }

    /// Counts a registration; false if there were too many.
    pub(crate) fn admit(&mut self, now: Timestamp) -> bool {
        let r = &mut self.registrations;
        if now.since(r.since) > REGISTRATION_WINDOW {
            r.since = now;
            r.count = 0;
        }
        r.count += 1;
        r.count <= REGISTRATIONS_MAX
    }

    /// What the node's record should say, if anything.
    pub(crate) fn wanted<'a>(&'a self, node: &'a Node) -> Option<Wanted<'a>> {
        let addr = node.status.addr.clone();
        let (state, message, addr, description) = match &self.presence {
            Presence::Absent => return None,
            Presence::Awaited if node.status.state == NodeState::Down => return None,
            Presence::Awaited => (NodeState::Unknown, LEADER_CHANGED, addr, None),
            Presence::Away { .. } => (NodeState::Disconnected, AWAY, addr, None),
            Presence::Lost { message } => (NodeState::Down, message.as_ref(), addr, None),
            Presence::Present(s) => {
                let description = s.description.as_ref().map(Cow::Borrowed);
                (
                    NodeState::Ready,
                    s.message.as_str(),
                    s.addr.clone(),
                    description,
                )
            }
        };
        Some(Wanted {
            status: NodeStatus {
                state,
                message: message.to_owned(),
                addr,
            },
            description,
        })
    }
}

/// What users see of a node between two leaders. SwarmKit's words.
const LEADER_CHANGED: &str = "Node moved to \"unknown\" state due to leader change in cluster";

/// What users see of a node whose daemon is expected back.
const AWAY: &str = "swarmd is stopped and expected back; its tasks run on";

/// The same once it is not awaited any more.
pub(crate) const STAYED_AWAY: &str = "swarmd is stopped";

/// What users see of a node that stopped answering. SwarmKit's words.
pub(crate) const HEARTBEAT_FAILURE: &str = "heartbeat failure";

/// The same for a node that this leader never heard of.
pub(crate) const HEARTBEAT_FAILURE_UNKNOWN: &str =
    "heartbeat failure for node in \"unknown\" state";

// === impl Session ===

impl Session {
    /// Why a caller must not take this session's place: it is another machine, and this one is
    /// still connected. A copy of the node would report all of its tasks as gone.
    pub(crate) fn defend(&mut self, open: &OpenSession) -> Option<CallError> {
        let other = open.machine?;
        if self.machine? == other || self.streams().next().is_none() {
            return None;
        }
        if self.claims.len() > CLAIMS_MAX {
            self.claims.pop_last();
        }
        let first = *self.claims.entry(other).or_insert(self.heartbeats);
        debug_assert!(self.claims.len() <= CLAIMS_MAX + 1, "claims are bounded");
        if self.heartbeats - first < HEARTBEATS_AS_PROOF {
            return Some(CallError::Contested(self.addr.clone()));
        }
        // Should it come again, the proof is needed again.
        self.claims.remove(&other);
        self.message = format!("a copy of this node at {} was refused", open.addr);
        Some(CallError::Duplicate {
            node: open.node,
            original: self.addr.clone(),
            copy: open.addr.clone(),
        })
    }

    /// The streams that are open.
    pub(crate) fn streams(&self) -> impl Iterator<Item = StreamId> {
        let outlet = self.outlet.as_ref().map(|o| o.stream);
        outlet
            .into_iter()
            .chain(self.assignments.as_ref().map(|a| a.stream))
    }
}

// === impl Wanted ===

impl Wanted<'_> {
    /// Whether the record says it already.
    pub(crate) fn is_met(&self, node: &Node) -> bool {
        let described = match &self.description {
            None => true,
            Some(wanted) => node
                .description
                .as_ref()
                .is_some_and(|d| d == wanted.as_ref()),
        };
        // While a node is unknown its message is whatever the first leader that lost it wrote.
        let same_status = if self.status.state == NodeState::Unknown {
            node.status.state == NodeState::Unknown
        } else {
            node.status == self.status
        };
        described && same_status
    }

    /// The record as it should be.
    pub(crate) fn applied_to(self, node: &Node) -> Node {
        let mut node = node.clone();
        node.status = self.status;
        if let Some(description) = self.description {
            node.description = Some(description.into_owned());
        }
        node
    }
}

/// Whether a node must be told of a change of its record. Its status and description are its own
/// news, and record facts mean nothing to it.
pub(crate) fn concerns_agent(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.role != new.role
        || old.certificate != new.certificate
        || old.attachments != new.attachments
        || old.vxlan_udp_port != new.vxlan_udp_port
}
