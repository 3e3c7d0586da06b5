//! Drops the VXLAN packets of machines outside the cluster.
//!
//! The rules match only the identifiers of this node's unencrypted networks, because other software
//! may use the same port. They outlive the daemon, like the networks. See [`overlay::Senders`].
//!
//! Besides the addresses from the leader, the rules accept those that have answered a
//! [`Challenge`]. The kernel collects them in sets, which are emptied when a member has gone.

use std::collections::BTreeSet;

use overlay::{NodeNetworks, Senders};
use tokio::sync::watch;
use types::Subnet;

use crate::namespace::{CommandError, Tool, on_own_thread};
use crate::probe::challenge::{Challenge, PACKET_VNI};
use crate::probe::{self, Peers};

const TABLE: &str = "table inet swarmd_senders";

/// A proven address counts for an hour after its last answer, which outlasts a restart of the
/// daemon.
const PROVEN_SET: &str = "flags dynamic, timeout; timeout 1h; size 4096;";

const FORGET_PROVEN: &str =
    "flush set inet swarmd_senders proven4\nflush set inet swarmd_senders proven6\n";

/// Programs the filter, and remembers what the kernel has.
#[derive(Debug, Default)]
pub(crate) struct SenderFilter {
    /// `None` while the kernel's rules are unknown.
    applied: Option<Rules>,
    /// The challenge whose answers the rules recognize. `None` while nothing is filtered.
    challenge: watch::Sender<Option<Challenge>>,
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

        // The rules change when a node is removed, so a former node knows no valid challenge.
        let previous = self.applied.take();
        let challenge = Challenge::random()?;
        let mut script = rules.script(challenge);
        if previous.is_some_and(|previous| rules.shuts_out_sender_of(&previous)) {
            script.push_str(FORGET_PROVEN);
        }
        on_own_thread(move || Tool::Nft.script(&script)).await?;

        let is_filtering = !rules.vnis.is_empty();
        self.challenge.send_replace(is_filtering.then_some(challenge));
        self.applied = Some(rules);

        // A member that the new rules shut out is back after one round trip.
        if is_filtering && let Some(peers) = Peers::of(attached) {
            peers.challenge_all(challenge).await;
        }
        Ok(())
    }

    /// Subscribes to the challenge that probes must carry.
    pub(crate) fn challenge(&self) -> watch::Receiver<Option<Challenge>> {
        self.challenge.subscribe()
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
    let _best_effort = on_own_thread(|| Tool::Nft.script(&removal_script())).await;
}

fn removal_script() -> String {
    format!("{TABLE}\ndelete {TABLE}\n")
}

impl Rules {
    fn of(attached: &NodeNetworks) -> Self {
        let networks = attached.networks.values().map(|one| (&one.network, one.vxlan_port));
        let mesh = attached.mesh.iter().map(|mesh| (&mesh.network, mesh.vxlan_port));

        // Only the subnets matter here, and any other change would renew the secret.
        let senders = attached.senders.clone().with_node_addresses([]);
        let mut rules = Self { senders, ..Self::default() };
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

    /// Returns whether these rules drop an address that the earlier ones listed. Its node may have
    /// been removed, and must not keep an address that it has proven.
    fn shuts_out_sender_of(&self, earlier: &Self) -> bool {
        let is_kept = |subnet| self.senders.subnets().contains(subnet);
        !self.vnis.is_empty() && !earlier.senders.subnets().iter().all(is_kept)
    }

    /// Returns the script that replaces the rules in one transaction.
    fn script(&self, challenge: Challenge) -> String {
        if self.vnis.is_empty() {
            return removal_script();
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

        let is_answer = challenge.match_answers();
        let is_challenge = Challenge::match_any();

        format!(
            "{TABLE}\nflush {TABLE}\n{TABLE} {{\n\
             set proven4 {{ type ipv4_addr; {PROVEN_SET} }}\n\
             set proven6 {{ type ipv6_addr; {PROVEN_SET} }}\n\
             chain others {{ \
             {is_answer} update @proven4 {{ ip saddr }}; \
             {is_answer} update @proven6 {{ ip6 saddr }}; \
             ip saddr @proven4 accept; ip6 saddr @proven6 accept; \
             {is_challenge} accept; counter drop; }}\n\
             chain members {{ iif lo accept; {ipv4}{ipv6}goto others; }}\n\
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
        let script = Rules::of(&on_network(&["10.0.0.1/32", "10.0.0.2/32"]))
            .script(Challenge::random().unwrap());

        assert!(script.contains("udp dport 7789 @th,96,24 { 0, 5000 } jump"), "{script}");
        assert!(script.contains("ip saddr { 10.0.0.1/32, 10.0.0.2/32 } accept; goto others"));
    }

    #[test]
    fn proven_addresses_are_forgotten_only_when_a_member_has_gone() {
        let one = Rules::of(&on_network(&["10.0.0.1/32"]));
        let two = Rules::of(&on_network(&["10.0.0.1/32", "10.0.0.2/32"]));

        assert!(one.shuts_out_sender_of(&two));
        assert!(!two.shuts_out_sender_of(&one));
        assert!(!Rules::default().shuts_out_sender_of(&two), "the table is removed");
    }

    #[test]
    fn nothing_is_dropped_without_known_senders_or_without_a_network() {
        assert_eq!(Rules::of(&on_network(&[])), Rules::default());

        let mut attached = on_network(&["10.0.0.1/32"]);
        attached.apply(NetworkUpdate::Left(NetworkId::MIN));
        assert!(!Rules::of(&attached).script(Challenge::random().unwrap()).contains("drop"));
    }
}
