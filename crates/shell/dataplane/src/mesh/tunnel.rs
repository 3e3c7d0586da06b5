//! What the kernel is told of the tunnels between nodes, as texts. Asks nothing, runs nothing.
//!
//! A client's packet to a published port of any node is sent to one of the tasks that serve:
//! directly where that runs here, else through a tunnel to its node, whose own rule leads on. The
//! client's address stays. So the answer has to go back the way that the question came: the node of
//! the task marks the connection with the tunnel that it came through.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use overlay::Mesh;
use types::NodeId;

use crate::family::{Family, mapped};
use crate::host::word_after;
use crate::script::{Changes, line, mac};

/// The device of the tunnels between nodes.
pub(crate) const TUNNEL: &str = "vxmesh";

/// The bridges through which engines let containers out.
pub(crate) const BRIDGES: [&str; 2] = ["docker0", "docker_gwbridge"];

/// Marks connections of the mesh, in the upper half; the lower one says through which tunnel one
/// came. The number has no meaning but to be nobody else's.
pub(crate) const MARK: u32 = 0x5377_0000;

/// The upper half.
pub(crate) const MARK_MASK: u32 = 0xffff_0000;

/// Place of our routing rules among others.
pub(crate) const RULE_PRIORITY: u32 = 5_377;

/// Places of the rules that lead all other packets past those: there are two for each node.
const SHORT_CUT_PRIORITIES: (u32, u32) = (RULE_PRIORITY - 1, RULE_PRIORITY + 1);

/// The range of the far ends of tunnels, as large as that of the nodes' own addresses. It lies
/// above those of clouds' metadata services.
pub(crate) const FAR_ENDS: Ipv4Addr = Ipv4Addr::new(169, 254, 192, 0);
const FAR_ENDS_MASK: u32 = (1 << 14) - 1;

/// Where each tunnel of a node leads.
pub(crate) type Tunnels = BTreeMap<Ipv4Addr, IpAddr>;

/// The marks of the mesh as `VALUE/MASK`.
pub(crate) fn connection_mark() -> String {
    format!("{MARK:#x}/{MARK_MASK:#x}")
}

/// The mark of what comes through the tunnel to a node, and the table that leads back there.
pub(crate) fn mark(peer: Ipv4Addr) -> u32 {
    MARK | (peer.to_bits() & !MARK_MASK)
}

/// The address that a node gives to connections which it sends to a peer.
///
/// No two nodes use the same for one peer. A client may ask several nodes from one port of its own,
/// and a peer that got both connections for one address would take them for one.
pub(crate) fn far_end(own: Ipv4Addr, peer: Ipv4Addr) -> Ipv4Addr {
    let pair = (own.to_bits() ^ peer.to_bits()) & FAR_ENDS_MASK;
    Ipv4Addr::from_bits(FAR_ENDS.to_bits() | pair)
}

/// The tunnels of a node.
pub(crate) fn tunnels(mesh: &Mesh, node: NodeId) -> Tunnels {
    let others = mesh.nodes.iter().filter(|(other, _)| **other != node);
    others
        .filter_map(|(_, gate)| Some((gate.address, gate.host?)))
        .collect()
}

/// What leads answers back through a tunnel. Network managers remove rules that nobody seems to
/// own; those of the kernel they leave alone.
fn way_back(verb: &str, peer: Ipv4Addr) -> String {
    let (mut text, mark) = (String::new(), mark(peer));
    for bridge in BRIDGES {
        let rule = format_args!("fwmark {mark} iif {bridge} lookup {mark} protocol kernel");
        line(
            &mut text,
            format_args!("rule {verb} pref {RULE_PRIORITY} {rule}"),
        );
    }
    text
}

/// What spares packets that are not of the mesh its rules.
pub(crate) fn short_cut(verb: &str) -> String {
    let (from, to) = SHORT_CUT_PRIORITIES;
    format!(
        "rule {verb} pref {to} nop protocol kernel\n\
         rule {verb} pref {from} not fwmark {MARK}/{MARK_MASK} goto {to} protocol kernel\n"
    )
}

/// Takes a tunnel away. Each line may fail: not all need be there.
pub(crate) fn close(own: Ipv4Addr, peer: Ipv4Addr) -> Changes {
    let (mark, mac, far_end) = (mark(peer), mac(peer), far_end(own, peer));
    Changes {
        bridge: format!("fdb del {mac} dev {TUNNEL}\n"),
        ip: way_back("del", peer)
            + &format!(
                "route del default table {mark}\n\
                 route del {far_end}/32 dev {TUNNEL}\n\
                 route del {peer}/32 dev {TUNNEL}\n\
                 neigh del {peer} dev {TUNNEL}\n"
            ),
    }
}

/// Takes away what [`open`] cannot replace, from where an earlier process may have made it.
pub(crate) fn clear(peer: Ipv4Addr) -> String {
    way_back("del", peer)
}

/// Takes away the ways back through all tunnels, given what `ip rule show` prints.
pub(crate) fn clear_all(rules: &str) -> String {
    let tables = rules
        .lines()
        .filter_map(|line| word_after(line, "lookup")?.parse::<u32>().ok());
    let ours = tables.filter(|table| table & MARK_MASK == MARK);
    ours.map(|table| format!("rule del pref {RULE_PRIORITY} lookup {table}\n"))
        .collect()
}

/// Makes a tunnel, or has it lead elsewhere.
pub(crate) fn open(own: Ipv4Addr, peer: Ipv4Addr, host: IpAddr) -> Changes {
    let (mark, mac, far_end) = (mark(peer), mac(peer), far_end(own, peer));
    Changes {
        bridge: format!("fdb replace {mac} dev {TUNNEL} dst {host}\n"),
        ip: format!(
            "neigh replace {peer} lladdr {mac} dev {TUNNEL} nud permanent\n\
             route replace {peer}/32 dev {TUNNEL}\n\
             route replace {far_end}/32 via {peer} dev {TUNNEL} onlink\n\
             route replace default via {peer} dev {TUNNEL} onlink table {mark}\n"
        ) + &way_back("add", peer),
    }
}

/// Adds IPv6 to a tunnel that has none, for `ip -6`.
pub(crate) fn open_ipv6(own: Ipv4Addr, peer: Ipv4Addr) -> String {
    let (mark, mac, far_end) = (mark(peer), mac(peer), mapped(far_end(own, peer)));
    let (way_back, peer) = (ipv6_way_back(peer), mapped(peer));
    format!(
        "neigh replace {peer} lladdr {mac} dev {TUNNEL} nud permanent\n\
         route replace {peer}/128 dev {TUNNEL}\n\
         route replace {far_end}/128 via {peer} dev {TUNNEL}\n\
         route replace default via {peer} dev {TUNNEL} table {mark}\n\
         rule add {way_back}\n"
    )
}

/// Takes it away. Each line may fail.
pub(crate) fn close_ipv6(own: Ipv4Addr, peer: Ipv4Addr) -> String {
    let (mark, far_end) = (mark(peer), mapped(far_end(own, peer)));
    let (way_back, peer) = (ipv6_way_back(peer), mapped(peer));
    format!(
        "rule del {way_back}\n\
         route del default table {mark}\n\
         route del {far_end}/128 dev {TUNNEL}\n\
         route del {peer}/128 dev {TUNNEL}\n\
         neigh del {peer} dev {TUNNEL}\n"
    )
}

/// Only for packets of tasks: the VXLAN packet around one has the same mark.
fn ipv6_way_back(peer: Ipv4Addr) -> String {
    let (tasks, mark) = (Family::V6.subnet(Ipv4Addr::UNSPECIFIED, 0), mark(peer));
    format!("pref {RULE_PRIORITY} from {tasks} fwmark {mark} lookup {mark} protocol kernel")
}
