//! The role manager, which promotes and demotes nodes according to [`leadership::roles`].

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, State};
use leadership::member::Member;
use leadership::roles::{RoleChange, pending_changes};
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use types::{NodeId, NodeRole};

use crate::controller::{Controller, Next};

/// The polling interval. Polling is needed because raft membership changes do not appear in the
/// store's change feed.
const PERIOD: Duration = Duration::from_secs(2);

/// Reconciles node roles and raft membership with the desired roles.
pub(super) struct RoleManager {
    pub(super) quorum: Arc<dyn Quorum>,
    pub(super) local_node: NodeId,
}

impl Controller for RoleManager {
    const NAME: &'static str = "role manager";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let members = self.quorum.members();
        let mut has_progressed = false;
        let mut next = Next::after(PERIOD);
        for duty in pending_changes(&state, &members, self.local_node) {
            match execute(store, &*self.quorum, &members, &duty).await {
                Ok(()) => has_progressed = true,
                Err(why) => {
                    tracing::warn!(?duty, %why, "a role change has to wait");
                    next = Next::RETRY;
                }
            }
        }

        if has_progressed {
            // Another step may be due now, and removing a raft member triggers no node change.
            Next::NOW
        } else {
            next.or_change(|change| change.kind() == cluster_state::Kind::Node)
        }
    }
}

async fn execute(
    store: &ReplicatedStore,
    quorum: &dyn Quorum,
    members: &[Member],
    duty: &RoleChange,
) -> Result<(), String> {
    match *duty {
        RoleChange::Promote(id) => set_role(store, id, NodeRole::Manager).await,
        RoleChange::Demote(id) => set_role(store, id, NodeRole::Worker).await,
        RoleChange::StepDown(_) | RoleChange::Remove(..) if duty.costs_quorum(members) => {
            Err("the remaining managers would have no quorum".into())
        }
        RoleChange::StepDown(_) => quorum.transfer(None).await,
        RoleChange::Remove(_, raft_id) => quorum.remove(raft_id).await,
    }
}

async fn set_role(store: &ReplicatedStore, id: NodeId, role: NodeRole) -> Result<(), String> {
    let edit = |draft: &mut Draft| control::node::apply_role(draft, id, role);
    store.write(edit).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, OnceLock, Weak};

    use super::*;
    use crate::controller::drive;
    use bytes::Bytes;
    use cluster_state::{Action, Transaction};
    use control::ca::certificate::new_node;
    use raft_store::quorum::{BoxFuture, RaftStatus};
    use raft_store::{Leadership, Log, Proposal};
    use types::node::{Availability, Certificate, IssuanceState};

    fn id(n: u128) -> NodeId {
        NodeId::from_u128(n).unwrap()
    }

    fn state(nodes: &[(u128, NodeRole, NodeRole)]) -> State {
        let create = |(n, role, desired): &(u128, NodeRole, NodeRole)| {
            let certificate = Certificate::default();
            let mut node = new_node(id(*n), *role, Availability::Active, certificate, 0);
            node.spec.desired_role = *desired;
            Action::Create(node.into())
        };
        let mut state = State::default();
        let actions = nodes.iter().map(create).collect();
        let at = types::Timestamp::ZERO;
        state.apply(&Transaction { digest: None, version: 1, at, actions }).unwrap();
        state
    }

    fn member(n: u128) -> Member {
        Member {
            raft_id: n as u64,
            node_id: id(n),
            addr: String::new(),
            leader: n == 1,
            voter: true,
            reachable: true,
            match_index: 0,
        }
    }

    #[test]
    fn demoted_manager_leaves_the_raft_group_before_its_role_changes() {
        use NodeRole::{Manager, Worker};
        let state = state(&[(1, Manager, Manager), (2, Manager, Worker)]);
        let both = [member(1), member(2)];
        assert_eq!(pending_changes(&state, &both, id(1)), [RoleChange::Remove(id(2), 2)]);
        assert_eq!(pending_changes(&state, &both[..1], id(1)), [RoleChange::Demote(id(2))]);
    }

    #[test]
    fn demoted_leader_transfers_leadership_first() {
        use NodeRole::{Manager, Worker};
        let state = state(&[(1, Manager, Worker), (2, Manager, Manager)]);
        assert_eq!(
            pending_changes(&state, &[member(1), member(2)], id(1)),
            [RoleChange::StepDown(id(1))]
        );
    }

    /// A log that commits each proposal when it is awaited.
    #[derive(Clone, Default)]
    struct AutoCommitLog(Arc<OnceLock<Weak<ReplicatedStore>>>);

    impl Log for AutoCommitLog {
        fn propose(&self, leadership: Leadership, _: Bytes) -> Proposal {
            let store = self.0.get().and_then(Weak::upgrade).expect("a store");
            Box::pin(async move {
                let decode = || panic!("the leader does not decode its own");
                store.apply([(leadership.term, decode)]);
                Ok(())
            })
        }
    }

    struct Members(Mutex<Vec<Member>>);

    impl Quorum for Members {
        fn members(&self) -> Vec<Member> {
            self.0.lock().unwrap().clone()
        }

        fn raft_status(&self) -> RaftStatus {
            RaftStatus::default()
        }

        fn join(&self, _: NodeId, _: String) -> BoxFuture<'_, Result<u64, String>> {
            Box::pin(async { Err("nobody joins".into()) })
        }

        fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
            Box::pin(async { Ok(()) })
        }

        fn remove(&self, raft_id: u64) -> BoxFuture<'_, Result<(), String>> {
            self.0.lock().unwrap().retain(|m| m.raft_id != raft_id);
            Box::pin(async { Ok(()) })
        }

        fn transfer(&self, _: Option<u64>) -> BoxFuture<'_, Result<(), String>> {
            Box::pin(async { Err("nobody takes it".into()) })
        }

        fn reports(&self) -> raft_store::report::ManagerReports {
            raft_store::report::ManagerReports::new()
        }
    }

    #[tokio::test]
    async fn leader_does_not_step_down_if_that_loses_the_quorum() {
        let log = AutoCommitLog::default();
        let store = ReplicatedStore::new(State::default(), Box::new(log), |_| Bytes::new());
        let mut members = vec![member(1), member(2), member(3)];
        members[2].reachable = false;
        let quorum = Members(Mutex::new(members.clone()));
        let step_down = RoleChange::StepDown(id(1));
        let why = execute(&store, &quorum, &members, &step_down).await;
        assert!(why.unwrap_err().contains("no quorum"));
        members[2].reachable = true;
        let why = execute(&store, &quorum, &members, &step_down).await;
        assert_eq!(why.unwrap_err(), "nobody takes it");
    }

    #[tokio::test]
    async fn removed_member_is_demoted_at_once_and_must_renew_its_certificate() {
        use NodeRole::{Manager, Worker};
        let state = state(&[(1, Manager, Manager), (2, Manager, Worker), (3, Manager, Manager)]);
        let log = AutoCommitLog::default();
        let store = ReplicatedStore::new(state, Box::new(log.clone()), |_| Bytes::new());
        assert!(log.0.set(Arc::downgrade(&store)).is_ok());
        store.become_leader(Leadership { term: 1, epoch: 1 });
        let members = Members(Mutex::new(vec![member(1), member(2), member(3)]));
        let (_, mut changes) = store.subscribe();
        let demoted = async {
            loop {
                changes.next().await.expect("the store lives");
                let node = store.state().nodes().get(id(2)).cloned().expect("the node");
                if node.role == Worker {
                    return node.certificate.state;
                }
            }
        };
        let (quorum, own) = (Arc::new(members), id(1));
        let running = drive(RoleManager { quorum, local_node: own }, store.clone());
        let state = tokio::select! {
            _ = running => panic!("it runs until it is dropped"),
            state = tokio::time::timeout(PERIOD / 2, demoted) => state,
        };
        assert_eq!(state.expect("not with the next retry"), IssuanceState::Rotate);
    }

    #[test]
    fn promotes_at_once_and_removes_members_without_a_node() {
        use NodeRole::{Manager, Worker};
        let state = state(&[(1, Manager, Manager), (2, Worker, Manager)]);
        assert_eq!(pending_changes(&state, &[member(1)], id(1)), [RoleChange::Promote(id(2))]);
        let removed_leader = [member(9), member(1)];
        assert_eq!(
            pending_changes(&state, &removed_leader, id(9)),
            [RoleChange::Promote(id(2)), RoleChange::StepDown(id(9))]
        );
        let stray = [member(1), member(9)];
        assert_eq!(
            pending_changes(&state, &stray, id(1)),
            [RoleChange::Promote(id(2)), RoleChange::Remove(id(9), 9)]
        );
    }
}
