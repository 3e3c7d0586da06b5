//! The rules that admit only the replication traffic of this node's peers to the link.
//!
//! The rules are in the namespace of WireGuard, where no firewall of the machine can flush them.
//! They see each packet before it is decapsulated, while its source address still proves the
//! sender. Older versions of `nft` cannot parse the inner headers, so the rules use offsets.

use overlay::REPLICATION_PORTS;

use super::Routes;
use super::address::ip;

/// The UDP port of the link inside WireGuard. It is too low to be a cluster's data path port.
pub(super) const VXLAN_PORT: u16 = 1_023;

const TABLE: &str = "table ip swarmd_mirror";

/// The offsets of the inner headers from the outer UDP header, in bytes.
const ETHERNET: u16 = 16;
const IPV6: u16 = ETHERNET + 14;
const TCP: u16 = IPV6 + 40;

/// Returns the nftables expression for the bytes at an offset from the outer UDP header.
fn field(offset: u16, bytes: u16) -> String {
    format!("@th,{},{}", offset * 8, bytes * 8)
}

/// Returns the script that removes the rules.
pub(super) fn no_rules() -> String {
    format!("{TABLE}\ndelete {TABLE}\n")
}

/// Returns the script that replaces the rules atomically.
pub(super) fn rules(routes: &Routes) -> String {
    let ether_type = field(ETHERNET + 12, 2);
    let protocol = field(IPV6 + 6, 1);
    let source = field(IPV6 + 8, 16);
    let source_port = field(TCP, 2);
    let port = field(TCP + 2, 2);
    let flags = field(TCP + 13, 1);

    let ports = format!("{}-{}", REPLICATION_PORTS.start(), REPLICATION_PORTS.end());
    let peers: String = routes
        .iter()
        .map(|(node, from)| {
            let address = ip(*node).to_bits();
            format!("ip saddr {from} {source} {address:#x} goto replication\n")
        })
        .collect();

    // A reply has the flag ACK, so a peer cannot open a connection to any other port.
    format!(
        "{}{TABLE} {{\n\
         chain replication {{\n\
         {port} {ports} accept\n\
         {source_port} {ports} {flags} & 0x10 == 0x10 accept\n\
         drop\n\
         }}\n\
         chain input {{\n\
         type filter hook input priority 0;\n\
         meta l4proto != udp accept\n\
         udp dport != {VXLAN_PORT} accept\n\
         {ether_type} != 0x86dd drop\n\
         {protocol} != 6 drop\n\
         {peers}\
         drop\n\
         }}\n\
         }}\n",
        no_rules()
    )
}
