//! Handles address changes of this manager and of its peers.

use std::collections::BTreeSet;

use transport::{Dialer, Leader};

use super::Supervisor;
use crate::addresses::Addresses;

impl Supervisor {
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

    /// Switches to the machine's new address if it has lost the advertised one, and returns whether
    /// it did. This stops the manager, which announces the new address when it restarts.
    pub(super) async fn update_address(&mut self) -> bool {
        let had_address = std::mem::replace(&mut self.has_address, !self.addresses.is_foreign());
        if self.has_address {
            return false;
        }

        let old = &self.addresses.advertise;
        if !self.addresses.is_dynamic() {
            if had_address {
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
