//! Recognizes the answers of older managers.

use tonic::{Code, Status};

use crate::Refusal;

/// Returns whether a call has failed because a manager is too old to implement it.
pub fn is_unknown_call(status: &Status) -> bool {
    status.code() == Code::Unimplemented
}

/// Like [`is_unknown_call`], but includes a denial, because a manager's authorization layer denies
/// the methods that it does not know.
pub fn is_unknown_or_denied(status: &Status) -> bool {
    is_unknown_call(status) || status.code() == Code::PermissionDenied
}

/// Infers the kind of an error from its message, because managers of 0.1.0 send no metadata.
pub(crate) fn refusal_from_message(code: Code, message: &str) -> Option<Refusal> {
    Some(match code {
        Code::PermissionDenied if message.contains("was removed from the cluster") => {
            Refusal::Removed
        }
        Code::FailedPrecondition | Code::PermissionDenied
            if message.contains("is not a manager") =>
        {
            Refusal::NoManager
        }
        Code::Unavailable if message.contains("a majority of the managers") => Refusal::NoQuorum,
        _ if message.ends_with("read it again and repeat") => Refusal::Outdated,
        _ if message.ends_with("try again in a moment") => Refusal::StillInUse,
        _ if message.starts_with("only updates to Labels") => Refusal::Immutable,
        _ if message.starts_with("warning: incomplete log stream") => Refusal::IncompleteLogs,
        _ => return None,
    })
}
