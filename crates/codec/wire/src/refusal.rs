//! Refusals that a caller acts on and that no code of gRPC tells apart. Their kind travels in the
//! answer's metadata. The sentences stay as they are: released callers look for them.

use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

const KEY: &str = "swarm-refusal";

/// The kind of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The caller was removed from the cluster, for good.
    Removed,
    /// The node that was asked, or that asks, is no manager.
    NoManager,
    /// The manager waits for the unlock key.
    Locked,
    /// Too few managers reach each other to have a leader.
    NoQuorum,
    /// Somebody else changed the object since it was read.
    Outdated,
    /// Only tasks that are ending use the object.
    StillInUse,
    /// The update would change what never changes.
    Immutable,
    /// A stream of logs has ended with lines missing.
    IncompleteLogs,
}

impl Refusal {
    const ALL: [Self; 8] = [
        Self::Removed,
        Self::NoManager,
        Self::Locked,
        Self::NoQuorum,
        Self::Outdated,
        Self::StillInUse,
        Self::Immutable,
        Self::IncompleteLogs,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Removed => "removed",
            Self::NoManager => "no-manager",
            Self::Locked => "locked",
            Self::NoQuorum => "no-quorum",
            Self::Outdated => "outdated",
            Self::StillInUse => "still-in-use",
            Self::Immutable => "immutable",
            Self::IncompleteLogs => "incomplete-logs",
        }
    }

    /// The status, marked as of this kind.
    pub fn mark(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name());
        status.metadata_mut().insert(KEY, name);
        status
    }

    /// The kind of a refusal, from a manager of any version.
    pub fn of(status: &Status) -> Option<Self> {
        match status.metadata().get(KEY) {
            Some(name) => Self::ALL.into_iter().find(|kind| name == kind.name()),
            None => Self::of_old_form(status.code(), status.message()),
        }
    }

    /// Managers of 0.1.0 say it in words only.
    fn of_old_form(code: Code, said: &str) -> Option<Self> {
        Some(match code {
            Code::PermissionDenied if said.contains("was removed from the cluster") => {
                Self::Removed
            }
            Code::FailedPrecondition | Code::PermissionDenied
                if said.contains("is not a manager") =>
            {
                Self::NoManager
            }
            Code::Unavailable if said.contains("a majority of the managers") => Self::NoQuorum,
            _ if said.ends_with("read it again and repeat") => Self::Outdated,
            _ if said.ends_with("try again in a moment") => Self::StillInUse,
            _ if said.starts_with("only updates to Labels") => Self::Immutable,
            _ if said.starts_with("warning: incomplete log stream") => Self::IncompleteLogs,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_decides_whatever_the_words_are() {
        for kind in Refusal::ALL {
            let status = kind.mark(Status::aborted("read it again and repeat"));
            let answer = status.into_http::<()>();
            let arrived = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(Refusal::of(&arrived), Some(kind));
        }
    }

    #[test]
    fn words_of_released_managers_count_with_their_code() {
        let said = "node x was removed from the cluster; it has to join again with a token";
        let of = |code| Refusal::of(&Status::new(code, said));
        assert_eq!(of(Code::PermissionDenied), Some(Refusal::Removed));
        assert_eq!(of(Code::InvalidArgument), None);
    }
}
