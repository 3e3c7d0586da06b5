//! Fits the packets of a network to this node's link, if the network's MTU is too large for it.
//!
//! A VXLAN device on a bridge rewrites a packet that is too large into an ICMP error. The error
//! keeps the packet's conntrack entry, so on a connection to a virtual IP, NAT sends it to the
//! server instead of the client, and the connection hangs. Packets must therefore fit before they
//! reach the device:
//!
//! - The route to the network's subnet has the MTU of the path. The router's own ICMP errors are
//!   translated correctly.
//! - The maximum segment size (MSS) of TCP is clamped in both directions. A peer with a larger
//!   link gets no error for the packets that this node's link drops.

use std::net::IpAddr;

use overlay::{NodeNetworks, Underlay};
use types::mtu::Encapsulation;
use types::{Network, dual_stack};

use crate::family::Family;
use crate::host::{self, set_sysctl};
use crate::namespace::{CommandError, Tool, on_own_thread};
use crate::script::BRIDGE;

/// The MTU of this node's link, which is read once for each address and after each check.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// The address whose link was read, if `mtu` is up to date.
    address: Option<IpAddr>,
    mtu: Option<u16>,
}

impl Link {
    /// Returns the MTU, or `None` if it is unknown.
    pub(crate) async fn mtu(&mut self, attached: &NodeNetworks) -> Option<u16> {
        let address = attached.host()?;
        if self.address != Some(address) {
            // An address that is not local belongs to NAT, which is behind the default route.
            let read = move || Ok(host::mtu_at(address).or_else(host::outbound_mtu));
            self.mtu = on_own_thread(read).await.ok()?;
            self.address = Some(address);
        }
        self.mtu
    }

    /// Makes the next [`Self::mtu`] read the link again.
    pub(crate) fn invalidate(&mut self) {
        self.address = None;
    }
}

/// Returns the largest packet of a network that crosses this node's link without fragmentation.
pub(crate) fn path_mtu(network: &Network, underlay: &Underlay, link_mtu: Option<u16>) -> u16 {
    let encapsulation = match underlay {
        Underlay::Plain => Encapsulation::Ipv4,
        Underlay::PlainIpv6 => Encapsulation::Ipv6,
        Underlay::Encrypted(_) => Encapsulation::WireGuard,
    };
    let fitting = link_mtu.map_or(u16::MAX, |link| encapsulation.path_mtu(link));
    network.mtu().min(fitting)
}

/// Returns the nftables statement that lowers the MSS of a connection to fit an MTU.
pub(crate) fn clamp_mss(family: Family, mtu: u16) -> String {
    let header_bytes = match family {
        Family::V4 => 40,
        Family::V6 => 60,
    };
    let mss = mtu.saturating_sub(header_bytes);
    format!("tcp flags syn tcp option maxseg size set {mss};")
}

/// Fits the network in the current namespace to `path_mtu`. Idempotent.
pub(crate) fn fit(network: &Network, path_mtu: u16) -> Result<(), CommandError> {
    // Also obey a smaller MTU that the kernel has learned from a router between the nodes.
    set_sysctl("ipv4/ip_forward_use_pmtu", "1")?;
    if let Some(config) = network.subnet() {
        Tool::Ip.script(&format!(
            "route replace {} dev {BRIDGE} proto kernel scope link src {} mtu {path_mtu}\n",
            config.subnet, config.gateway
        ))?;
    }

    if network.dual_stack().is_some() {
        // Below the minimum of IPv6, the VXLAN packets are fragmented instead.
        let mtu = path_mtu.max(dual_stack::MTU_MIN);
        set_sysctl(&format!("ipv6/conf/{BRIDGE}/mtu"), &mtu.to_string())?;
    }

    let lowered = (path_mtu < network.mtu()).then_some(path_mtu);
    // Without nftables for bridges, `br_netfilter` passes all packets to the family `inet`.
    let install = |family| Tool::Nft.script(&rules(family, lowered));
    install("bridge").or_else(|_| install("inet"))
}

/// Returns the script that clamps the MSS to `mtu`, or removes the clamp.
fn rules(table_family: &str, mtu: Option<u16>) -> String {
    let table = format!("table {table_family} swarmd_mtu");
    let mut script = format!("{table}\ndelete {table}\n");
    if let Some(mtu) = mtu {
        script += &format!(
            "{table} {{ chain fitting {{ type filter hook prerouting priority -300; \
             meta protocol ip {} meta protocol ip6 {} }}; }}\n",
            clamp_mss(Family::V4, mtu),
            clamp_mss(Family::V6, mtu)
        );
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clamps_each_family_by_its_own_headers_and_only_on_a_small_link() {
        let text = rules("bridge", Some(1400));
        assert!(text.contains("ip tcp flags syn tcp option maxseg size set 1360;"));
        assert!(text.contains("ip6 tcp flags syn tcp option maxseg size set 1340;"));
        assert!(rules("bridge", None).ends_with("delete table bridge swarmd_mtu\n"));
    }
}
