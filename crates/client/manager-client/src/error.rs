//! Command errors and their exit codes.

use docker_cli::out::FormatError;
use docker_cli::parse::filter::FilterError;
use docker_cli::spec::error::SpecError;
use rpc::Refusal;
use tonic::{Code, Status};

use crate::previous;

/// The command succeeded.
pub const EXIT_DONE: u8 = 0;
/// The command failed.
pub const EXIT_FAILED: u8 = 1;
/// The command line is invalid.
pub const EXIT_USAGE: u8 = 2;
/// The command stopped waiting, and the operation continues in the background.
pub const EXIT_NOT_CONVERGED: u8 = 3;

/// The error of a command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The command line is invalid.
    #[error("{0}")]
    Usage(String),
    /// A flag's value is invalid or does not apply to the spec.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The output format is invalid.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A filter is invalid.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// The command failed.
    #[error("{0}")]
    Failed(String),
    /// No object has this name or ID.
    #[error("no such {kind}: {wanted}")]
    NoSuch {
        /// The object type, such as `service`.
        kind: &'static str,
        /// The name or ID that the user gave.
        wanted: String,
    },
    /// A call was rejected or timed out.
    #[error("cannot {attempt}: {why}")]
    Call {
        /// The attempted action, such as "list the nodes".
        attempt: String,
        /// The manager's error message.
        why: String,
        /// gRPC's code.
        code: Code,
        /// The specific cause, where the code is not enough.
        refusal: Option<Refusal>,
    },
    /// The command stopped waiting.
    #[error("{0}")]
    NotConverged(String),
    /// The process should exit with this code and print nothing more, as when `exec` runs a command
    /// that fails.
    #[error("the command ended with exit code {0}")]
    Ended(i32),
    /// The output could not be written.
    #[error("writing the output: {0}")]
    Output(#[from] std::io::Error),
}

/// Result of a command or of a part of it.
pub type Result<T, E = CliError> = std::result::Result<T, E>;

impl CliError {
    /// Creates the error for an invalid flag value.
    pub fn flag(flag: &str, value: &str, why: impl ToString) -> Self {
        Self::Spec(SpecError::flag(flag, value, why))
    }

    /// Creates the error for a failed call.
    pub fn call(attempt: &str, status: &Status) -> Self {
        Self::Call {
            attempt: attempt.to_owned(),
            why: reason(status),
            code: status.code(),
            refusal: Refusal::of(status),
        }
    }

    /// Creates the error for a stream that the manager has ended early, as it does when it stops.
    pub fn stream_ended(attempt: &str) -> Self {
        Self::call(attempt, &Status::unavailable("the manager ended the stream"))
    }

    /// Adds a hint to a call that was refused with this code.
    #[must_use]
    pub fn with_hint(mut self, refused: Code, hint: &str) -> Self {
        if let Self::Call { why, code, .. } = &mut self
            && *code == refused
        {
            why.push_str(&format!("\nhint: {hint}"));
        }
        self
    }

    /// Returns the exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Format(_) | Self::Filter(_) => EXIT_USAGE,
            Self::Spec(SpecError::Flag { .. }) => EXIT_USAGE,
            Self::Spec(SpecError::Failed(_)) | Self::Failed(_) | Self::NoSuch { .. } => EXIT_FAILED,
            Self::Call { .. } | Self::Output(_) | Self::Ended(_) => EXIT_FAILED,
            Self::NotConverged(_) => EXIT_NOT_CONVERGED,
        }
    }

    /// Returns whether the error is a broken pipe on standard output.
    pub fn is_closed_output(&self) -> bool {
        matches!(self, Self::Output(e) if e.kind() == std::io::ErrorKind::BrokenPipe)
    }

    /// Returns whether the call was rejected for this cause.
    pub fn is(&self, kind: Refusal) -> bool {
        matches!(self, Self::Call { refusal, .. } if *refusal == Some(kind))
    }

    /// Whether the object that was asked for by id does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Call { code: Code::NotFound, .. })
    }

    /// Whether the caller may not make the call.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Call { code: Code::PermissionDenied, .. })
    }

    /// Whether the same call may succeed a little later.
    pub fn is_transient(&self) -> bool {
        let Self::Call { code, .. } = self else {
            return false;
        };
        matches!(code, Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
    }

    /// Whether the cluster may have carried out the call, although no answer says so.
    pub fn is_in_doubt(&self) -> bool {
        self.is_transient() && !self.is(Refusal::NoQuorum)
    }
}

/// Returns the message of a failed call, with a hint where one helps.
fn reason(status: &Status) -> String {
    let message = match status.message() {
        "" => status.code().description(),
        message => message,
    };

    // Some managers already include the recovery hint.
    let needs_recovery_hint =
        Refusal::of(status) == Some(Refusal::NoQuorum) && !message.contains("--force-new-cluster");
    match status.code() {
        Code::Unavailable if needs_recovery_hint => format!(
            "{message} (`swarmctl cluster status` shows the managers; if a majority of them is \
             lost for good, stop a survivor and start it with `swarmd run --force-new-cluster`)"
        ),
        Code::Unavailable => format!("{message} (`swarmctl cluster status` shows the managers)"),
        _ if previous::is_unknown_method(status) => format!(
            "{message}\nhint: this command needs a newer version of swarmd; upgrade all managers"
        ),
        Code::Internal => format!("unexpected answer: {message}"),
        _ => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_failure_has_its_exit_code() {
        let call = CliError::call("list the nodes", &Status::not_found("gone"));
        assert_eq!(call.exit_code(), EXIT_FAILED);
        assert_eq!(CliError::flag("replicas", "x", "no number").exit_code(), EXIT_USAGE);
        let late = CliError::NotConverged("late".into());
        assert_eq!(late.exit_code(), EXIT_NOT_CONVERGED);
    }

    #[test]
    fn a_call_without_leader_says_where_to_look() {
        let status = Status::unavailable("no manager leads the cluster");
        let text = CliError::call("create service web", &status).to_string();
        assert_eq!(
            text,
            "cannot create service web: no manager leads the cluster \
             (`swarmctl cluster status` shows the managers)"
        );
    }

    #[test]
    fn quorum_loss_error_has_a_recovery_hint() {
        let status = Refusal::NoQuorum.mark(Status::unavailable("no leader"));
        assert!(reason(&status).ends_with("`swarmd run --force-new-cluster`)"));
    }
}
