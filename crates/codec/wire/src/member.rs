//! What a manager's status says about the other managers.

use crate::swarm::v1::member::Reachability;
use crate::swarm::v1::{ManagerProblem, Member};

impl Member {
    /// Returns whether the manager that has reported this member knows it to be reachable.
    pub fn is_up(&self) -> bool {
        match self.reachability() {
            Reachability::Reachable => true,
            Reachability::Unreachable => false,
            // A follower does not track other followers, but has the versions of those that answer.
            Reachability::Unspecified => !self.version.is_empty(),
        }
    }
}

impl ManagerProblem {
    /// Returns whether the manager stores no entries, so that it counts toward no majority.
    pub fn stops_log(&self) -> bool {
        matches!(self.kind.as_str(), "disk-full" | "disk-failed" | "log-diverged")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_answers_is_up_unless_the_leader_says_otherwise() {
        let member = |reachability: Reachability, version: &str| Member {
            reachability: reachability.into(),
            version: version.to_owned(),
            ..Member::default()
        };

        assert!(member(Reachability::Unspecified, "0.8.0").is_up());
        assert!(!member(Reachability::Unspecified, "").is_up());
        assert!(!member(Reachability::Unreachable, "0.8.0").is_up());
    }
}
