//! The rules in the network namespace of a build.
//!
//! `slirp4netns` opens the build's connections from the node, so they would reach whatever the node
//! does. The rules let only those to the internet, and to the subnets that an admin has allowed,
//! get that far.

use std::io;
use std::net::IpAddr;

use dataplane::outbound::CLOSED_SUBNETS;
use if_addrs::IfAddr;
use types::Subnet;

/// Where `slirp4netns` answers DNS queries with the node's resolver.
const RESOLVER: &str = "10.0.2.3";

/// The node itself, as `slirp4netns` shows it. No setting opens these, or [`CLOSED_SUBNETS`].
const OF_NODE: [&str; 3] = ["0.0.0.0/8", "10.0.2.0/24", "127.0.0.0/8"];

const PRIVATE: [&str; 4] = ["10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16"];

/// How the names of the interfaces begin that lead to containers.
const CONTAINER_INTERFACES: [&str; 4] = ["docker", "br-", "podman", "swarmd"];

/// Returns the addresses of this machine, and the subnets of its containers.
pub(crate) fn subnets_of_node() -> io::Result<Vec<Subnet>> {
    let mut subnets = Vec::new();
    for interface in if_addrs::get_if_addrs()? {
        let IfAddr::V4(address) = &interface.addr else { continue };
        let has_containers =
            CONTAINER_INTERFACES.iter().any(|name| interface.name.starts_with(name));

        subnets.push(Subnet::single(address.ip.into()));
        if has_containers {
            let base = IpAddr::from(address.ip & address.netmask);
            subnets.extend(Subnet::of(base, address.prefixlen));
        }
    }
    Ok(subnets)
}

/// Returns the rules for `nft`. A subnet in `closed` stays so even if it is in `allowed`.
pub(crate) fn rules(closed: &[Subnet], allowed: &[Subnet]) -> String {
    let ipv4 = |subnets: &[Subnet]| -> Vec<String> {
        subnets.iter().filter(|subnet| subnet.base().is_ipv4()).map(ToString::to_string).collect()
    };
    let rule = |verdict: &'static str| move |subnet: String| format!("ip daddr {subnet} {verdict}");

    let mut lines = vec![
        "type filter hook output priority 0; policy drop;".to_owned(),
        "oif lo accept".to_owned(),
        format!("ip daddr {RESOLVER} udp dport 53 accept"),
        format!("ip daddr {RESOLVER} tcp dport 53 accept"),
    ];
    let fixed = OF_NODE.iter().chain(&CLOSED_SUBNETS).flat_map(|text| text.parse::<Subnet>());
    let closed: Vec<_> = fixed.chain(closed.iter().copied()).collect();
    lines.extend(ipv4(&closed).into_iter().map(rule("reject")));
    lines.extend(ipv4(allowed).into_iter().map(rule("accept")));
    lines.extend(PRIVATE.map(str::to_owned).map(rule("reject")));
    lines.push("meta nfproto ipv4 accept".to_owned());

    format!("table inet build {{\nchain output {{\n{}\n}}\n}}", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowed_subnet_opens_private_addresses_but_none_of_the_cluster() {
        let subnet = |text: &str| text.parse().unwrap();
        let text = rules(&[subnet("10.7.0.1/32"), subnet("fd00::1/128")], &[subnet("10.7.0.0/16")]);

        let places =
            ["10.7.0.1/32 reject", "10.7.0.0/16 accept", "10.0.0.0/8 reject", "ipv4 accept"]
                .map(|rule| text.find(rule).unwrap());
        assert!(places.is_sorted() && !text.contains("::"), "{text}");
    }
}
