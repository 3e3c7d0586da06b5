//! Drops the VXLAN packets of machines outside the cluster.
//!
//! The rules match only the identifiers of this node's unencrypted networks, because other software
//! may use the same port. They outlive the daemon, like the networks. See [`overlay::Senders`].

use std::collections::BTreeSet;

use overlay::{NodeNetworks, Senders};
use types::Subnet;

use crate::namespace::{CommandError, Tool, on_own_thread};
use crate::probe;

const TABLE: &str = "table inet swarmd_senders";

/// The VNI of a packet: 24 bits that follow the UDP header and the flags of VXLAN (RFC 7348).
const PACKET_VNI: &str = "@th,96,24";

/// Programs the filter, and remembers what the kernel has.
#[derive(Debug, Default)]
pub(crate) struct SenderFilter {
    /// `None` while the kernel's rules are unknown.
    applied: Option<Rules>,
}

/// What the filter protects, and from whom it accepts packets. The default filters nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Rules {
    port: u16,
    vnis: BTreeSet<u32>,
    senders: Senders,
}

impl SenderFilter {
    /// Brings the rules up to date. Call it before a network is opened.
    pub(crate) async fn apply(&mut self, attached: &NodeNetworks) -> Result<(), CommandError> {
        let rules = Rules::of(attached);
        if self.applied.as_ref() == Some(&rules) {
            return Ok(());
        }

        self.applied = None;
        let script = rules.script();
        on_own_thread(move || Tool::Nft.script(&script)).await?;
        self.applied = Some(rules);
        Ok(())
    }

    /// Makes the next [`Self::apply`] restore the rules if another program has removed them.
    pub(crate) async fn check(&mut self) {
        if self.applied.as_ref().is_none_or(|rules| rules.vnis.is_empty()) {
            return;
        }

        let list = || Tool::Nft.feed(&["-f", "-"], &format!("list {TABLE}\n"));
        if !on_own_thread(list).await.is_ok_and(|listed| listed.contains("drop")) {
            self.applied = None;
        }
    }
}

/// Removes the filter, if the node has it.
pub(crate) async fn remove() {
    let _best_effort = on_own_thread(|| Tool::Nft.script(&Rules::default().script())).await;
}

impl Rules {
    fn of(attached: &NodeNetworks) -> Self {
        let networks = attached.networks.values().map(|one| (&one.network, one.vxlan_port));
        let mesh = attached.mesh.iter().map(|mesh| (&mesh.network, mesh.vxlan_port));

        let mut rules = Self { senders: attached.senders.clone(), ..Self::default() };
        for (network, port) in networks.chain(mesh) {
            if !attached.underlay(network).is_encrypted() {
                rules.port = port;
                rules.vnis.extend(network.vni());
            }
        }
        if rules.vnis.is_empty() || rules.senders.subnets().is_empty() {
            return Self::default();
        }

        // Probes share the fate of the traffic, so that they find a member that is shut out.
        rules.vnis.insert(probe::VNI);
        rules
    }

    /// Returns the script that replaces the table in one transaction.
    fn script(&self) -> String {
        let removal = format!("{TABLE}\ndelete {TABLE}\n");
        if self.vnis.is_empty() {
            return removal;
        }

        let accept = |family: &str, is_ipv4: bool| {
            let subnets = self.senders.subnets().iter();
            let of_family = subnets.filter(|subnet| subnet.base().is_ipv4() == is_ipv4);
            let listed: Vec<_> = of_family.map(Subnet::to_string).collect();
            if listed.is_empty() {
                return String::new();
            }
            format!("{family} saddr {{ {} }} accept; ", listed.join(", "))
        };
        let ipv4 = accept("ip", true);
        let ipv6 = accept("ip6", false);
        let port = self.port;
        let vnis = self.vnis.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");

        format!(
            "{removal}{TABLE} {{\n\
             chain members {{ iif lo accept; {ipv4}{ipv6}counter drop; }}\n\
             chain arriving {{ type filter hook input priority -10; \
             udp dport {port} {PACKET_VNI} {{ {vnis} }} jump members; }}\n\
             }}\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use overlay::NetworkUpdate;
    use types::network::{OVERLAY, VNI_OPTION};
    use types::{Driver, Meta, Network, NetworkId, NetworkSpec, NodeId};

    use super::*;

    fn on_network(senders: &[&str]) -> NodeNetworks {
        let options = [(VNI_OPTION.to_owned(), "5000".to_owned())].into();
        let network = Arc::new(Network {
            id: NetworkId::MIN,
            meta: Meta::default(),
            spec: NetworkSpec::default(),
            driver_state: Some(Driver { name: OVERLAY.to_owned(), options }),
            ipam: None,
            pending_delete: false,
        });

        let mut attached = NodeNetworks::new(NodeId::MIN);
        attached.apply(NetworkUpdate::Joined { network, vxlan_port: 7789 });
        attached.senders = senders.iter().map(|text| text.parse().unwrap()).collect();
        attached
    }

    #[test]
    fn the_rules_cover_only_the_networks_of_the_node_and_its_probes() {
        let script = Rules::of(&on_network(&["10.0.0.1/32", "10.0.0.2/32"])).script();

        assert!(script.contains("udp dport 7789 @th,96,24 { 0, 5000 } jump"), "{script}");
        assert!(script.contains("ip saddr { 10.0.0.1/32, 10.0.0.2/32 } accept; counter drop"));
    }

    #[test]
    fn nothing_is_dropped_without_known_senders_or_without_a_network() {
        assert_eq!(Rules::of(&on_network(&[])), Rules::default());

        let mut attached = on_network(&["10.0.0.1/32"]);
        attached.apply(NetworkUpdate::Left(NetworkId::MIN));
        assert!(!Rules::of(&attached).script().contains("drop"));
    }
}
