//! Chooses the address on which the first manager is reached.

use std::net::Ipv4Addr;

use crate::facts::Facts;

/// Interfaces that lead only to containers or virtual machines on the same machine.
const LOCAL_INTERFACES: [&str; 7] = ["docker", "br-", "veth", "virbr", "lxdbr", "cni", "vxmesh"];

/// An address of a machine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub interface: String,
    pub ip: Ipv4Addr,
    /// Whether this is the address of the default interface, which the daemon selects by itself.
    /// Without an explicit address, the daemon also adapts if the address changes.
    pub is_default: bool,
}

/// Whether an address cannot be reached from the internet.
pub(crate) fn is_private(ip: Ipv4Addr) -> bool {
    match ip.octets() {
        // Carrier-grade NAT, which mesh VPNs use, and networks for tests.
        [100, 64..=127, ..] | [198, 18..=19, ..] => true,
        _ => ip.is_private() || ip.is_loopback(),
    }
}

/// Chooses the address to advertise. Prefers a private network, because traffic between tasks may
/// be unencrypted.
pub(crate) fn choose(facts: &Facts) -> Option<Choice> {
    let is_local = |name: &str| LOCAL_INTERFACES.iter().any(|start| name.starts_with(start));
    let all = || facts.addresses.iter().filter(|(name, _)| !is_local(name));
    let default = all().find(|(name, _)| Some(name) == facts.default_interface.as_ref());
    // An interface with any public address counts as public. Some providers add a private address
    // to that interface, but other machines cannot reach this address.
    let is_public = |interface: &str| all().any(|(name, ip)| name == interface && !is_private(*ip));
    // `false` sorts first: prefer a private interface, and then the default one.
    let rank = |entry: &&(String, Ipv4Addr)| (is_public(&entry.0), Some(*entry) != default);
    let chosen = all().min_by_key(rank)?;
    Some(Choice { interface: chosen.0.clone(), ip: chosen.1, is_default: Some(chosen) == default })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(addresses: &str) -> Option<(String, bool)> {
        let pairs = addresses.split(", ").filter_map(|a| a.split_once(' '));
        let pairs = pairs.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()));
        let facts = Facts {
            addresses: pairs.collect(),
            default_interface: Some("eth0".into()),
            ..Facts::default()
        };
        choose(&facts).map(|choice| (choice.ip.to_string(), choice.is_default))
    }

    #[test]
    fn a_private_network_is_preferred_and_bridges_of_containers_are_ignored() {
        for (addresses, ip, is_default) in [
            ("eth1 10.1.0.1, eth0 10.0.0.1", "10.0.0.1", true),
            ("eth0 203.0.113.1, eth1 10.1.0.1", "10.1.0.1", false),
            ("eth0 203.0.113.1, docker0 172.17.0.1", "203.0.113.1", true),
            ("eth0 203.0.113.1, eth0 10.9.0.1", "203.0.113.1", true),
            ("eth0 203.0.113.1, eth0 10.9.0.1, eth1 10.1.0.1", "10.1.0.1", false),
        ] {
            assert_eq!(chosen(addresses), Some((ip.into(), is_default)));
        }
        assert_eq!(chosen("docker0 172.17.0.1"), None);
    }
}
