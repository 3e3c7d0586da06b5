//! Errors of executor calls. The caller decides what they mean for the task's state.

use types::TaskId;

use crate::status::Exit;

/// The error of an executor call. Each message is one sentence for the author of the service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExecError {
    /// A permanent failure, such as a spec that this node cannot run.
    #[error("{0}")]
    Rejected(String),
    /// A temporary failure, such as an unreachable engine or a busy resource.
    #[error("{0}")]
    Retry(String),
    /// The task does not exist on this node.
    #[error("nothing of task {0} is on this node")]
    NotFound(TaskId),
    /// The task has already ended.
    #[error("{0}")]
    Exited(Exit),
}

impl ExecError {
    /// Creates a permanent error.
    pub fn rejected(reason: impl Into<String>) -> Self {
        Self::Rejected(reason.into())
    }

    /// Creates a temporary error.
    pub fn retry(reason: impl Into<String>) -> Self {
        Self::Retry(reason.into())
    }

    /// Whether the same call may succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Retry(_))
    }
}
