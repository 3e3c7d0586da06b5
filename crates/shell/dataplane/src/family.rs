//! IPv4 and IPv6. The routing mesh is planned in IPv4 addresses, and its IPv6 half is the same plan
//! with each address mapped into one fixed prefix.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use types::dual_stack::MESH_PREFIX;
use types::mtu::Encapsulation;

/// A version of IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// Returns the nftables family name.
    pub(crate) fn nft(self) -> &'static str {
        match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        }
    }

    /// Maps an address of the mesh to this family.
    pub(crate) fn address(self, address: Ipv4Addr) -> IpAddr {
        match self {
            Self::V4 => address.into(),
            Self::V6 => mapped(address).into(),
        }
    }

    /// Maps a subnet of the mesh to this family, in CIDR notation.
    pub(crate) fn subnet(self, base: Ipv4Addr, prefix_len: u8) -> String {
        let prefix_len = prefix_len + if self == Self::V6 { 96 } else { 0 };
        format!("{}/{prefix_len}", self.address(base))
    }

    /// What VXLAN adds to a packet when it travels in this family.
    pub(crate) fn vxlan_bytes(self) -> u16 {
        match self {
            Self::V4 => Encapsulation::Ipv4.overhead_bytes(),
            Self::V6 => Encapsulation::Ipv6.overhead_bytes(),
        }
    }

    /// Returns the `ip link add` arguments that select this family for a VXLAN device.
    pub(crate) fn vxlan_options(self) -> String {
        match self {
            Self::V4 => String::new(),
            Self::V6 => format!(" local :: {IPV6_MARKER}"),
        }
    }

    /// The family of a VXLAN device, given what `ip -d link show` prints of it.
    pub(crate) fn of_vxlan(shown: &str) -> Self {
        if shown.split_whitespace().any(|word| word == IPV6_MARKER) { Self::V6 } else { Self::V4 }
    }
}

/// An option that is set only on IPv6 VXLAN devices, and so identifies them: `ip` does not show the
/// family of a device without a local address. The option makes the device accept packets without a
/// checksum, as VXLAN over IPv4 does.
const IPV6_MARKER: &str = "udp6zerocsumrx";

/// Maps an IPv4 address into the IPv6 prefix of the mesh.
pub(crate) fn mapped(address: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(MESH_PREFIX.to_bits() | u128::from(address.to_bits()))
}

/// Whether the kernel has IPv6. It may be off on every interface of the machine.
pub fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}
