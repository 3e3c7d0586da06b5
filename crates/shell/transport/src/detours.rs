//! Other ways to managers whose advertised addresses this node may not reach.
//!
//! A manager behind NAT advertises its private address by default, and a node of another site joins
//! at the public one. A *detour* is such an address: the last one, apart from the advertised one,
//! at which a manager has presented its certificate. The [`Dialer`](crate::Dialer) learns detours
//! from its handshakes, and takes one if the advertised address does not answer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use types::NodeId;

/// The detours of one node.
#[derive(Debug, Default)]
pub struct Detours(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// The advertised address of each manager, as `HOST:PORT`.
    advertised: BTreeMap<NodeId, String>,
    detours: BTreeMap<NodeId, Detour>,
}

/// An address that has led to a manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detour {
    /// The address as it was dialed, `HOST:PORT`.
    pub addr: String,
    /// The IP address that answered; `None` until this process has used the detour.
    pub ip: Option<IpAddr>,
}

impl Detours {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the managers' advertised addresses. Forgets the detours to other nodes, and those that
    /// are now advertised.
    pub fn set_advertised(&self, advertised: BTreeMap<NodeId, String>) {
        let mut known = self.known();
        known
            .detours
            .retain(|node, way| advertised.get(node).is_some_and(|addr| *addr != way.addr));
        known.advertised = advertised;
    }

    /// Records that an address has led to a manager.
    pub fn record(&self, manager: NodeId, way: Detour) {
        let mut known = self.known();
        if known.advertised.get(&manager) != Some(&way.addr) {
            known.detours.insert(manager, way);
        }
    }

    /// Returns the detour to each manager that has one.
    pub fn all(&self) -> BTreeMap<NodeId, Detour> {
        self.known().detours.clone()
    }

    /// Returns the manager that advertises `addr`, and the address of the detour to it.
    pub fn around(&self, addr: &str) -> Option<(NodeId, String)> {
        let known = self.known();
        let (manager, _) = known.advertised.iter().find(|(_, advertised)| *advertised == addr)?;
        Some((*manager, known.detours.get(manager)?.addr.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANAGER: NodeId = NodeId::MIN;

    fn way(addr: &str) -> Detour {
        Detour { addr: addr.to_owned(), ip: None }
    }

    fn after_join() -> Detours {
        let detours = Detours::default();
        detours.record(MANAGER, way("public:1"));
        detours.set_advertised([(MANAGER, "private:1".to_owned())].into());
        detours
    }

    #[test]
    fn a_detour_outlasts_a_success_at_the_advertised_address() {
        let detours = after_join();
        detours.record(MANAGER, way("private:1"));

        assert_eq!(detours.around("private:1"), Some((MANAGER, "public:1".to_owned())));
        assert_eq!(detours.around("other:1"), None);
    }

    #[test]
    fn a_detour_ends_when_it_is_advertised_or_its_manager_leaves() {
        for (manager, addr) in [(MANAGER, "public:1"), (NodeId::MAX, "private:1")] {
            let detours = after_join();
            detours.set_advertised([(manager, addr.to_owned())].into());

            assert!(detours.all().is_empty());
        }
    }
}
