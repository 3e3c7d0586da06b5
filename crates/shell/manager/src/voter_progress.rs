//! Tracks a new manager's progress from learner to voter.

use std::sync::Arc;

use raft_node::Status;
use tokio::sync::watch;

/// A manager's progress toward becoming a voter. A new manager first replicates the log, and cannot
/// serve reliably until it has caught up.
#[derive(Debug, Clone)]
pub struct VoterProgress {
    status: watch::Receiver<Arc<Status>>,
}

fn is_voter(status: &Arc<Status>) -> bool {
    status.membership.voters.contains(&status.id)
}

impl VoterProgress {
    /// Tracks the manager with this raft status.
    pub fn new(status: watch::Receiver<Arc<Status>>) -> Self {
        Self { status }
    }

    /// Returns the manager's health problems.
    pub fn problems(&self) -> Vec<raft_store::health::Problem> {
        raft_store::health::problems(&self.status.borrow())
    }

    /// Waits until the manager is a voter. Never returns if the manager stops first.
    pub async fn wait_until_voter(&mut self) {
        if self.status.wait_for(is_voter).await.is_err() {
            // The supervisor detects that the manager has stopped.
            std::future::pending::<()>().await;
        }
    }

    /// Returns the applied index, which rises while the manager catches up.
    pub fn applied(&self) -> u64 {
        self.status.borrow().applied
    }

    /// Describes what the manager is waiting for. Returns `None` once it is a voter.
    pub fn waits_for(&self, own_addr: &str) -> Option<String> {
        let status = self.status.borrow();
        if is_voter(&status) {
            return None;
        }

        let Status { applied, committed, .. } = **status;
        Some(match status.leader_id {
            None => format!(
                "no manager has sent this one the replicated log yet: they must reach it at \
                 {own_addr} (--advertise-addr), and a majority of them must run"
            ),
            Some(_) if applied < committed => format!(
                "this manager receives the replicated log and has {applied} of {committed} \
                 entries; it votes when it has caught up"
            ),
            Some(_) => format!(
                "this manager has the replicated log up to entry {applied} and is about to vote"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use consensus::{Member, Membership, RaftId, Removal, Role};
    use raft_node::Disk;

    use super::*;

    fn status(voter: bool, leader: bool, applied: u64, committed: u64) -> Arc<Status> {
        let id = RaftId::new(7).unwrap();
        let mut membership = Membership::default();
        let member = Member { raft_id: id, node_id: "n".into(), addr: "m:1".into() };
        membership.members.insert(id, member);
        let seats = if voter { &mut membership.voters } else { &mut membership.learners };
        seats.insert(id);
        Arc::new(Status {
            id,
            role: Role::Follower,
            term: 1,
            leader_id: leader.then(|| RaftId::new(1).unwrap()),
            leader: None,
            ready_term: None,
            applied,
            committed,
            last: committed,
            membership: Arc::new(membership),
            progress: BTreeMap::new(),
            removal: Removal::No,
            health: Default::default(),
            disk: Disk::Ok,
            stopped: None,
        })
    }

    #[test]
    fn reports_progress_until_the_learner_is_a_voter() {
        let says = |status| {
            let (_keep, status) = watch::channel(status);
            VoterProgress::new(status).waits_for("m:1")
        };
        assert!(says(status(false, false, 0, 0)).unwrap().contains("m:1"));
        let behind = says(status(false, true, 10, 90)).unwrap();
        assert!(behind.contains("10 of 90"), "{behind}");
        assert_eq!(says(status(true, true, 90, 90)), None);
    }
}
