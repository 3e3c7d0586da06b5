//! The return path of connections to virtual IPs.
//!
//! A task sees the client's address, so its replies would be bridged directly to the client and
//! bypass NAT. The client's bridge therefore records the address pairs that it has routed between,
//! and redirects their packets to itself. Other packets are only bridged, without connection
//! tracking.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};

use types::Subnet;

use crate::family::Family;
use crate::namespace::Tool;
use crate::script::mac;

/// The sysctl that passes bridged packets through netfilter.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// The IPv6 counterpart of [`BRIDGE_FILTER`].
const BRIDGE_FILTER_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

/// Whether connection tracking accepts packets outside the TCP window.
const BE_LIBERAL: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";

/// How long the bridge remembers an idle address pair. This must exceed the lifetime of an idle
/// conntrack entry, which is five days.
const PAIR_LIFE: &str = "6d";

/// The capacity of the set of address pairs. A pair has one entry for each direction, and unused
/// capacity takes no memory.
const PAIRS_MAX: u32 = 1 << 22;

/// Reads [`BRIDGE_FILTER`] in the current namespace.
pub(crate) fn bridge_filter() -> Option<String> {
    fs::read_to_string(BRIDGE_FILTER).ok()
}

/// Sets up the return path in the current namespace. The namespace must be new, because open
/// connections would break. `host_filter` is the host's [`bridge_filter`].
pub(crate) fn install(
    gateway: Ipv4Addr,
    prefix_len: u8,
    host_filter: Option<&str>,
) -> io::Result<()> {
    let setting = Path::new(BRIDGE_FILTER);
    match Tool::Nft.script(&rules(gateway, prefix_len)) {
        Ok(()) if setting.exists() => fs::write(setting, "0"),
        Ok(()) => Ok(()),
        Err(error) => {
            tracing::debug!(%error, "no rules for bridges, so all of a network is tracked");
            filter_bridges(setting, host_filter)
        }
    }
}

/// Sets up the IPv6 return path of a dual-stack network.
pub(crate) fn install_ipv6(gateway: Ipv4Addr, subnet: Subnet) -> io::Result<()> {
    // IPv6 has no sysctl that disables redirects, and clients must keep using the virtual IP.
    let no_redirects = "table ip6 swarmd_redirects { chain sent { \
                        type filter hook output priority 0; icmpv6 type nd-redirect drop; }; }\n";
    Tool::Nft.script(no_redirects).map_err(io::Error::other)?;

    let setting = Path::new(BRIDGE_FILTER_IPV6);
    // Neighbor discovery must stay bridged, because a router would not forward it.
    let discovery = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; ";
    let rules = pair_rules(Family::V6, gateway, &subnet.to_string(), discovery);
    match Tool::Nft.script(&rules) {
        Ok(()) if setting.exists() => fs::write(setting, "0"),
        Ok(()) => Ok(()),
        Err(_) => filter_bridges(setting, None),
    }
}

/// Makes conntrack translate packets outside the TCP window too. A client that receives one
/// untranslated does not recognize the connection, and resets it.
pub(crate) fn translate_outside_window() -> io::Result<()> {
    match fs::write(BE_LIBERAL, "1") {
        // The sysctl appears with the first NAT rule.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}

fn rules(gateway: Ipv4Addr, prefix_len: u8) -> String {
    let subnet = format!("{gateway}/{prefix_len}");
    pair_rules(Family::V4, gateway, &subnet, "")
}

/// Routes both directions of a pair. Direct connections are then tracked too, so NAT resolves port
/// clashes with connections through the virtual IP.
fn pair_rules(family: Family, gateway: Ipv4Addr, subnet: &str, exempt: &str) -> String {
    let (table, kind) = match family {
        Family::V4 => ("swarmd", "ipv4"),
        Family::V6 => ("swarmd6", "ipv6"),
    };
    let ip = family.nft();
    let pair = format!("{ip} saddr . {ip} daddr");
    let gateway_mac = mac(gateway);

    format!(
        "table bridge {table} {{\n\
         set routed {{ type {kind}_addr . {kind}_addr; flags dynamic, timeout; \
         timeout {PAIR_LIFE}; gc-interval 1h; size {PAIRS_MAX}; }}\n\
         chain leaving {{ type filter hook output priority -200; {exempt}\
         {ip} saddr {subnet} {ip} daddr {subnet} \
         update @routed {{ {pair} }} update @routed {{ {ip} daddr . {ip} saddr }}; }}\n\
         chain arriving {{ type filter hook prerouting priority -200; {exempt}\
         {pair} @routed update @routed {{ {pair} }} \
         meta pkttype set host ether daddr set {gateway_mac}; }}\n\
         }}\n"
    )
}

/// Falls back to `br_netfilter`. Kernels before 5.3 have no per-namespace `file`, so the host's
/// value applies.
fn filter_bridges(file: &Path, host_filter: Option<&str>) -> io::Result<()> {
    if file.exists() {
        return fs::write(file, "1");
    }

    let remedy = match host_filter.map(str::trim) {
        Some("1") => return Ok(()),
        Some(_) => "sysctl -w net.bridge.bridge-nf-call-iptables=1",
        None => "modprobe br_netfilter",
    };
    let message = format!("the kernel does not filter what passes bridges; run `{remedy}`");
    Err(io::Error::other(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_kernel_with_global_bridge_sysctl() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("setting");
        filter_bridges(&file, Some("1\n")).unwrap();
        let advice = |value| filter_bridges(&file, value).unwrap_err().to_string();
        assert!(advice(Some("0\n")).contains("sysctl -w"));
        assert!(advice(None).contains("modprobe"));
        fs::write(&file, "0").unwrap();
        filter_bridges(&file, Some("0\n")).unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "1");
    }
}
