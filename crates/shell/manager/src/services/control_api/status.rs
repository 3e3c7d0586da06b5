//! Converts errors of the control API to gRPC statuses.

use cluster_state::{ApplyError, StepError};
use control::ControlError;
use raft_store::{ProposeFailure, WriteError};
use rpc::Refusal;
use tonic::{Code, Status};

/// Converts an error to a gRPC status.
pub fn error_status(error: ControlError) -> Status {
    let code = match &error {
        ControlError::Field(_) | ControlError::Invalid(_) | ControlError::Argument(_) => {
            Code::InvalidArgument
        }
        ControlError::NotFound { .. } => Code::NotFound,
        ControlError::Precondition(_) => Code::FailedPrecondition,
        ControlError::Forbidden(_) => Code::PermissionDenied,
        ControlError::Unsupported(_) => Code::Unimplemented,
        ControlError::Exists(_) => Code::AlreadyExists,
        ControlError::TooLarge(_) => Code::ResourceExhausted,
        ControlError::Outdated(text) => return Refusal::Outdated.mark(Status::aborted(text)),
        ControlError::StillInUse(text) => {
            return Refusal::StillInUse.mark(Status::failed_precondition(text));
        }
        ControlError::SplitsGroup(text) => {
            return Refusal::SplitsGroup.mark(Status::failed_precondition(text));
        }
        ControlError::Harmful(text) => {
            return Refusal::Harmful.mark(Status::failed_precondition(text));
        }
        ControlError::Immutable(text) => {
            return Refusal::Immutable.mark(Status::invalid_argument(text));
        }
        ControlError::Store(dropped) => return store_status(dropped),
        ControlError::Read(_) | ControlError::Unavailable(_) => Code::Unavailable,
    };
    Status::new(code, error.to_string())
}

/// SwarmKit's phrases come first in each message, because existing tools match on them.
fn store_status(dropped: &StepError) -> Status {
    let StepError::Action(error) = dropped else {
        let text = "the object changed meanwhile; read it again and repeat";
        return Refusal::Outdated.mark(Status::aborted(text));
    };

    match error {
        ApplyError::NameTaken { .. } => {
            Status::already_exists(format!("name conflicts with an existing object: {error}"))
        }
        ApplyError::Exists { .. } | ApplyError::SecondCluster => {
            Status::already_exists(error.to_string())
        }
        ApplyError::NotFound { .. } => Status::not_found(error.to_string()),
        ApplyError::Stale { .. } => Refusal::Outdated.mark(Status::failed_precondition(format!(
            "update out of sequence: {error}; read it again and repeat"
        ))),
        ApplyError::NoKind { .. } => Status::invalid_argument(error.to_string()),
        ApplyError::Backwards { .. } | ApplyError::NoRevision { .. } => {
            Status::aborted(error.to_string())
        }
        ApplyError::Level { .. } | ApplyError::UnknownLevel(_) => {
            Status::failed_precondition(error.to_string())
        }
        ApplyError::OutOfOrder { .. } => Status::internal(error.to_string()),
    }
}

/// Converts a write error to a gRPC status.
pub fn write_status(error: WriteError<ControlError>) -> Status {
    match error {
        WriteError::NotLeader => Status::unavailable("this manager is not the leader; try again"),
        WriteError::Refused(error) => error_status(error),
        WriteError::TooLarge { .. } => Status::invalid_argument(error.to_string()),
        WriteError::Log(ProposeFailure::Refused(why)) => {
            Status::unavailable(format!("the write was not accepted: {why}"))
        }
        WriteError::Log(error @ ProposeFailure::Unknown) => Status::unknown(error.to_string()),
    }
}

/// Converts the error of a result to a gRPC status.
pub trait OrStatus<T> {
    /// Maps the error with [`error_status`].
    ///
    /// # Errors
    /// If `self` is an error.
    fn or_status(self) -> Result<T, Status>;
}

impl<T> OrStatus<T> for Result<T, ControlError> {
    fn or_status(self) -> Result<T, Status> {
        self.map_err(error_status)
    }
}
