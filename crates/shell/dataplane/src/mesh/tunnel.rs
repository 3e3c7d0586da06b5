//! Generates the `ip` and `bridge` scripts for the tunnels of the routing mesh.
//!
//! A connection to a published port goes to a local task, or through a tunnel to a node that picks
//! one of its tasks. The client IP address is preserved, so replies must return through the same
//! tunnel. The task's node records that tunnel in the connection mark.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use overlay::Mesh;
use types::NodeId;

use crate::family::{Family, mapped};
use crate::host::word_after;
use crate::reserved::{MARK, MARK_MASK, TUNNEL};
use crate::script::{Changes, line, mac};

/// The bridges that connect containers to the host.
pub(crate) const BRIDGES: [&str; 2] = ["docker0", "docker_gwbridge"];

/// The priority of the mesh's policy routing rules.
const RULE_PRIORITY: u32 = 5_377;

/// The priorities of the rules that let other packets skip the mesh's two rules per node.
const SKIP_FROM: u32 = RULE_PRIORITY - 1;
const SKIP_TO: u32 = RULE_PRIORITY + 1;

/// The start of the address range for [`far_end`]. The range is as large as the range of the nodes'
/// tunnel addresses, and lies above the addresses of cloud metadata services.
pub(crate) const FAR_ENDS: Ipv4Addr = Ipv4Addr::new(169, 254, 192, 0);
const FAR_ENDS_MASK: u32 = (1 << 14) - 1;

/// The underlay address of each peer, by its tunnel address.
pub(crate) type Tunnels = BTreeMap<Ipv4Addr, IpAddr>;

/// Returns the connection mark of a peer's tunnel, which is also the number of its routing table.
pub(crate) fn mark(peer: Ipv4Addr) -> u32 {
    MARK | (peer.to_bits() & !MARK_MASK)
}

/// Returns the DNAT address for connections that `local` forwards to `peer`.
///
/// Each node uses a different address for a given peer. A client may connect to several nodes from
/// one source port, and the peer could otherwise not tell those connections apart.
pub(crate) fn far_end(local: Ipv4Addr, peer: Ipv4Addr) -> Ipv4Addr {
    let pair = (local.to_bits() ^ peer.to_bits()) & FAR_ENDS_MASK;
    Ipv4Addr::from_bits(FAR_ENDS.to_bits() | pair)
}

/// The tunnels of a node.
pub(crate) fn tunnels(mesh: &Mesh, node: NodeId) -> Tunnels {
    let others = mesh.nodes.iter().filter(|(other, _)| **other != node);
    others.filter_map(|(_, mesh_node)| Some((mesh_node.address, mesh_node.host?))).collect()
}

/// Returns the rules that route replies through a tunnel. They use `protocol kernel`, because
/// network managers delete other rules that they do not know.
fn return_rules(verb: &str, peer: Ipv4Addr) -> String {
    let mark = mark(peer);
    let mut text = String::new();
    for bridge in BRIDGES {
        let rule = format_args!("fwmark {mark} iif {bridge} lookup {mark} protocol kernel");
        line(&mut text, format_args!("rule {verb} pref {RULE_PRIORITY} {rule}"));
    }
    text
}

/// Counts the return rules of all tunnels, given the output of `ip rule show`.
pub(crate) fn count_return_rules(rules: &str) -> usize {
    let prefix = format!("{RULE_PRIORITY}:");
    rules.lines().filter(|line| line.starts_with(&prefix)).count()
}

/// Returns the rules that let unmarked packets skip the mesh's rules.
pub(crate) fn skip_rules(verb: &str) -> String {
    format!(
        "rule {verb} pref {SKIP_TO} nop protocol kernel\n\
         rule {verb} pref {SKIP_FROM} not fwmark {MARK}/{MARK_MASK} goto {SKIP_TO} \
         protocol kernel\n"
    )
}

/// Removes a tunnel. Each line may fail if its object is missing.
pub(crate) fn close(local: Ipv4Addr, peer: Ipv4Addr) -> Changes {
    let mark = mark(peer);
    let mac = mac(peer);
    let far_end = far_end(local, peer);

    Changes {
        bridge: format!("fdb del {mac} dev {TUNNEL}\n"),
        ip: return_rules("del", peer)
            + &format!(
                "route del default table {mark}\n\
                 route del {far_end}/32 dev {TUNNEL}\n\
                 route del {peer}/32 dev {TUNNEL}\n\
                 neigh del {peer} dev {TUNNEL}\n"
            ),
    }
}

/// Removes the leftover rules of an earlier process, which [`open`] cannot replace.
pub(crate) fn clear(peer: Ipv4Addr) -> String {
    return_rules("del", peer)
}

/// Removes the return rules of all tunnels, given the output of `ip rule show`.
pub(crate) fn clear_all(rules: &str) -> String {
    rules
        .lines()
        .filter_map(|line| word_after(line, "lookup")?.parse::<u32>().ok())
        .filter(|table| table & MARK_MASK == MARK)
        .map(|table| format!("rule del pref {RULE_PRIORITY} lookup {table}\n"))
        .collect()
}

/// Creates a tunnel, or changes its destination.
pub(crate) fn open(local: Ipv4Addr, peer: Ipv4Addr, host: IpAddr) -> Changes {
    let mark = mark(peer);
    let mac = mac(peer);
    let far_end = far_end(local, peer);

    Changes {
        bridge: format!("fdb replace {mac} dev {TUNNEL} dst {host}\n"),
        ip: format!(
            "neigh replace {peer} lladdr {mac} dev {TUNNEL} nud permanent\n\
             route replace {peer}/32 dev {TUNNEL}\n\
             route replace {far_end}/32 via {peer} dev {TUNNEL} onlink\n\
             route replace default via {peer} dev {TUNNEL} onlink table {mark}\n"
        ) + &return_rules("add", peer),
    }
}

/// Adds IPv6 to a tunnel that has none, for `ip -6`.
pub(crate) fn open_ipv6(local: Ipv4Addr, peer: Ipv4Addr) -> String {
    let mark = mark(peer);
    let mac = mac(peer);
    let far_end = mapped(far_end(local, peer));
    let return_rules = ipv6_return_rule(peer);
    let peer = mapped(peer);

    format!(
        "neigh replace {peer} lladdr {mac} dev {TUNNEL} nud permanent\n\
         route replace {peer}/128 dev {TUNNEL}\n\
         route replace {far_end}/128 via {peer} dev {TUNNEL}\n\
         route replace default via {peer} dev {TUNNEL} table {mark}\n\
         rule add {return_rules}\n"
    )
}

/// Removes IPv6 from a tunnel. Each line may fail.
pub(crate) fn close_ipv6(local: Ipv4Addr, peer: Ipv4Addr) -> String {
    let mark = mark(peer);
    let far_end = mapped(far_end(local, peer));
    let return_rules = ipv6_return_rule(peer);
    let peer = mapped(peer);

    format!(
        "rule del {return_rules}\n\
         route del default table {mark}\n\
         route del {far_end}/128 dev {TUNNEL}\n\
         route del {peer}/128 dev {TUNNEL}\n\
         neigh del {peer} dev {TUNNEL}\n"
    )
}

/// Returns the rule that routes IPv6 replies through a peer's tunnel. It matches only the source
/// addresses of tasks, because the outer VXLAN packet has the same mark.
fn ipv6_return_rule(peer: Ipv4Addr) -> String {
    let tasks = Family::V6.subnet(Ipv4Addr::UNSPECIFIED, 0);
    let mark = mark(peer);
    format!("pref {RULE_PRIORITY} from {tasks} fwmark {mark} lookup {mark} protocol kernel")
}
