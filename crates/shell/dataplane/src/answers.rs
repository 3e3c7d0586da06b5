//! How the answers of a service's tasks get back to the rules that translated the question.
//!
//! A task sees who asks, so it answers straight to the client's port on the bridge, past the rules.
//! The bridge of the client's node notes the pairs of addresses that it has routed between, and
//! hands all that passes between them to its own address. Other packets are only bridged, and not
//! tracked.

use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};

use types::Subnet;

use crate::namespace::Tool;
use crate::script::mac;

/// Whether rules see all that passes the bridges of a namespace.
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

/// The same for IPv6.
const BRIDGE_FILTER_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

/// Whether connection tracking accepts packets outside the TCP window.
const BE_LIBERAL: &str = "/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal";

/// A silent pair is kept longer than the kernel tracks a silent connection, which is five days.
const PAIR_LIFE: &str = "6d";

/// Each pair counts twice. Only those in use take memory.
const PAIRS_MAX: u32 = 1 << 22;

/// The setting of the thread's namespace.
pub(crate) fn bridge_filter() -> Option<String> {
    fs::read_to_string(BRIDGE_FILTER).ok()
}

/// Prepares the thread's namespace, which must be new: connections that are open would be lost.
/// `of_machine` is what [`bridge_filter`] says outside of it.
pub(crate) fn lead_back(
    (gateway, prefix_len): (Ipv4Addr, u8),
    of_machine: Option<&str>,
) -> io::Result<()> {
    let setting = Path::new(BRIDGE_FILTER);
    match Tool::Nft.script(&rules(gateway, prefix_len)) {
        Ok(()) if setting.exists() => fs::write(setting, "0"),
        Ok(()) => Ok(()),
        Err(error) => {
            tracing::debug!(%error, "no rules for bridges, so all of a network is tracked");
            filter_bridges(setting, of_machine)
        }
    }
}

/// The same for the IPv6 half of a dual-stack network.
pub(crate) fn lead_back_ipv6(gateway: Ipv4Addr, subnet: Subnet) -> io::Result<()> {
    // IPv6 has no setting against redirects, and a task must go on asking the service.
    let no_redirects = "table ip6 swarmd_redirects { chain sent { \
                        type filter hook output priority 0; icmpv6 type nd-redirect drop; }; }\n";
    Tool::Nft.script(no_redirects).map_err(io::Error::other)?;
    let setting = Path::new(BRIDGE_FILTER_IPV6);
    // A router would not pass neighbor discovery on.
    let discovery = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; ";
    let rules = pair_rules(
        ("swarmd6", "ip6", "ipv6"),
        (gateway, &subnet.to_string()),
        discovery,
    );
    match Tool::Nft.script(&rules) {
        Ok(()) if setting.exists() => fs::write(setting, "0"),
        Ok(()) => Ok(()),
        Err(_) => filter_bridges(setting, None),
    }
}

/// Has the thread's namespace translate packets outside the TCP window too. A client that gets one
/// with the task's own address knows no such connection, and resets the task's end of it.
pub(crate) fn translate_outside_window() -> io::Result<()> {
    match fs::write(BE_LIBERAL, "1") {
        // The setting appears with the first rule that translates.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}

fn rules(gateway: Ipv4Addr, prefix_len: u8) -> String {
    let subnet = format!("{gateway}/{prefix_len}");
    pair_rules(("swarmd", "ip", "ipv4"), (gateway, &subnet), "")
}

/// Both directions of a pair are routed. A connection straight to the task is then tracked too, and
/// gets another port if one through the virtual address has its own.
fn pair_rules(
    (table, ip, kind): (&str, &str, &str),
    (gateway, subnet): (Ipv4Addr, &str),
    exempt: &str,
) -> String {
    let (own, pair) = (mac(gateway), format!("{ip} saddr . {ip} daddr"));
    format!(
        "table bridge {table} {{\n\
         set routed {{ type {kind}_addr . {kind}_addr; flags dynamic, timeout; \
         timeout {PAIR_LIFE}; gc-interval 1h; size {PAIRS_MAX}; }}\n\
         chain leaving {{ type filter hook output priority -200; {exempt}\
         {ip} saddr {subnet} {ip} daddr {subnet} \
         update @routed {{ {pair} }} update @routed {{ {ip} daddr . {ip} saddr }}; }}\n\
         chain arriving {{ type filter hook prerouting priority -200; {exempt}\
         {pair} @routed update @routed {{ {pair} }} \
         meta pkttype set host ether daddr set {own}; }}\n\
         }}\n"
    )
}

/// Has rules see what passes bridges, given the setting's file in the namespace and the machine's
/// own value. Kernels before 5.3 have only that, for all namespaces.
fn filter_bridges(file: &Path, of_machine: Option<&str>) -> io::Result<()> {
    if file.exists() {
        return fs::write(file, "1");
    }
    let remedy = match of_machine.map(str::trim) {
        Some("1") => return Ok(()),
        Some(_) => "sysctl -w net.bridge.bridge-nf-call-iptables=1",
        None => "modprobe br_netfilter",
    };
    let why = format!("the kernel does not filter what passes bridges; run `{remedy}`");
    Err(io::Error::other(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_with_one_bridge_setting_for_all_namespaces_will_do() {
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
