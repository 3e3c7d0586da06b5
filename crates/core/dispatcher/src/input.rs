//! The inputs and effects of the dispatcher.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Commit, Plan};
use types::cluster::EncryptionKey;
use types::node::NodeDescription;
use types::{Config, ConfigId, Node, NodeId, Secret, SecretId, Task, TaskId, TaskStatus};

use crate::error::CallError;
use crate::session_id::SessionId;

/// A call that waits for its answer. The shell numbers calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// An open stream. The shell numbers streams and never uses a number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// Identifies a proposed batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u64);

/// An event for the dispatcher.
///
/// `node` always is the caller's identity from its certificate, never from a message.
#[derive(Debug, Clone)]
pub enum Input {
    /// A node opens its session stream.
    OpenSession(OpenSession),
    /// A node opens its assignments stream.
    OpenAssignments {
        /// Stream.
        stream: StreamId,
        /// Caller.
        node: NodeId,
        /// The session ID that the node sent.
        session: String,
    },
    /// The node closed a stream. Only heartbeats determine whether the node is alive.
    StreamClosed {
        /// Stream.
        stream: StreamId,
    },
    /// A stream's queue is empty, so the next message may be sent.
    StreamReady {
        /// Stream.
        stream: StreamId,
    },
    /// A heartbeat.
    Heartbeat {
        /// Call.
        call: CallId,
        /// Caller.
        node: NodeId,
        /// The session ID that the node sent.
        session: String,
    },
    /// A keep-alive process reports on the tasks of a stopped daemon.
    Absent {
        /// Call.
        call: CallId,
        /// Caller.
        node: NodeId,
        /// The report.
        absence: Absence,
    },
    /// A node reports what it observes of its tasks.
    UpdateStatus {
        /// Call.
        call: CallId,
        /// Caller.
        node: NodeId,
        /// The session ID that the node sent.
        session: String,
        /// Tasks with their statuses.
        updates: Vec<(TaskId, TaskStatus)>,
    },
    /// A transaction was committed. The accompanying state includes it.
    Committed(Arc<Commit>),
    /// Commits were missed, so everything must be reconciled.
    Resync,
    /// A proposed batch was committed or refused.
    Settled {
        /// Batch.
        batch: BatchId,
        /// The result.
        outcome: BatchOutcome,
    },
    /// The managers of the cluster changed.
    Managers(Arc<[Manager]>),
    /// The address of a node has changed, although its session continues.
    Moved {
        /// The node.
        node: NodeId,
        /// See [`OpenSession::addr`].
        addr: String,
    },
    /// The full set of nodes whose managers do not respond to the leader. Their agents run on the
    /// same machines, so after a leader change they get only one grace period.
    Silent(BTreeSet<NodeId>),
    /// The time from [`crate::Dispatcher::wake_at`] has come.
    Tick,
}

/// A report about a stopped daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// Its tasks are still running, so the node gets another grace period.
    TasksRun,
    /// A task has ended, or the daemon has been stopped for too long.
    Over,
    /// The node has left the cluster. It is marked as down if `machine` had its session.
    Left {
        /// The ID of the calling machine, as in [`OpenSession::machine`].
        machine: u64,
    },
}

/// A node opens its session stream.
#[derive(Debug, Clone)]
pub struct OpenSession {
    /// Stream.
    pub stream: StreamId,
    /// Caller.
    pub node: NodeId,
    /// The node's description.
    pub description: Option<Arc<NodeDescription>>,
    /// The session to resume, or empty for a new one.
    pub session: String,
    /// The address that the node connects from.
    pub addr: String,
    /// Distinguishes the machine from clones with the same certificate. Stock engines send none.
    pub machine: Option<u64>,
}

/// How a batch ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchOutcome {
    /// Its valid steps were committed, and [`Input::Committed`] was already delivered.
    Committed,
    /// The log refused it.
    Refused,
}

/// An action for the shell to perform.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Answer a call.
    Answer {
        /// Call.
        call: CallId,
        /// The response.
        result: Result<Answer, CallError>,
    },
    /// Send a session message. No other message follows on this stream before
    /// [`Input::StreamReady`].
    SendSession {
        /// Stream.
        stream: StreamId,
        /// Message.
        message: Box<SessionMessage>,
    },
    /// Send an assignments message. No other message follows on this stream before
    /// [`Input::StreamReady`].
    SendAssignments {
        /// Stream.
        stream: StreamId,
        /// Message.
        message: Assignments,
    },
    /// Close a stream with an error. No later effect refers to it.
    Close {
        /// Stream.
        stream: StreamId,
        /// The error.
        error: CallError,
    },
    /// Propose changes; the shell answers with [`Input::Settled`].
    Propose {
        /// Batch.
        batch: BatchId,
        /// Changes.
        plan: Plan,
    },
}

/// Answer to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The heartbeat was accepted.
    Heartbeat {
        /// Time until the next one.
        period: Duration,
    },
    /// Every update is committed, or carried nothing new.
    Recorded,
}

/// A manager that agents can connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manager {
    /// Node.
    pub node: NodeId,
    /// Address that agents dial, `HOST:PORT` with IPv6 in brackets.
    pub addr: String,
    /// The relative probability that an agent chooses this manager.
    pub weight: i64,
}

/// The full session state of a node. It is never incremental.
#[derive(Debug, Clone)]
pub struct SessionMessage {
    /// Session.
    pub session: SessionId,
    /// The node's record.
    pub node: Arc<Node>,
    /// All managers.
    pub managers: Arc<[Manager]>,
    /// Keys of the data plane.
    pub keys: Vec<EncryptionKey>,
    /// Root to trust, PEM.
    pub root_ca: Vec<u8>,
}

/// A message on the assignments stream.
#[derive(Debug, Clone)]
pub struct Assignments {
    /// Whether the message is complete or incremental.
    pub kind: AssignmentKind,
    /// The number of the previous message, or 0 (empty on the wire) for a complete set.
    pub applies_to: u64,
    /// The number of this message.
    pub results_in: u64,
    /// Changes in the order to apply them.
    pub changes: Vec<AssignmentChange>,
}

/// Whether an assignments message holds everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AssignmentKind {
    /// The full set. The node removes everything else.
    Complete,
    /// Changes on top of the message before.
    Incremental,
}

/// One change of a node's assignments.
#[derive(Debug, Clone)]
pub enum AssignmentChange {
    /// New or changed.
    Update(Item),
    /// Removed.
    Remove(ItemId),
}

/// An object that is assigned to a node.
#[derive(Debug, Clone)]
pub enum Item {
    /// A task.
    Task(Arc<Task>),
    /// A secret of a task.
    Secret(Arc<Secret>),
    /// A config of a task.
    Config(Arc<Config>),
}

/// The ID of an [`Item`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ItemId {
    /// A task.
    Task(TaskId),
    /// A secret.
    Secret(SecretId),
    /// A config.
    Config(ConfigId),
}
