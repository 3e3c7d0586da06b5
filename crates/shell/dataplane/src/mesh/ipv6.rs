//! The IPv6 half of the tunnels. A node has it only while some port is open to IPv6 clients.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::tunnel;
use crate::family::{has_ipv6, mapped};
use crate::host::set_sysctl;
use crate::namespace::{CommandError, Tool};
use crate::reserved::TUNNEL;

/// The tunnel addresses of this node and of its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tunnels {
    pub(super) local_address: Ipv4Addr,
    pub(super) peers: BTreeSet<Ipv4Addr>,
}

impl Tunnels {
    /// Applies the difference from `applied`, or starts over if the kernel's state is unknown.
    pub(super) fn apply(&self, applied: Option<&Self>) -> Result<(), CommandError> {
        let old_peers = match applied {
            Some(applied) => applied.peers.clone(),
            None => {
                self.initialize()?;
                BTreeSet::new()
            }
        };

        let removals: String = old_peers
            .difference(&self.peers)
            .map(|peer| tunnel::close_ipv6(self.local_address, *peer))
            .collect();
        Tool::Ip6.try_script(&removals);

        let additions: String = self
            .peers
            .difference(&old_peers)
            .map(|peer| tunnel::open_ipv6(self.local_address, *peer))
            .collect();
        Tool::Ip6.script(&additions)
    }

    fn initialize(&self) -> Result<(), CommandError> {
        remove();
        set_sysctl(&format!("ipv6/conf/{TUNNEL}/disable_ipv6"), "0")?;
        let local_address = mapped(self.local_address);
        Tool::Ip6.script(&format!("addr replace {local_address}/128 dev {TUNNEL} nodad\n"))
    }

    /// Whether all routing rules still exist.
    pub(super) fn are_intact(&self) -> bool {
        let rules = Tool::Ip6.run(&["rule", "show"]).unwrap_or_default();
        tunnel::count_return_rules(&rules) >= self.peers.len()
    }
}

/// Removes the routing rules. Addresses and routes disappear with the device.
pub(super) fn remove() {
    if has_ipv6() {
        let rules = Tool::Ip6.run(&["rule", "show"]).unwrap_or_default();
        Tool::Ip6.try_script(&tunnel::clear_all(&rules));
    }
}
