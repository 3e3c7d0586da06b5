//! Keeps the tasks of previews and drills from the nodes' own addresses, and from link-local ones.
//!
//! Each such task gets a *filter* in its network namespace, where no firewall of the node can flush
//! it. That namespace exists only once the task runs. Until then, a *hold* on the node drops the
//! same packets of every bridge port that is newer than the hold:
//!
//! ```text
//! hold_new_ports ─> the engine starts the container ─> filter ─> release_new_ports
//! ```
//!
//! The executor starts no other task during a hold. See "Outbound filter" in `design/copies.md`.

use std::io;
use std::net::IpAddr;

use if_addrs::IfAddr;
use nix::net::if_::if_nameindex;
use overlay::{NodeNetworks, Senders};
use types::Subnet;

use crate::family::Family;
use crate::host::{DNS_PORT, is_own_interface};
use crate::namespace::{CommandError, Namespace, Tool, on_own_thread};
use crate::script::list;

/// The subnets that no untrusted code may reach: link-local and multicast addresses, and the
/// metadata services of Azure, Alibaba, Oracle, AWS and Google that are not link-local.
pub const CLOSED_SUBNETS: [&str; 9] = [
    "169.254.0.0/16",
    "224.0.0.0/3",
    "fe80::/10",
    "ff00::/8",
    "168.63.129.16/32",
    "100.100.100.200/32",
    "192.0.0.192/32",
    "fd00:ec2::254/128",
    "fd20:ce::254/128",
];

const TABLE: &str = "swarmd_copies";

/// An address of the machine.
struct OwnAddress {
    address: IpAddr,
    /// The subnet of its interface, if that leads to containers.
    containers: Option<Subnet>,
    broadcast: Option<IpAddr>,
}

/// The addresses that a copy must not reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedAddresses {
    subnets: Vec<Subnet>,
    /// A daemon that has just started does not know the other nodes yet.
    has_other_nodes: bool,
}

impl ClosedAddresses {
    /// Reads the addresses of this machine, and adds those of the nodes that it knows.
    ///
    /// # Errors
    /// If the kernel does not list the addresses.
    pub fn read(attached: Option<&NodeNetworks>) -> io::Result<Self> {
        let own = if_addrs::get_if_addrs()?.into_iter().map(|interface| {
            let (prefix_len, broadcast) = match &interface.addr {
                IfAddr::V4(own) => (own.prefixlen, own.broadcast.map(IpAddr::V4)),
                IfAddr::V6(own) => (own.prefixlen, None),
            };

            let address = interface.ip();
            let containers = if is_own_interface(&interface.name) {
                None
            } else {
                Subnet::of(address, prefix_len)
            };
            OwnAddress { address, containers, broadcast }
        });
        Ok(Self::of(own, attached))
    }

    fn of(own: impl Iterator<Item = OwnAddress>, attached: Option<&NodeNetworks>) -> Self {
        let directories = attached.into_iter().flat_map(|all| all.networks.values());
        let overlays: Vec<Subnet> = directories
            .filter_map(|directory| directory.network.subnet()?.subnet.parse().ok())
            .collect();

        let mut closed: Vec<Subnet> = CLOSED_SUBNETS.iter().flat_map(|text| text.parse()).collect();
        for OwnAddress { address, containers, broadcast } in own {
            closed.extend([address].into_iter().chain(broadcast).map(Subnet::single));

            // The copy's own services may have addresses that an unused bridge has too.
            let is_apart = |bridge: &Subnet| !overlays.iter().any(|own| own.overlaps(*bridge));
            closed.extend(containers.filter(is_apart));
        }

        let nodes = attached.into_iter().flat_map(|all| all.senders.node_addresses());
        closed.extend(nodes.copied().map(Subnet::single));

        // nftables refuses a subnet inside another one.
        let subnets = Senders::from_iter(closed).subnets().to_vec();
        Self { subnets, has_other_nodes: attached.is_some() }
    }

    /// Returns the rules that give the packets to these addresses a verdict. DNS is exempt, because
    /// a cloud's resolver is often link-local, and so is the search for a neighbor.
    fn rules(&self, verdict: &str) -> String {
        let mut rules = format!(
            "meta l4proto {{ tcp, udp }} th dport {DNS_PORT} accept; \
             icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept; "
        );
        for family in [Family::V4, Family::V6] {
            let subnets = self.subnets.iter().filter(|one| Family::of(one.base()) == family);
            let subnets = list(subnets.map(Subnet::to_string));
            rules += &format!("{} daddr {{ {subnets} }} {verdict}; ", family.nft());
        }
        rules
    }
}

fn removal(family: &str) -> String {
    format!("table {family} {TABLE}\ndelete table {family} {TABLE}\n")
}

/// Drops the packets to closed addresses from all containers that start from now on.
///
/// # Errors
/// If the kernel refuses.
pub async fn hold_new_ports(closed: &ClosedAddresses) -> Result<(), CommandError> {
    let rules = closed.rules("drop");
    on_own_thread(move || {
        let interfaces = if_nameindex().map_err(io::Error::from)?;
        let names = interfaces.iter().map(|interface| interface.name().to_string_lossy());
        let old_ports = names.filter(|name| name == "lo" || name.starts_with("veth"));
        let old_ports = list(old_ports.map(|name| format!("\"{name}\"")));

        // This priority precedes the address translation of `br_netfilter`.
        Tool::Nft.script(&format!(
            "{}table bridge {TABLE} {{ chain starting {{ \
             type filter hook prerouting priority -300; \
             iifname != \"veth*\" accept; iifname {{ {old_ports} }} accept; {rules}}}; }}\n",
            removal("bridge")
        ))
    })
    .await
}

/// Ends the hold, if there is one.
///
/// # Errors
/// If the kernel refuses, and still has the hold.
pub async fn release_new_ports() -> Result<(), CommandError> {
    on_own_thread(|| match Tool::Nft.script(&removal("bridge")) {
        // A kernel without rules for bridges refuses both.
        Err(error) if Tool::Nft.run(&["list", "table", "bridge", TABLE]).is_ok() => Err(error),
        _ => Ok(()),
    })
    .await
}

/// Gives the container of a process the filter. The addresses replace the earlier ones, or are
/// added to them if they lack the other nodes. A container on the node's own network gets no
/// filter.
///
/// # Errors
/// If the process still runs, and may lack the filter.
pub async fn filter(pid: i32, closed: &ClosedAddresses) -> Result<(), CommandError> {
    let removal = if closed.has_other_nodes { removal("inet") } else { String::new() };
    let script = format!(
        "{removal}table inet {TABLE} {{ chain leaving {{ type filter hook output priority 0; \
         oif lo accept; ct direction reply accept; {}}}; }}\n",
        closed.rules("reject")
    );
    Namespace::in_container(pid, move || Tool::Nft.script(&script)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;

    #[test]
    fn the_nodes_and_their_containers_are_closed_and_their_neighbors_are_not() {
        let own = |address: &str, containers: &str| OwnAddress {
            address: address.parse().unwrap(),
            containers: containers.parse().ok(),
            broadcast: None,
        };
        let own = [own("192.168.1.5", ""), own("2001:db8::5", ""), own("10.9.0.1", "10.9.0.0/16")];

        let mut attached = NodeNetworks::new(NodeId::MIN);
        attached.senders = Senders::default().with_node_addresses(["192.168.1.6".parse().unwrap()]);

        let closed = ClosedAddresses::of(own.into_iter(), Some(&attached));
        let is_closed =
            |text: &str| closed.subnets.iter().any(|subnet| subnet.contains(text.parse().unwrap()));
        for address in ["192.168.1.5", "192.168.1.6", "2001:db8::5", "10.9.3.3", "169.254.7.7"] {
            assert!(is_closed(address), "{address}");
        }
        for address in ["192.168.1.7", "2001:db8::6", "203.0.113.1", "10.0.1.2"] {
            assert!(!is_closed(address), "{address}");
        }
    }

    #[test]
    fn every_closed_subnet_is_valid() {
        assert!(CLOSED_SUBNETS.iter().all(|text| text.parse::<Subnet>().is_ok()));
    }
}
