//! The IPv6 half of the tunnels. A node has it only while some port is open to IPv6 clients.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::tunnel::{self, RULE_PRIORITY};
use crate::family::{has_ipv6, mapped};
use crate::host::set_sysctl;
use crate::namespace::{CommandError, Tool};
use crate::reserved::TUNNEL;

/// The peers of the node at `own`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tunnels {
    pub(super) own: Ipv4Addr,
    pub(super) peers: BTreeSet<Ipv4Addr>,
}

impl Tunnels {
    /// Applies the difference from `had`, or starts from scratch if the kernel's state is unknown.
    pub(super) fn apply(&self, had: Option<&Self>) -> Result<(), CommandError> {
        let had = match had {
            Some(had) => had.peers.clone(),
            None => self.initialize().map(|()| BTreeSet::new())?,
        };
        let gone = had.difference(&self.peers);
        let gone: String = gone.map(|peer| tunnel::close_ipv6(self.own, *peer)).collect();
        Tool::Ip6.try_script(&gone);
        let new = self.peers.difference(&had);
        let new: String = new.map(|peer| tunnel::open_ipv6(self.own, *peer)).collect();
        Tool::Ip6.script(&new)
    }

    fn initialize(&self) -> Result<(), CommandError> {
        remove();
        set_sysctl(&format!("ipv6/conf/{TUNNEL}/disable_ipv6"), "0")?;
        let own = mapped(self.own);
        Tool::Ip6.script(&format!("addr replace {own}/128 dev {TUNNEL} nodad\n"))
    }

    /// Whether all routing rules still exist.
    pub(super) fn are_intact(&self) -> bool {
        let (rules, ours) = (Tool::Ip6.run(&["rule", "show"]), format!("{RULE_PRIORITY}:"));
        let count = |rules: String| rules.lines().filter(|l| l.starts_with(&ours)).count();
        rules.map_or(0, count) >= self.peers.len()
    }
}

/// Removes the routing rules. Addresses and routes disappear with the device.
pub(super) fn remove() {
    if has_ipv6() {
        let rules = Tool::Ip6.run(&["rule", "show"]).unwrap_or_default();
        Tool::Ip6.try_script(&tunnel::clear_all(&rules));
    }
}
