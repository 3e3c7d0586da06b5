//! Generates the `ip`, `bridge` and `nft` scripts for a network, without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr};

use overlay::{Directory, Underlay};
use types::NodeId;
use types::dual_stack::DualStack;

use crate::family::Family;

/// The bridge of a network, in the network's own namespace.
pub(crate) const BRIDGE: &str = "br0";

/// The prefix of MAC addresses on overlay networks.
pub const MAC_PREFIX: &str = "02:0a:";

/// The forwarding entries and virtual IPs of a network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Forwarding {
    /// Tasks on other nodes, and where packets to them are sent.
    pub(crate) peers: BTreeMap<Ipv4Addr, IpAddr>,
    /// The virtual IPs. They are assigned to the bridge, so that it answers ARP for them.
    pub(crate) virtual_ips: BTreeSet<Ipv4Addr>,
    /// The mapping to IPv6, on a dual-stack network.
    pub(crate) dual_stack: Option<DualStack>,
}

/// The backends of each virtual IP.
pub(crate) type Services = BTreeMap<IpAddr, Vec<IpAddr>>;

/// A pair of batch scripts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// For `bridge`.
    pub(crate) bridge: String,
    /// For `ip`.
    pub(crate) ip: String,
}

/// Derives the MAC address from an IP address, so that it needs no lookup.
pub(crate) fn mac(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("{MAC_PREFIX}{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// Reverses [`mac`].
fn address_of(mac: &str) -> Option<Ipv4Addr> {
    let bytes: Vec<u8> = mac
        .strip_prefix(MAC_PREFIX)?
        .split(':')
        .map(|byte| u8::from_str_radix(byte, 16).ok())
        .collect::<Option<_>>()?;
    Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?))
}

impl Forwarding {
    /// Returns the desired state for a node.
    pub(crate) fn wanted(directory: &Directory, node: NodeId, underlay: &Underlay) -> Self {
        let peers = directory
            .entries()
            .iter()
            .filter(|(_, entry)| entry.node != node)
            .filter_map(|(address, entry)| {
                Some((*address, underlay.destination(entry.node, entry.host)?))
            })
            .collect();

        Self {
            peers,
            virtual_ips: directory.virtual_ips().into_keys().collect(),
            dual_stack: directory.network.dual_stack(),
        }
    }

    fn ipv6_of(&self, address: Ipv4Addr) -> Option<IpAddr> {
        self.dual_stack?.ipv6_of(address).map(IpAddr::V6)
    }

    /// The services of the network in a family, without the tasks that packets cannot reach.
    pub(crate) fn services(&self, directory: &Directory, node: NodeId, family: Family) -> Services {
        let in_family = |address: Ipv4Addr| match family {
            Family::V4 => Some(address.into()),
            Family::V6 => self.ipv6_of(address),
        };
        let is_reachable = |task: &Ipv4Addr| {
            self.peers.contains_key(task)
                || directory.entries().get(task).is_some_and(|entry| entry.node == node)
        };

        directory
            .virtual_ips()
            .into_iter()
            .filter_map(|(virtual_ip, tasks)| {
                let tasks = tasks.into_iter().filter(is_reachable).filter_map(in_family);
                Some((in_family(virtual_ip)?, tasks.collect()))
            })
            .collect()
    }

    /// Parses the output of `bridge fdb show` and `ip -o addr show`.
    pub(crate) fn read(forwarding: &str, addresses: &str) -> Self {
        let parse_peer = |line: &str| {
            let words: Vec<_> = line.split_whitespace().collect();
            let destination = words.iter().position(|word| *word == "dst")? + 1;
            Some((address_of(words.first()?)?, words.get(destination)?.parse().ok()?))
        };
        let parse_virtual_ip = |word: &str| word.strip_suffix("/32")?.parse().ok();

        Self {
            peers: forwarding.lines().filter_map(parse_peer).collect(),
            virtual_ips: addresses.split_whitespace().filter_map(parse_virtual_ip).collect(),
            dual_stack: None,
        }
    }

    /// Returns the script that detaches the local ports whose addresses have moved to other nodes.
    /// `forwarding` is the output of `bridge fdb show`.
    pub(crate) fn fence(&self, forwarding: &str) -> String {
        let detach = |line: &str| {
            let words: Vec<_> = line.split_whitespace().collect();
            let [mac, "dev", port, .., "static"] = words[..] else {
                return None;
            };
            let has_moved = self.peers.contains_key(&address_of(mac)?);
            has_moved.then(|| format!("link set {port} nomaster\n"))
        };
        forwarding.lines().filter_map(detach).collect()
    }

    /// Returns the scripts that remove obsolete entries. Their lines may fail.
    pub(crate) fn removals(&self, wanted: &Self, device: &str) -> Changes {
        let mut changes = Changes::default();
        let Changes { bridge, ip } = &mut changes;

        for address in self.peers.keys().filter(|address| !wanted.peers.contains_key(address)) {
            let mac = mac(*address);
            line(bridge, format_args!("fdb del {mac} dev {device}"));
            line(ip, format_args!("neigh del {address} dev {device}"));
            if let Some(ipv6) = wanted.ipv6_of(*address) {
                line(ip, format_args!("neigh del {ipv6} dev {device}"));
            }
        }

        for gone in self.virtual_ips.difference(&wanted.virtual_ips) {
            if let Some(ipv6) = wanted.ipv6_of(*gone) {
                line(ip, format_args!("addr del {ipv6}/128 dev {BRIDGE}"));
            }
            line(ip, format_args!("addr del {gone}/32 dev {BRIDGE}"));
        }

        changes
    }

    /// Returns the scripts that add missing entries. `device` is the VXLAN device.
    pub(crate) fn additions(&self, wanted: &Self, device: &str) -> Changes {
        let mut changes = Changes::default();
        let Changes { bridge, ip } = &mut changes;

        for (address, host) in &wanted.peers {
            if self.peers.get(address) == Some(host) {
                continue;
            }

            let mac = mac(*address);
            for address in [(*address).into()].into_iter().chain(wanted.ipv6_of(*address)) {
                let neighbour = format_args!("{address} lladdr {mac} dev {device} nud permanent");
                line(ip, format_args!("neigh replace {neighbour}"));
            }
            line(bridge, format_args!("fdb replace {mac} dev {device} dst {host}"));
        }

        for new in wanted.virtual_ips.difference(&self.virtual_ips) {
            // Add the IPv6 address first. Only the IPv4 address is read back from the kernel, so
            // its presence must imply that both were added.
            if let Some(ipv6) = wanted.ipv6_of(*new) {
                line(ip, format_args!("addr replace {ipv6}/128 dev {BRIDGE} nodad"));
            }
            line(ip, format_args!("addr add {new}/32 dev {BRIDGE}"));
        }

        changes
    }
}

/// Adds a line.
pub(crate) fn line(script: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _written = writeln!(script, "{text}");
}

/// Returns the script that atomically replaces the load balancing rules of virtual IPs.
///
/// A connection from a task to itself is masqueraded, because its replies would bypass NAT.
pub(crate) fn rules(services: &Services, family: Family) -> String {
    let ip = family.nft();
    let serving: Vec<_> = services.iter().filter(|(_, tasks)| !tasks.is_empty()).collect();
    let mut text = format!("table {ip} swarmd\ndelete table {ip} swarmd\n");
    if serving.is_empty() {
        return text;
    }
    line(&mut text, format_args!("table {ip} swarmd {{"));

    // Each virtual IP has a chain that picks one of its tasks.
    for (virtual_ip, tasks) in &serving {
        let count = tasks.len();
        let tasks = list(tasks.iter().enumerate().map(|(index, task)| format!("{index} : {task}")));
        let choice = format_args!("numgen random mod {count} map {{ {tasks} }}");
        line(&mut text, format_args!("chain {} {{ dnat to {choice}; }}", chain_name(virtual_ip)));
    }

    let services = list(
        serving
            .iter()
            .map(|(virtual_ip, _)| format!("{virtual_ip} : goto {}", chain_name(virtual_ip))),
    );
    line(
        &mut text,
        format_args!(
            "chain to_services {{ type nat hook prerouting priority dstnat; \
             meta l4proto {{ tcp, udp, sctp }} {ip} daddr vmap {{ {services} }}; }}"
        ),
    );

    let tasks: BTreeSet<_> = serving.iter().flat_map(|(_, tasks)| tasks.iter()).collect();
    let selves = list(tasks.iter().map(|task| format!("{task} . {task}")));
    line(
        &mut text,
        format_args!(
            "chain to_self {{ type nat hook postrouting priority srcnat; \
             {ip} saddr . {ip} daddr {{ {selves} }} masquerade; }}"
        ),
    );

    // A packet may miss both versions during a replacement. Drop it, so that it is retransmitted.
    let ips = list(serving.iter().map(|(virtual_ip, _)| virtual_ip.to_string()));
    line(
        &mut text,
        format_args!(
            "chain missed {{ type filter hook input priority 0; \
             meta l4proto {{ tcp, udp, sctp }} {ip} daddr {{ {ips} }} drop; }}"
        ),
    );

    line(&mut text, format_args!("}}"));
    text
}

fn chain_name(virtual_ip: &IpAddr) -> String {
    format!("service_{}", virtual_ip.to_string().replace(['.', ':'], "_"))
}

/// Joins items with commas.
pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 1, n)
    }

    fn host(n: u8) -> IpAddr {
        [192, 0, 2, n].into()
    }

    #[test]
    fn scripts_contain_only_differences() {
        let had = Forwarding {
            peers: [(ip(5), host(1)), (ip(6), host(1)), (ip(7), host(1))].into(),
            virtual_ips: [ip(2), ip(3)].into(),
            dual_stack: None,
        };
        let wanted = Forwarding {
            peers: [(ip(5), host(1)), (ip(6), host(2)), (ip(8), host(2))].into(),
            virtual_ips: [ip(3), ip(4)].into(),
            dual_stack: None,
        };
        let (gone, new) = (had.removals(&wanted, "vx7"), had.additions(&wanted, "vx7"));
        assert_eq!(gone.bridge, "fdb del 02:0a:0a:00:01:07 dev vx7\n");
        assert_eq!(gone.ip, "neigh del 10.0.1.7 dev vx7\naddr del 10.0.1.2/32 dev br0\n");
        assert_eq!(
            new.bridge,
            "fdb replace 02:0a:0a:00:01:06 dev vx7 dst 192.0.2.2\n\
             fdb replace 02:0a:0a:00:01:08 dev vx7 dst 192.0.2.2\n"
        );
        assert_eq!(
            new.ip,
            "neigh replace 10.0.1.6 lladdr 02:0a:0a:00:01:06 dev vx7 nud permanent\n\
             neigh replace 10.0.1.8 lladdr 02:0a:0a:00:01:08 dev vx7 nud permanent\n\
             addr add 10.0.1.4/32 dev br0\n"
        );
        assert_eq!(wanted.additions(&wanted, "vx7"), Changes::default());
        assert_eq!(wanted.removals(&wanted, "vx7"), Changes::default());
    }

    #[test]
    fn parses_kernel_state() {
        let forwarding = "02:0a:0a:00:01:05 dst 192.0.2.1 self permanent\n\
                          33:33:00:00:00:01 dev vx7 self permanent\n\
                          6e:aa:00:01:02:03 vlan 1 master br0 permanent\n";
        let addresses = "4: br0    inet 10.0.1.1/24 scope global br0\n\
                         4: br0    inet 10.0.1.2/32 scope global br0\n";
        let held = Forwarding::read(forwarding, addresses);
        assert_eq!(held.peers, [(ip(5), host(1))].into());
        assert_eq!(held.virtual_ips, [ip(2)].into());
    }

    #[test]
    fn omits_rules_for_services_without_serving_tasks() {
        let ip = |n| IpAddr::V4(ip(n));
        let empty = rules(&[(ip(2), Vec::new())].into(), Family::V4);
        assert_eq!(empty, "table ip swarmd\ndelete table ip swarmd\n");
        let text = rules(&[(ip(2), vec![ip(5), ip(6)]), (ip(3), Vec::new())].into(), Family::V4);
        let choice = "dnat to numgen random mod 2 map { 0 : 10.0.1.5, 1 : 10.0.1.6 };";
        assert!(text.contains(&format!("chain service_10_0_1_2 {{ {choice} }}")));
        assert!(text.contains("ip daddr vmap { 10.0.1.2 : goto service_10_0_1_2 }"));
        assert!(text.contains("{ 10.0.1.5 . 10.0.1.5, 10.0.1.6 . 10.0.1.6 } masquerade"));
        assert!(!text.contains("10.0.1.3"));
    }

    #[test]
    fn only_ports_whose_address_has_moved_are_fenced() {
        let wanted = Forwarding { peers: [(ip(5), host(1))].into(), ..Forwarding::default() };
        let forwarding = "02:0a:0a:00:01:05 dev vx7 dst 192.0.2.1 self permanent\n\
                          02:0a:0a:00:01:05 dev so1 master br0 static\n\
                          02:0a:0a:00:01:06 dev so2 master br0 static\n";
        assert_eq!(wanted.fence(forwarding), "link set so1 nomaster\n");
    }
}
