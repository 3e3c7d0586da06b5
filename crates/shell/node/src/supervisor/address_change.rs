//! Handles address changes of this manager and of its peers.

use std::collections::{BTreeMap, BTreeSet};

use transport::{Detour, Detours, Dialer, Leader};
use types::NodeId;

use super::Supervisor;
use crate::addresses::Addresses;
use crate::saved_state::SavedState;

/// How many checks in a row must find no leader before a detected address is in doubt. They span
/// ten seconds, which is longer than an election.
const LEADERLESS_CHECKS_MIN: u32 = 3;

/// Counts the checks in a row at which this node's manager has known no leader.
///
/// A change of address restarts the manager, so during an ordinary election it would take a voter
/// away from a quorum that has just lost one.
#[derive(Debug, Default)]
pub(super) struct LeaderlessChecks(u32);

impl LeaderlessChecks {
    /// Records a check, and returns whether an election no longer explains the missing leader.
    fn record(&mut self, is_leaderless: bool) -> bool {
        self.0 = if is_leaderless { self.0.saturating_add(1) } else { 0 };
        self.0 >= LEADERLESS_CHECKS_MIN
    }
}

fn by_node_id(addrs: &BTreeMap<String, String>) -> BTreeMap<NodeId, String> {
    addrs.iter().filter_map(|(node, addr)| Some((node.parse().ok()?, addr.clone()))).collect()
}

/// Gives the node's dialers the detours of its previous run.
pub(super) fn restore_detours(saved: &SavedState, detours: &Detours) {
    for (manager, addr) in by_node_id(&saved.detours) {
        detours.record(manager, Detour { addr, ip: None });
    }
    detours.set_advertised(by_node_id(&saved.managers));
}

impl Supervisor {
    /// Saves the detours that the dialers have learned, if they have changed.
    pub(super) fn save_detours(&mut self) {
        if self.update_detours() {
            self.save();
        }
    }

    /// Copies the dialers' detours to the saved state and the data plane, and returns whether they
    /// have changed.
    pub(super) fn update_detours(&mut self) -> bool {
        // Until the first list of managers arrives, any address may turn out to be a detour.
        if self.saved.managers.is_empty() {
            return false;
        }
        self.credentials.detours().set_advertised(by_node_id(&self.saved.managers));
        let detours = self.credentials.detours().all();

        let ips = detours.iter().filter_map(|(manager, way)| Some((*manager, way.ip?)));
        self.config.plane.set_proven_addresses(ips.collect());

        let addrs = detours.into_iter().map(|(manager, way)| (manager.to_string(), way.addr));
        std::mem::replace(&mut self.saved.detours, addrs.collect()) != self.saved.detours
    }

    fn has_manager_without_leader(&self) -> bool {
        let managing = self.managing.as_ref();
        managing.is_some_and(|managing| *managing.manager.leader().borrow() == Leader::Unknown)
    }

    /// Begins a round of discovery, if this node's manager knows no leader.
    pub(super) fn discover_managers(&mut self) {
        let Some(managing) = &self.managing else {
            return;
        };
        if *managing.manager.leader().borrow() != Leader::Unknown {
            return;
        }

        let local_node = self.credentials.identity().node_id;
        // A manager that was stopped right after joining knows its peers only from its log.
        let members = managing.manager.quorum().members();
        let addrs: BTreeSet<_> = self
            .config
            .managers
            .iter()
            .chain(self.saved.managers.values())
            .chain(members.iter().map(|member| &member.addr))
            .collect();

        for addr in addrs {
            self.discovery.probe(
                Dialer::member(self.credentials.clone()),
                local_node,
                addr.clone(),
            );
        }
    }

    /// Switches to the machine's new address if the advertised one is lost or may be wrong, and
    /// returns whether it did. This stops the manager, which announces the new address when it
    /// restarts.
    pub(super) async fn update_address(&mut self) -> bool {
        let had_address = std::mem::replace(&mut self.has_address, !self.addresses.is_foreign());

        // An address that was detected before a VPN came up stays on the machine, but the other
        // managers do not reach it.
        let is_leaderless = self.has_manager_without_leader();
        let is_cut_off = self.leaderless_checks.record(is_leaderless);
        let is_in_doubt = self.addresses.is_detected && is_cut_off;
        if self.has_address && !is_in_doubt {
            return false;
        }

        let old = &self.addresses.advertise;
        if !self.addresses.is_dynamic() {
            if had_address && !self.has_address {
                tracing::warn!(
                    "this machine no longer has the address of {old}; restart swarmd with another \
                     --advertise-addr, or with the name of a network interface to follow"
                );
            }
            return false;
        }

        let resolved = Addresses::resolve(&self.config, &self.saved).ok();
        let Some(new) = resolved.filter(|new| new.advertise != *old) else {
            return false;
        };

        tracing::warn!(old, new = new.advertise, "the address of this machine has changed");
        new.save_to(&mut self.saved);
        self.addresses = new;
        self.save();
        self.stop_manager().await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_lack_of_a_leader_puts_an_address_in_doubt() {
        let mut checks = LeaderlessChecks::default();
        let mut record = |is_leaderless| checks.record(is_leaderless);

        let elections = [true, false, true, true, false];
        assert_eq!(elections.map(&mut record), [false; 5]);

        let outage = [true, true, true, true, false];
        assert_eq!(outage.map(&mut record), [false, false, true, true, false]);
    }
}
