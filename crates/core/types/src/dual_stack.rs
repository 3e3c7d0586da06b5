//! The IPv6 addresses of a dual-stack network.
//!
//! They are not allocated. Each one has the same offset in the IPv6 subnet as its IPv4 address has
//! in the IPv4 subnet, so it moves with that address and needs no record.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::subnet::number;
use crate::{Network, Subnet, Task};

/// The first address of the /96 in which nodes map the IPv4 addresses of the routing mesh.
pub const MESH_PREFIX: Ipv6Addr = Ipv6Addr::new(0xfd53, 0x7700, 0x6d65, 0x7368, 0, 0, 0, 0);

/// The smallest MTU of a link that carries IPv6 (RFC 8200).
pub const MTU_MIN: u16 = 1_280;

/// The two subnets of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DualStack {
    ipv4: Subnet,
    ipv6: Subnet,
}

impl DualStack {
    /// Returns `None` if a subnet has the wrong family, or the IPv6 subnet is the smaller one.
    pub fn new(ipv4: Subnet, ipv6: Subnet) -> Option<Self> {
        let fits = ipv6.prefix_len() <= ipv4.prefix_len().saturating_add(96);
        (ipv4.base().is_ipv4() && ipv6.base().is_ipv6() && fits).then_some(Self { ipv4, ipv6 })
    }

    /// The IPv6 subnet.
    pub fn subnet(self) -> Subnet {
        self.ipv6
    }

    /// Maps an IPv4 address to its IPv6 address. Returns `None` outside the network.
    pub fn ipv6_of(self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        match translate(address.into(), self.ipv4, self.ipv6)? {
            IpAddr::V6(address) => Some(address),
            IpAddr::V4(_) => None,
        }
    }

    /// The reverse of [`Self::ipv6_of`].
    pub fn ipv4_of(self, address: Ipv6Addr) -> Option<Ipv4Addr> {
        match translate(address.into(), self.ipv6, self.ipv4)? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }

    /// [`Self::ipv6_of`] in CIDR notation.
    pub fn cidr_of(self, address: Ipv4Addr) -> Option<String> {
        let address = self.ipv6_of(address)?;
        Some(format!("{address}/{}", self.ipv6.prefix_len()))
    }
}

fn translate(address: IpAddr, from: Subnet, to: Subnet) -> Option<IpAddr> {
    let offset = from.contains(address).then(|| number(address) - number(from.base()))?;
    let translated = number(to.base()).checked_add(offset)?;
    (translated <= to.last()).then(|| to.address(translated))
}

impl Network {
    /// Returns both subnets, or `None` for an IPv4-only network.
    pub fn dual_stack(&self) -> Option<DualStack> {
        let [ipv4, ipv6] = &self.ipam.as_ref()?.configs[..] else {
            return None;
        };
        DualStack::new(ipv4.subnet.parse().ok()?, ipv6.subnet.parse().ok()?)
    }

    /// Whether its tasks exchange IPv6 packets with the world outside.
    pub fn has_external_ipv6(&self) -> bool {
        self.spec.ipv6_enabled && !self.spec.internal && !self.spec.is_local()
    }
}

impl Task {
    /// Whether it has a route for IPv6, and its published ports are open to IPv6 clients.
    pub fn has_external_ipv6(&self) -> bool {
        self.networks.iter().any(|a| a.network.has_external_ipv6())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dual(ipv4: &str, ipv6: &str) -> Option<DualStack> {
        DualStack::new(ipv4.parse().unwrap(), ipv6.parse().unwrap())
    }

    #[test]
    fn an_address_has_the_same_offset_in_both_subnets() {
        let wide = dual("10.1.0.0/16", "fd00:1::/64").unwrap();
        let (ipv4, ipv6) = ([10, 1, 2, 5].into(), "fd00:1::205".parse().unwrap());
        assert_eq!(wide.ipv6_of(ipv4), Some(ipv6));
        assert_eq!(wide.ipv4_of(ipv6), Some(ipv4));
        assert_eq!(wide.ipv6_of([10, 2, 0, 1].into()), None);
        assert_eq!(wide.ipv4_of("fd00:1::1:0".parse().unwrap()), None);
    }

    #[test]
    fn the_ipv6_subnet_has_room_for_every_ipv4_address() {
        assert!(dual("10.0.0.0/24", "fd00::/120").is_some());
        assert!(dual("10.0.0.0/24", "fd00::/121").is_none());
        assert!(dual("10.0.0.0/24", "10.0.0.0/8").is_none());
    }
}
