//! Error kinds that callers act on and that gRPC status codes do not distinguish.
//!
//! The kind is sent in the response metadata.

use tonic::Status;
use tonic::metadata::MetadataValue;

const KEY: &str = "swarm-refusal";

/// The kind of a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The caller was permanently removed from the cluster.
    Removed,
    /// The called node or the caller is not a manager.
    NoManager,
    /// The manager waits for the unlock key.
    Locked,
    /// The managers have lost their quorum.
    NoQuorum,
    /// The object has changed since the caller read it.
    Outdated,
    /// The object is in use, but only by tasks that are stopping.
    StillInUse,
    /// The update would change an immutable field.
    Immutable,
    /// A stream of logs has ended with lines missing.
    IncompleteLogs,
    /// A restore would leave behind a volume that must be on the same node.
    SplitsGroup,
    /// The change does harm that the user has not accepted.
    Harmful,
}

impl Refusal {
    const ALL: [Self; 10] = [
        Self::Removed,
        Self::NoManager,
        Self::Locked,
        Self::NoQuorum,
        Self::Outdated,
        Self::StillInUse,
        Self::Immutable,
        Self::IncompleteLogs,
        Self::SplitsGroup,
        Self::Harmful,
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
            Self::SplitsGroup => "splits-group",
            Self::Harmful => "harmful",
        }
    }

    /// Adds this kind to the metadata of `status`.
    pub fn mark(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name());
        status.metadata_mut().insert(KEY, name);
        status
    }

    /// Returns the kind that `status` was marked with.
    pub fn of(status: &Status) -> Option<Self> {
        let name = status.metadata().get(KEY)?;
        Self::ALL.into_iter().find(|kind| name == kind.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_survives_the_way_to_the_caller() {
        for kind in Refusal::ALL {
            let status = kind.mark(Status::aborted("read it again and repeat"));
            let answer = status.into_http::<()>();
            let arrived = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(Refusal::of(&arrived), Some(kind));
        }
    }
}
