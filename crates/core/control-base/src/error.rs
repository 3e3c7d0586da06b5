//! The errors of the control API. The server maps them to gRPC status codes.

use cluster_state::{ApplyError, Kind, StepError};
use types::convert_error::ConvertError;
use validate::Invalid;

/// Why a control call was refused.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// A field cannot be read.
    #[error(transparent)]
    Field(#[from] ConvertError),
    /// A field breaks a rule.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// An argument is missing or malformed.
    #[error("{0}")]
    Argument(String),
    /// There is no such object.
    #[error("{kind} {id} not found")]
    NotFound {
        /// The kind of the object.
        kind: Kind,
        /// The ID or name that the caller gave.
        id: String,
    },
    /// The current cluster state does not allow the operation.
    #[error("{0}")]
    Precondition(String),
    /// The caller decided on a state that has changed since.
    #[error("{0}")]
    Outdated(String),
    /// Tasks that are ending still use the object.
    #[error("{0}")]
    StillInUse(String),
    /// A restore would leave behind a volume that must be on the same node.
    #[error("{0}")]
    SplitsGroup(String),
    /// The change does harm that the user has not accepted.
    #[error("{0}")]
    Harmful(String),
    /// The update would change an immutable field.
    #[error("{0}")]
    Immutable(String),
    /// The caller may not do this to this object.
    #[error("{0}")]
    Forbidden(String),
    /// The operation is not supported.
    #[error("{0}")]
    Unsupported(String),
    /// The object already exists.
    #[error("{0}")]
    Exists(String),
    /// The response does not fit into one message.
    #[error("{0}")]
    TooLarge(String),
    /// Something outside the cluster failed; the same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The cluster state rejected the change.
    #[error(transparent)]
    Store(#[from] StepError),
    /// This manager cannot confirm that its state is current.
    #[error("reading the newest state: {0}")]
    Read(String),
}

impl ControlError {
    /// Returns the error for a missing object.
    pub fn not_found(kind: Kind, id: impl ToString) -> Self {
        Self::NotFound { kind, id: id.to_string() }
    }
}

impl From<ApplyError> for ControlError {
    fn from(e: ApplyError) -> Self {
        Self::Store(StepError::Action(e))
    }
}
