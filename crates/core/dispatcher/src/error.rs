//! Why a call of an agent is refused or its stream ended.

use types::{NodeId, TaskId};

/// The gRPC status code of an error. Agents act on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// The node has to register (again).
    NotFound,
    /// The session is not the current one.
    InvalidArgument,
    /// The stream ends; the agent opens a new session.
    Aborted,
    /// The caller refers to another node's task.
    PermissionDenied,
    /// Another machine uses this node's identity.
    AlreadyExists,
    /// Try again later or elsewhere.
    Unavailable,
}

/// Why a call is refused or a stream ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The cluster has no such node.
    #[error("node {0} is not part of the cluster")]
    NoSuchNode(NodeId),
    /// The node has no session with this leader.
    #[error("node not registered")]
    NotRegistered,
    /// The session named in the call is not the node's current one.
    #[error("session invalid")]
    StaleSession,
    /// The node opened a newer session.
    #[error("session replaced by a newer one of the same node")]
    Replaced,
    /// The stream was opened a second time.
    #[error("stream replaced by a newer one of the same session")]
    StreamReplaced,
    /// The node did not send heartbeats.
    #[error("heartbeats were missed, open a new session")]
    HeartbeatsMissed,
    /// The agent's next heartbeat would miss the new deadline.
    #[error("the heartbeat period was shortened, open a new session")]
    PeriodShortened,
    /// Another machine has the node's session, and may have died.
    #[error("this node has a session from {0}, which may still be alive, try again later")]
    Contested(String),
    /// Another machine has the node's session, and is alive.
    #[error("another machine, at {original}, runs as node {node}")]
    Duplicate {
        /// The node.
        node: NodeId,
        /// Address of the machine that has the session.
        original: String,
        /// Address of the caller.
        copy: String,
    },
    /// The node reported that it cannot run tasks.
    #[error("noted: the node is listed as down until it opens a session")]
    CannotRun,
    /// The node would run the commands of deployers as host processes.
    #[error(
        "the process executor does not isolate the tasks of deployers; use the Docker executor, \
         or remove all deployers and the services of their stacks"
    )]
    NotIsolated,
    /// The node's `swarmd` is too old. The text says what to do.
    #[error("{0}")]
    NeedsUpgrade(String),
    /// The node registers too often.
    #[error("node {0} registered too often within 8 s, try again later")]
    TooManyRegistrations(NodeId),
    /// The report names a task of another node.
    #[error("task {0} does not belong to this node")]
    ForeignTask(TaskId),
    /// The report could not be written.
    #[error("the report could not be written to the log, report again")]
    NotWritten,
}

impl CallError {
    /// Returns the gRPC status code.
    pub fn code(&self) -> Code {
        match self {
            Self::NoSuchNode(_) | Self::NotRegistered => Code::NotFound,
            Self::StaleSession => Code::InvalidArgument,
            Self::Replaced
            | Self::StreamReplaced
            | Self::HeartbeatsMissed
            | Self::PeriodShortened => Code::Aborted,
            Self::ForeignTask(_) => Code::PermissionDenied,
            Self::Duplicate { .. } => Code::AlreadyExists,
            Self::Contested(_)
            | Self::TooManyRegistrations(_)
            | Self::NotWritten
            | Self::NotIsolated
            | Self::CannotRun => Code::Unavailable,
            // Every agent retries after this code, and keeps its tasks and its identity.
            Self::NeedsUpgrade(_) => Code::Unavailable,
        }
    }
}
