//! Records address changes of managers in the raft membership.
//!
//! A manager sends its current address with every authenticated raft call. Its peers use that
//! address at once. The leader also writes it to the log, from which agents and operators get it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use consensus::{Member, RaftId};
use raft_node::Handle;
use raft_node::net::Addresses;
use raft_store::ReplicatedStore;
use tokio::sync::watch;

use crate::controller::{Controller, Next};
use crate::services::membership::is_reachable;

/// The polling interval. Polling is needed because raft membership changes do not appear in the
/// store's change feed.
const PERIOD: Duration = Duration::from_secs(1);

/// Returns the members, including this one, whose recorded address differs from the advertised one.
fn outdated(
    members: &BTreeMap<RaftId, Member>,
    local_id: RaftId,
    local_addr: &str,
    moved: &Addresses,
) -> Vec<Member> {
    let advertised_addr = |id: &RaftId| {
        if *id == local_id { Some(local_addr) } else { moved.get(id).map(String::as_str) }
    };
    let with_new_addr = |(id, member): (&RaftId, &Member)| {
        let addr = advertised_addr(id).filter(|addr| *addr != member.addr && is_reachable(addr))?;
        Some(Member { addr: addr.to_owned(), ..member.clone() })
    };
    members.iter().filter_map(with_new_addr).collect()
}

/// Records the addresses of managers.
pub(super) struct AddressRecorder {
    pub(super) handle: Handle,
    pub(super) advertise_addr: String,
    pub(super) moved: watch::Receiver<Addresses>,
}

impl Controller for AddressRecorder {
    const NAME: &'static str = "addresses of managers";

    async fn reconcile(&mut self, _: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        drop(state);
        let advertised = self.moved.borrow_and_update().clone();
        let status = self.handle.status_now();
        let members = &status.membership.members;

        let mut next = Next::after(PERIOD);
        for member in outdated(members, status.id, &self.advertise_addr, &advertised) {
            let node = member.node_id.clone();
            let addr = member.addr.clone();
            match self.handle.update_addr(member).await {
                Ok(_) => tracing::info!(node, addr, "a manager has another address"),
                // Another membership change may be in flight.
                Err(error) => {
                    tracing::debug!(node, addr, %error, "an address is not recorded yet");
                    next = Next::RETRY;
                }
            }
        }
        next
    }

    async fn woken(&mut self) {
        if self.moved.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> RaftId {
        RaftId::new(n).unwrap()
    }

    fn member(n: u64, addr: &str) -> (RaftId, Member) {
        let member = Member { raft_id: id(n), node_id: format!("n{n}"), addr: addr.to_owned() };
        (id(n), member)
    }

    fn recorded(own: &str, moved: &[(u64, &str)]) -> Vec<(u64, String)> {
        let members = [member(1, "a:1"), member(2, "b:1"), member(3, "c:1")].into();
        let moved = moved.iter().map(|(n, a)| (id(*n), (*a).to_owned()));
        let outdated = outdated(&members, id(1), own, &moved.collect());
        let shown = outdated.into_iter().map(|m| (m.raft_id.get(), m.addr));
        shown.collect()
    }

    #[test]
    fn records_advertised_addresses_including_the_leaders() {
        assert!(recorded("a:1", &[]).is_empty());
        assert!(recorded("a:1", &[(2, "b:1")]).is_empty(), "as it was");
        assert_eq!(recorded("a:1", &[(2, "x:1")]), [(2, "x:1".to_owned())]);
        assert_eq!(recorded("y:1", &[(9, "x:1")]), [(1, "y:1".to_owned())]);
    }

    #[test]
    fn ignores_invalid_addresses() {
        for bad in ["", "b", "b:0", "0.0.0.0:1", ":1"] {
            assert!(recorded("a:1", &[(2, bad)]).is_empty(), "{bad:?}");
        }
    }
}
