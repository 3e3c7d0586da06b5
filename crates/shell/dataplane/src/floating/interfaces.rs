//! Lists the machine's addresses, and adds and removes floating ones.

use std::net::IpAddr;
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
        let mix = |hash: u32, byte: &u8| hash.wrapping_mul(31).wrapping_add(u32::from(*byte));
        Self(MARK | (dir.as_os_str().as_bytes().iter().fold(0, mix) & !MARK_MASK))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    ip: IpAddr,
    prefix_len: u32,
    metric: u32,
}

impl Address {
    fn is_floating(&self) -> bool {
        self.metric & MARK_MASK == MARK
    }

    /// Returns the bits of `other` that follow the prefix, with their mask, if it is in the subnet.
    fn host_part(&self, other: IpAddr) -> Option<(u128, u128)> {
        let (own, other, bits) = match (self.ip, other) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits().into(), b.to_bits().into(), 32_u32),
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits(), b.to_bits(), 128),
            _ => return None,
        };
        let mask = 1_u128.checked_shl(bits.checked_sub(self.prefix_len)?)? - 1;
        (mask != 0 && (own ^ other) & !mask == 0).then_some((other & mask, mask))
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
    fn read(link: &Value) -> Option<Self> {
        let number = |value: &Value| u32::try_from(value.as_u64()?).ok();
        let has = |flag: &str| link["flags"].as_array().is_some_and(|f| f.contains(&flag.into()));
        let address = |info: &Value| {
            Some(Address {
                ip: info["local"].as_str()?.parse().ok()?,
                prefix_len: number(&info["prefixlen"])?,
                metric: number(&info["metric"]).unwrap_or_default(),
            })
        };
        let mac = link["address"].as_str().and_then(Mac::parse);
        let addresses = link["addr_info"].as_array().into_iter().flatten();
        Some(Self {
            name: link["ifname"].as_str()?.to_owned(),
            index: number(&link["ifindex"])?,
            mac: mac.filter(|_| link["link_type"] == "ether" && !has("NOARP")),
            has_carrier: has("LOWER_UP"),
            addresses: addresses.filter_map(address).collect(),
        })
    }

    /// Whether a visitor's packet for `ip` can arrive here.
    fn can_carry(&self, ip: IpAddr) -> bool {
        // Operators name their own bridges `br-lan` and the like.
        let is_own_bridge = self.name.starts_with("br-") && self.name.len() < DOCKER_BRIDGE_CHARS;
        let is_usable = |address: &Address| {
            // The first and the last address of an IPv4 subnet do not belong to a host.
            let part = address.host_part(ip);
            part.is_some_and(|(host, mask)| host != 0 && (ip.is_ipv6() || host != mask))
        };
        (is_own_interface(&self.name) || is_own_bridge)
            && self.has_carrier
            && self.mac.is_some()
            && self.addresses.iter().any(is_usable)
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
        Ok(Self(links.iter().filter_map(Interface::read).collect()))
    }

    fn addresses(&self) -> impl Iterator<Item = (&Interface, &Address)> {
        let all = self.0.iter();
        all.flat_map(|link| link.addresses.iter().map(move |address| (link, address)))
    }

    /// Returns the floating addresses of all daemons on this machine.
    pub fn all_floating(&self) -> Vec<IpAddr> {
        let floating = self.addresses().filter(|(_, a)| a.is_floating());
        floating.map(|(_, address)| address.ip).collect()
    }

    /// Returns the addresses with a mark.
    pub fn marked(&self, mark: Mark) -> Vec<IpAddr> {
        let marked = self.addresses().filter(|(_, a)| a.metric == mark.0);
        marked.map(|(_, address)| address.ip).collect()
    }

    /// Returns whether a MAC address is that of one of these interfaces.
    pub(super) fn has_mac(&self, mac: Mac) -> bool {
        self.0.iter().any(|link| link.mac == Some(mac))
    }

    /// Describes the place of a floating address on this machine.
    pub fn site(&self, ip: IpAddr, mark: Mark) -> Site<'_> {
        let with_ip = || self.addresses().filter(|(_, address)| address.ip == ip);
        let added = with_ip().find(|(_, address)| address.metric == mark.0);
        let added = added.map(|(link, _)| link);
        // Of several interfaces in the subnet, the one that has the address keeps it.
        let link = added.into_iter().chain(&self.0).find(|l| l.can_carry(ip));
        Site {
            is_own: with_ip().any(|(_, address)| address.metric != mark.0),
            link,
            location: added.map(|added| match added.name.as_str() {
                LOOPBACK => Location::Loopback,
                _ if link == Some(added) => Location::Link,
                _ => Location::Elsewhere,
            }),
        }
    }

    /// Adds an address to a link, or else to the loopback interface. The kernel never chooses it
    /// as the source of a new connection.
    ///
    /// # Errors
    /// If the kernel refuses the address.
    pub fn add(ip: IpAddr, link: Option<&Interface>, mark: Mark) -> Result<(), CommandError> {
        let (cidr, metric) = (host_prefix(ip), mark.0.to_string());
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
        let all = self.addresses();
        let mut marked = all.filter(|(_, address)| address.ip == ip && address.metric == mark.0);
        marked.try_for_each(|(link, _)| {
            let args = ["addr", "del", &host_prefix(ip), "dev", &link.name];
            Tool::Ip.run(&args).map(drop)
        })
    }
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
