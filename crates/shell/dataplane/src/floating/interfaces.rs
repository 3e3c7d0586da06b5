//! Lists the machine's addresses, and adds and removes floating ones.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use serde_json::Value;

use super::packet::Mac;
use crate::host::is_own_interface;
use crate::namespace::{CommandError, Tool};
use crate::reserved::{MARK, MARK_MASK};

const LOOPBACK: &str = "lo";

/// The length of the name of a bridge that Docker creates: `br-` and twelve digits.
const DOCKER_BRIDGE_CHARS: usize = 15;

/// Marks the addresses that one daemon has added, so that it finds them after any restart.
///
/// It is stored as the address's metric, which both families have. Labels exist only for IPv4.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark(u32);

impl Mark {
    /// Derives the mark from the daemon's directory, because a machine may run several daemons.
    pub fn of(dir: &Path) -> Self {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let hash = dir
            .as_os_str()
            .as_bytes()
            .iter()
            .fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(u32::from(*byte)));
        Self(MARK | (hash & !MARK_MASK))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    ip: IpAddr,
    prefix_len: u32,
    metric: u32,
}

impl Address {
    fn from_json(info: &Value) -> Option<Self> {
        Some(Self {
            ip: info["local"].as_str()?.parse().ok()?,
            prefix_len: as_u32(&info["prefixlen"])?,
            metric: as_u32(&info["metric"]).unwrap_or_default(),
        })
    }

    fn is_floating(&self) -> bool {
        self.metric & MARK_MASK == MARK
    }

    /// Whether a host in the subnet of this address can have the address `ip`.
    fn subnet_admits(&self, ip: IpAddr) -> bool {
        let (local_bits, bits, width) = match (self.ip, ip) {
            (IpAddr::V4(local), IpAddr::V4(ip)) => {
                (local.to_bits().into(), ip.to_bits().into(), Ipv4Addr::BITS)
            }
            (IpAddr::V6(local), IpAddr::V6(ip)) => (local.to_bits(), ip.to_bits(), Ipv6Addr::BITS),
            _ => return false,
        };
        let host_width = width.checked_sub(self.prefix_len);
        let Some(subnet_size) = host_width.and_then(|width| 1_u128.checked_shl(width)) else {
            return false;
        };

        let host_mask = subnet_size - 1;
        let is_in_subnet = (local_bits ^ bits) & !host_mask == 0;

        // No host has the first address of a subnet, or the last one of an IPv4 subnet.
        let host = bits & host_mask;
        is_in_subnet && host != 0 && (ip.is_ipv6() || host != host_mask)
    }
}

/// A network interface of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub(super) name: String,
    pub(super) index: u32,
    /// `None` unless neighbors find the interface by ARP or neighbor discovery.
    pub(super) mac: Option<Mac>,
    has_carrier: bool,
    addresses: Vec<Address>,
}

impl Interface {
    fn from_json(link: &Value) -> Option<Self> {
        let has_flag =
            |flag: &str| link["flags"].as_array().is_some_and(|flags| flags.contains(&flag.into()));
        let is_discoverable = link["link_type"] == "ether" && !has_flag("NOARP");
        let mac =
            if is_discoverable { link["address"].as_str().and_then(Mac::parse) } else { None };
        let addresses = link["addr_info"].as_array().into_iter().flatten();

        Some(Self {
            name: link["ifname"].as_str()?.to_owned(),
            index: as_u32(&link["ifindex"])?,
            mac,
            has_carrier: has_flag("LOWER_UP"),
            addresses: addresses.filter_map(Address::from_json).collect(),
        })
    }

    /// Whether a visitor's packet for `ip` can arrive here.
    fn can_carry(&self, ip: IpAddr) -> bool {
        // Operators name their own bridges `br-lan` and the like.
        let is_own_bridge = self.name.starts_with("br-") && self.name.len() < DOCKER_BRIDGE_CHARS;

        (is_own_interface(&self.name) || is_own_bridge)
            && self.has_carrier
            && self.mac.is_some()
            && self.addresses.iter().any(|address| address.subnet_admits(ip))
    }
}

/// Where a daemon has added a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// On [`Site::link`].
    Link,
    /// On the loopback interface.
    Loopback,
    /// On an interface that can no longer carry it.
    Elsewhere,
}

/// What the machine's interfaces say about one floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site<'a> {
    /// Whether the machine has the address without this daemon's mark.
    pub is_own: bool,
    /// The connected interface whose subnet contains the address.
    pub link: Option<&'a Interface>,
    /// Where this daemon has added it.
    pub location: Option<Location>,
}

/// A snapshot of the machine's interfaces. All methods that touch the kernel block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interfaces(Vec<Interface>);

impl Interfaces {
    /// Lists the interfaces.
    ///
    /// # Errors
    /// If `ip` cannot be run, or is too old to print JSON.
    pub fn read() -> Result<Self, CommandError> {
        Self::parse(&Tool::Ip.run(&["-json", "addr", "show"])?)
    }

    fn parse(json: &str) -> Result<Self, CommandError> {
        let links: Vec<Value> = serde_json::from_str(json).map_err(std::io::Error::other)?;
        Ok(Self(links.iter().filter_map(Interface::from_json).collect()))
    }

    fn addresses(&self) -> impl Iterator<Item = (&Interface, &Address)> {
        self.0.iter().flat_map(|link| link.addresses.iter().map(move |address| (link, address)))
    }

    /// Returns the floating addresses of all daemons on this machine.
    pub fn all_floating(&self) -> Vec<IpAddr> {
        let floating = self.addresses().filter(|(_, address)| address.is_floating());
        floating.map(|(_, address)| address.ip).collect()
    }

    /// Returns the addresses with a mark.
    pub fn marked(&self, mark: Mark) -> Vec<IpAddr> {
        let marked = self.addresses().filter(|(_, address)| address.metric == mark.0);
        marked.map(|(_, address)| address.ip).collect()
    }

    /// Returns whether a MAC address is that of one of these interfaces.
    pub(super) fn has_mac(&self, mac: Mac) -> bool {
        self.0.iter().any(|link| link.mac == Some(mac))
    }

    /// Describes the place of a floating address on this machine.
    pub fn site(&self, ip: IpAddr, mark: Mark) -> Site<'_> {
        let with_ip = || self.addresses().filter(|(_, address)| address.ip == ip);
        let is_own = with_ip().any(|(_, address)| address.metric != mark.0);
        let added_to =
            with_ip().find(|(_, address)| address.metric == mark.0).map(|(link, _)| link);

        // Of several interfaces in the subnet, the one that has the address keeps it.
        let link = added_to.into_iter().chain(&self.0).find(|link| link.can_carry(ip));
        let location = added_to.map(|interface| {
            if interface.name == LOOPBACK {
                Location::Loopback
            } else if link == Some(interface) {
                Location::Link
            } else {
                Location::Elsewhere
            }
        });

        Site { is_own, link, location }
    }

    /// Adds an address to a link, or else to the loopback interface. The kernel never chooses it
    /// as the source of a new connection.
    ///
    /// # Errors
    /// If the kernel refuses the address.
    pub fn add(ip: IpAddr, link: Option<&Interface>, mark: Mark) -> Result<(), CommandError> {
        let cidr = host_prefix(ip);
        let metric = mark.0.to_string();
        let device = link.map_or(LOOPBACK, |link| &link.name);

        let mut args = vec!["addr", "add", &cidr, "dev", device, "metric", &metric];
        if ip.is_ipv6() {
            // Duplicate address detection would find the former holder, and disable the address.
            args.extend(["nodad", "noprefixroute", "preferred_lft", "0"]);
        }
        Tool::Ip.run(&args).map(drop)
    }

    /// Removes an address if it has the mark.
    ///
    /// # Errors
    /// If the kernel refuses that.
    pub fn remove(&self, ip: IpAddr, mark: Mark) -> Result<(), CommandError> {
        for (link, address) in self.addresses() {
            if address.ip == ip && address.metric == mark.0 {
                Tool::Ip.run(&["addr", "del", &host_prefix(ip), "dev", &link.name])?;
            }
        }
        Ok(())
    }
}

fn as_u32(value: &Value) -> Option<u32> {
    u32::try_from(value.as_u64()?).ok()
}

fn host_prefix(ip: IpAddr) -> String {
    format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OWN: Mark = Mark(MARK | 1);

    fn machine() -> Interfaces {
        let link = |name: &str, flag: &str, addresses: &[(&str, u32, u32)]| {
            let info = addresses.iter().map(|(local, length, metric)| {
                json!({"local": local, "prefixlen": length, "metric": metric})
            });
            json!({
                "ifindex": 2, "ifname": name, "flags": [flag], "address": "02:00:00:00:00:01",
                "link_type": if name == "wg0" { "none" } else { "ether" },
                "addr_info": info.collect::<Value>(),
            })
        };
        let eth0 = [
            ("192.0.2.1", 24, 100),
            ("192.0.2.50", 32, OWN.0),
            ("192.0.2.51", 32, OWN.0 + 1),
            ("2001:db8::1", 64, 0),
        ];
        let unplugged = [("10.1.0.1", 16, 0), ("10.1.0.50", 32, OWN.0)];
        let all = json!([
            link("lo", "LOWER_UP", &[("203.0.113.7", 32, OWN.0)]),
            link("eth0", "LOWER_UP", &eth0),
            link("eth1", "NO-CARRIER", &unplugged),
            link("wg0", "LOWER_UP", &[("10.2.0.1", 16, 0)]),
            link("br-lan", "LOWER_UP", &[("10.3.0.1", 16, 0)]),
            link("br-0123456789ab", "LOWER_UP", &[("10.4.0.1", 16, 0)]),
            {},
        ]);
        Interfaces::parse(&all.to_string()).unwrap()
    }

    #[test]
    fn an_address_is_on_a_link_only_where_visitors_can_arrive() {
        let machine = machine();
        for (ip, expected) in [
            ("192.0.2.60", Some("eth0")),
            ("2001:db8::50", Some("eth0")),
            ("10.3.0.50", Some("br-lan")),
            ("192.0.2.0", None),
            ("192.0.2.255", None),
            ("192.0.3.1", None),
            ("2001:db8:1::50", None),
            ("10.1.0.60", None),
            ("10.2.0.50", None),
            ("10.4.0.50", None),
        ] {
            let link = machine.site(ip.parse().unwrap(), OWN).link;
            assert_eq!(link.map(|link| link.name.as_str()), expected, "{ip}");
        }
    }

    #[test]
    fn only_addresses_with_the_own_mark_belong_to_this_daemon() {
        let machine = machine();
        for (ip, is_own, location) in [
            ("192.0.2.1", true, None),
            ("192.0.2.50", false, Some(Location::Link)),
            ("192.0.2.51", true, None),
            ("203.0.113.7", false, Some(Location::Loopback)),
            ("10.1.0.50", false, Some(Location::Elsewhere)),
        ] {
            let site = machine.site(ip.parse().unwrap(), OWN);
            assert_eq!((site.is_own, site.location), (is_own, location), "{ip}");
        }
        assert_eq!(machine.marked(OWN).len(), 3);
        assert_eq!(machine.all_floating().len(), 4);
    }
}
