//! Reads the host's addresses, routes and listening ports, and sets its sysctls.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr};

use types::Subnet;
use types::conditions::GatewayBridge;
use types::service::Protocol;

use crate::namespace::{CommandError, Namespace, Tool};
use crate::reserved::{REPLICATION_LINK, TUNNEL, UPLINK_PREFIX};

/// The DNS port.
pub(crate) const DNS_PORT: u16 = 53;

/// A documentation address (RFC 5737). The route to it reveals a container's outbound address.
const EXTERNAL_ADDRESS: &str = "192.0.2.1";

/// State of a listening socket in `/proc/net/tcp`.
pub(crate) const LISTEN: &str = "0A";

/// State of a socket in `/proc/net/udp` that takes datagrams from anywhere.
pub(crate) const UNCONNECTED: &str = "07";

/// The columns of `/proc/net/route`.
const ROUTE_DESTINATION: usize = 1;
const ROUTE_MASK: usize = 7;

/// Returns the word after `key` in the output of `ip`.
pub(crate) fn word_after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.split_whitespace().skip_while(|word| *word != key).nth(1)
}

/// Returns the host's addresses.
pub(crate) fn addresses() -> Result<Vec<IpAddr>, CommandError> {
    let shown = Tool::Ip.run(&["-o", "addr", "show"])?;
    let address = |line: &str| line.split_whitespace().nth(3)?.split('/').next()?.parse().ok();
    Ok(shown.lines().filter_map(address).collect())
}

/// Whether an interface belongs to the host rather than to container networking.
pub fn is_own_interface(name: &str) -> bool {
    let others = ["docker", "br-", "veth", TUNNEL, REPLICATION_LINK, UPLINK_PREFIX];
    !others.iter().any(|prefix| name.starts_with(prefix))
}

/// The MTU of the link that has an address.
pub(crate) fn mtu_at(address: IpAddr) -> Option<u16> {
    let address = address.to_string();
    let shown = Tool::Ip.run(&["-o", "addr", "show", "to", &address]).ok()?;
    mtu_of(shown.split_whitespace().nth(1)?)
}

/// The MTU of the link that leads to an address.
pub(crate) fn mtu_towards(peer: IpAddr) -> Option<u16> {
    let route = Tool::Ip.run(&["route", "get", &peer.to_string()]).ok()?;
    mtu_of(word_after(&route, "dev")?)
}

/// The MTU of a link.
pub(crate) fn mtu_of(device: &str) -> Option<u16> {
    let link = Tool::Ip.run(&["-o", "link", "show", "dev", device]).ok()?;
    word_after(&link, "mtu")?.parse().ok()
}

/// The MTU of an interface of the host. It runs no program, so it does not block.
pub fn interface_mtu(name: &str) -> Option<u16> {
    let text = fs::read_to_string(format!("/sys/class/net/{name}/mtu")).ok()?;
    text.trim().parse().ok()
}

/// The MTU of the interface of the default IPv4 route.
pub fn outbound_mtu() -> Option<u16> {
    interface_mtu(&outbound_interface()?)
}

/// The interface of the default IPv4 route.
pub(crate) fn outbound_interface() -> Option<String> {
    let table = fs::read_to_string("/proc/net/route").ok()?;
    default_interface(&table).map(str::to_owned)
}

/// Returns the interface of the first default route, which is the one with the lowest metric.
fn default_interface(table: &str) -> Option<&str> {
    let is_default = |line: &&str| line.split_whitespace().nth(ROUTE_MASK) == Some("00000000");
    table.lines().find(is_default)?.split_whitespace().next()
}

/// The other end of a container's veth device, given what `ip link show` prints of the device and
/// what `bridge link show` prints on the machine.
pub(crate) fn bridge_port_of<'a>(link: &str, ports: &'a str) -> Option<&'a str> {
    // The device appears as `eth0@ifINDEX:`, and its other end as `INDEX: NAME@…`.
    let (_, after_name) = link.split_once("@if")?;
    let (index, _) = after_name.split_once(':')?;

    let (_, rest) = ports
        .lines()
        .filter_map(|line| line.split_once(": "))
        .find(|(number, _)| *number == index)?;
    rest.split(['@', ':', ' ']).next()
}

/// Returns the subnets that this machine has routes to, largest first. Omits link-local routes and
/// prefixes shorter than /8, such as the default route and the two /1 routes of a VPN.
pub fn routes() -> Vec<Subnet> {
    routes_in(&fs::read_to_string("/proc/net/route").unwrap_or_default())
}

/// Returns the subnet of a gateway bridge, if the machine has it yet.
pub(crate) fn gateway_subnet(bridge: GatewayBridge) -> Option<Subnet> {
    gateway_subnet_in(&fs::read_to_string("/proc/net/route").ok()?, bridge)
}

fn gateway_subnet_in(table: &str, bridge: GatewayBridge) -> Option<Subnet> {
    let is_gateway = |line: &&str| line.split_whitespace().next() == Some(bridge.name);
    table.lines().filter(is_gateway).flat_map(routes_in).next()
}

fn routes_in(table: &str) -> Vec<Subnet> {
    let sorted: BTreeSet<_> = table
        .lines()
        .filter_map(parse_route)
        .filter(|(prefix_len, base)| *prefix_len >= 8 && !base.is_link_local())
        .collect();
    sorted
        .into_iter()
        .filter_map(|(prefix_len, base)| Subnet::of(base.into(), prefix_len))
        .collect()
}

/// Returns the prefix length and the destination in a line of `/proc/net/route`.
fn parse_route(line: &str) -> Option<(u8, Ipv4Addr)> {
    let column = |index| u32::from_str_radix(line.split_whitespace().nth(index)?, 16).ok();
    let base = Ipv4Addr::from(column(ROUTE_DESTINATION)?.to_ne_bytes());
    let prefix_len = u8::try_from(column(ROUTE_MASK)?.count_ones()).ok()?;
    Some((prefix_len, base))
}

/// The addresses and ports at which programs listen. An IPv6 address counts as any address.
pub(crate) fn listening(protocol: Protocol) -> BTreeSet<(Ipv4Addr, u32)> {
    let name = protocol.name();
    let mut listeners = BTreeSet::new();
    for path in [format!("/proc/net/{name}"), format!("/proc/net/{name}6")] {
        let Ok(file) = fs::File::open(path) else { continue };

        for line in BufReader::new(file).lines().skip(1).map_while(Result::ok) {
            if let Some(listener) = parse_listener(&line, protocol) {
                listeners.insert(listener);
            } else if protocol == Protocol::Tcp {
                // TCP listeners are listed first, so skip the many connections after them.
                break;
            }
        }
    }
    listeners
}

fn parse_listener(line: &str, protocol: Protocol) -> Option<(Ipv4Addr, u32)> {
    let words: Vec<_> = line.split_whitespace().collect();
    let [_, local, _, state, ..] = words[..] else {
        return None;
    };

    let (hex_address, port) = local.split_once(':')?;
    let is_ipv4 = hex_address.len() == 8;
    let address = match u32::from_str_radix(hex_address, 16) {
        Ok(bits) if is_ipv4 => Ipv4Addr::from(bits.to_ne_bytes()),
        _ => Ipv4Addr::UNSPECIFIED,
    };

    let listens = match protocol {
        Protocol::Tcp => state == LISTEN,
        _ => state == UNCONNECTED,
    };
    listens.then_some((address, u32::from_str_radix(port, 16).ok()?))
}

/// Whether an address and port belong to the machine's own resolver, such as systemd's at
/// 127.0.0.53. A service that publishes port 53 must not intercept queries to that resolver.
pub(crate) fn is_local_resolver(address: Ipv4Addr, port: u32) -> bool {
    port == u32::from(DNS_PORT) && address.is_loopback() && address != Ipv4Addr::LOCALHOST
}

/// Returns the address at which the host reaches a container, or `None` if the container has exited
/// or has neither a default route nor a port on the [sealed bridge](crate::sealed).
pub async fn address_of(pid: i32) -> Option<Ipv4Addr> {
    let ask = || Tool::Ip.run(&["-4", "route", "get", EXTERNAL_ADDRESS]);
    match Namespace::of_process(pid).within(ask).await {
        Ok(route) => word_after(&route, "src")?.parse().ok(),
        Err(_) => crate::sealed::address_of(pid).await,
    }
}

/// Sets a sysctl below `net` in the current namespace.
pub(crate) fn set_sysctl(setting: &str, value: &str) -> Result<(), CommandError> {
    fs::write(format!("/proc/sys/net/{setting}"), value)
        .map_err(|error| io::Error::other(format!("cannot set net/{setting}: {error}")).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn skips_default_and_link_local_routes() {
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU\n\
                     eth0 00000000 0100000A 0003 0 0 0 00000000 0\n\
                     tun0 00000080 0100000A 0003 0 0 0 00000080 0\n\
                     eth0 0001000A 00000000 0001 0 0 0 00FFFFFF 0\n\
                     vxmesh 0240FEA9 00000000 0005 0 0 0 FFFFFFFF 0\n\
                     docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0\n";
        let found: Vec<_> = routes_in(table).iter().map(Subnet::to_string).collect();
        assert_eq!(found, ["172.17.0.0/16", "10.0.1.0/24"]);
        assert_eq!(default_interface(table), Some("eth0"));

        let table = table.replace("docker0", "docker_gwbridge");
        assert_eq!(gateway_subnet_in(&table, GatewayBridge::OPEN), "172.17.0.0/16".parse().ok());
        assert_eq!(gateway_subnet_in(&table, GatewayBridge::SEALED), None);
    }

    #[test]
    fn the_bridge_port_of_a_container_is_found_by_its_index() {
        let ports = "19: vetha@if2: <UP> master docker0\n9: vethb@if8: <UP> master docker0\n";
        assert_eq!(bridge_port_of("8: eth1@if9: <UP>", ports), Some("vethb"));
        assert_eq!(bridge_port_of("2: eth0: <UP>", ports), None);
    }

    #[test]
    fn detects_a_listening_socket() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port().into();
        assert!(listening(Protocol::Tcp).contains(&(Ipv4Addr::LOCALHOST, port)));
        let socket = std::net::UdpSocket::bind("127.0.0.53:0").unwrap();
        let bound = ([127, 0, 0, 53].into(), socket.local_addr().unwrap().port().into());
        assert!(listening(Protocol::Udp).contains(&bound));
        socket.connect("127.0.0.1:9").unwrap();
        assert!(!listening(Protocol::Udp).contains(&bound));
    }
}
