//! How much of a link's MTU is left for the packets of tasks.

/// The MTU of Ethernet, which is assumed for a link whose MTU is unknown.
pub const ETHERNET: u16 = 1_500;

/// The smallest MTU of a network. Every IPv4 host must accept packets of this size (RFC 791).
pub const IPV4_MIN: u16 = 576;

/// What WireGuard adds to a packet over IPv6. Over IPv4 it is 20 bytes less.
pub const WIREGUARD_BYTES: u16 = 80;

/// How the packets of tasks travel between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encapsulation {
    /// VXLAN over IPv4.
    Ipv4,
    /// VXLAN over IPv6.
    Ipv6,
    /// VXLAN inside WireGuard.
    WireGuard,
}

impl Encapsulation {
    /// The size of the headers that it adds to a packet.
    pub const fn overhead_bytes(self) -> u16 {
        match self {
            Self::Ipv4 => 50,
            Self::Ipv6 => 70,
            Self::WireGuard => 50 + WIREGUARD_BYTES,
        }
    }

    /// The largest packet of a task that crosses a link without fragmentation.
    pub fn path_mtu(self, link_mtu: u16) -> u16 {
        link_mtu.saturating_sub(self.overhead_bytes()).max(IPV4_MIN)
    }
}
