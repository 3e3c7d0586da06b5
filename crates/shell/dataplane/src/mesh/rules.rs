//! Generates the nftables rules that forward published ports to tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use overlay::Mesh;
use types::port_scope::Bind;
use types::service::Protocol;

use super::DesiredMesh;
use super::targets::{Local, Port, PortTargets, Target};
use super::tunnel::{BRIDGES, FAR_ENDS, mark, tunnels};
use crate::family::Family;
use crate::host::DNS_PORT;
use crate::mtu::clamp_mss;
use crate::reserved::{MARK, MARK_MASK, TUNNEL, UPLINK_PREFIX};
use crate::script::{line, list, mac};

/// Returns the script that atomically replaces a node's rules for one family. `mesh` is the result
/// of [`DesiredMesh::routed`].
pub(crate) fn rules(
    table: &PortTargets,
    (desired, mesh): (&DesiredMesh<'_>, &Mesh),
    local: &Local,
) -> String {
    let family = table.family;
    let mut text = no_rules(family);
    line(&mut text, format_args!("table {} swarmd_mesh {{", family.nft()));
    guard_chains(&mut text);
    mss_chains(&mut text, family, desired.path_mtu);
    if desired.underlay.is_encrypted() {
        confinement_chain(&mut text, family);
    }
    if !table.clients.is_empty() || !table.peers.is_empty() {
        targets(&mut text, table);
        entry_chains(&mut text, table);
        missed_syn_chain(&mut text, table);
        invalid_reply_chain(&mut text, table);
        marking_chains(&mut text, family, tunnels(mesh, desired.node).keys());
        snat_chain(&mut text, family, desired, local);
    }
    line(&mut text, format_args!("}}"));
    text
}

/// Keeps the packets of an encrypted mesh off the default route while its own routes are missing.
fn confinement_chain(text: &mut String, family: Family) {
    let astray = format!("oifname != \"{TUNNEL}\" ct mark and {MARK_MASK} == {MARK}");
    let (ip, far_ends) = (family.nft(), family.subnet(FAR_ENDS, 18));
    line(
        text,
        format_args!(
            "chain confined {{ type filter hook postrouting priority -151; \
             {astray} {ip} daddr {far_ends} drop; \
             {astray} ct mark != {MARK} ct direction reply drop; }}"
        ),
    );
}

/// Returns the script that deletes the rules.
pub(crate) fn no_rules(family: Family) -> String {
    let ip = family.nft();
    format!("table {ip} swarmd_mesh\ndelete table {ip} swarmd_mesh\n")
}

fn target_chain(protocol: Protocol, (address, port): Target) -> String {
    let address = address.to_string().replace('.', "_");
    format!("to_{}_{address}_{port}", protocol.name())
}

/// Writes a chain for each target.
fn targets(text: &mut String, table: &PortTargets) {
    let all = table.clients.iter().chain(&table.peers);
    let targets = all.flat_map(|((protocol, _), targets)| targets.iter().map(|t| (*protocol, *t)));
    for (protocol, (address, port)) in targets.collect::<BTreeSet<_>>() {
        let (name, protocol) = (target_chain(protocol, (address, port)), protocol.name());
        let port = u16::try_from(port).unwrap_or_default();
        let to = SocketAddr::new(table.family.address(address), port);
        line(text, format_args!("chain {name} {{ meta l4proto {protocol} dnat to {to}; }}"));
    }
}

/// Writes a load balancing chain for each port, and returns the map from ports to chains.
fn balancing_chains(
    text: &mut String,
    (whose, first): (&str, &str),
    table: &BTreeMap<Port, Vec<Target>>,
) -> String {
    let port = |((protocol, port), targets): (&Port, &Vec<Target>)| {
        let name = format!("{whose}_{}_{port}", protocol.name());
        let targets = targets.iter().map(|target| target_chain(*protocol, *target));
        let targets = targets.enumerate().map(|(n, chain)| format!("{n} : goto {chain}"));
        let (count, targets) = (targets.len(), list(targets));
        let choice = format_args!("numgen random mod {count} vmap {{ {targets} }};");
        line(text, format_args!("chain {name} {{ {first}{choice} }}"));
        format!("{} . {port} : goto {name}", protocol.name())
    };
    list(table.iter().map(port))
}

/// Returns a rule that matches a set, or nothing for an empty set, which nftables rejects.
fn set_rule(rule: &str, members: impl Iterator<Item = impl ToString>, then: &str) -> String {
    match list(members.map(|member| member.to_string())) {
        none if none.is_empty() => none,
        members => format!("{rule} {{ {members} }} {then}; "),
    }
}

/// Returns the rules that skip bound ports on other addresses or interfaces. `unlike` builds the
/// test for a mismatch.
fn unbound(table: &PortTargets, unlike: impl Fn(&Bind) -> Option<String>) -> String {
    let mut ports: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for ((protocol, port), bind) in &table.bound {
        if let Some(test) = unlike(bind) {
            let member = format!("{} . {port}", protocol.name());
            ports.entry(test).or_default().push(member);
        }
    }
    let rule = |(test, ports): (String, Vec<String>)| {
        set_rule(&format!("{test} meta l4proto . th dport"), ports.iter(), "accept")
    };
    ports.into_iter().map(rule).collect()
}

/// Returns the rules that exempt connections from the mesh by address.
fn other_addresses(table: &PortTargets) -> String {
    let ip = table.family.nft();
    let spared = match table.family {
        Family::V4 => format!(
            "ip daddr 127.0.0.2-127.255.255.255 meta l4proto {{ tcp, udp }} th dport {DNS_PORT} \
             accept; "
        ),
        // Packets from loopback and link-local addresses cannot be routed to a task. A client of
        // `localhost` is refused on `::1`, and falls back to 127.0.0.1.
        Family::V6 => "ip6 saddr { ::1, fe80::/10 } accept; ".to_owned(),
    };
    let unlike = |bind: &Bind| match bind {
        Bind::Address(address) => Some(format!("{ip} daddr != {address}")),
        Bind::Any | Bind::Interface(_) => None,
    };
    spared + &unbound(table, unlike)
}

/// Returns the rules that exempt connections from the mesh by input interface.
fn other_interfaces(table: &PortTargets) -> String {
    unbound(table, |bind| match bind {
        Bind::Interface(name) => Some(format!("iifname != \"{name}\"")),
        Bind::Any | Bind::Address(_) => None,
    })
}

/// Writes the DNAT entry chains, which run before those of the engine.
fn entry_chains(text: &mut String, table: &PortTargets) {
    let set_mark = format!("ct mark set {MARK}; ");
    let clients = balancing_chains(text, ("client", &set_mark), &table.clients);
    // Connections from peers keep the mark of their tunnel.
    let peers = balancing_chains(text, ("peer", ""), &table.peers);
    for (name, first, ports) in
        [("from_clients", other_addresses(table), clients), ("from_peers", String::new(), peers)]
    {
        let ports = [ports].into_iter().filter(|ports| !ports.is_empty());
        let table = set_rule("meta l4proto . th dport vmap", ports, "");
        line(text, format_args!("chain {name} {{ {first}{table}}}"));
    }
    line(
        text,
        format_args!(
            "chain arriving {{ type nat hook prerouting priority -101; \
             iifname \"{TUNNEL}\" goto from_peers; {}fib daddr type local goto from_clients; }}",
            other_interfaces(table)
        ),
    );
    line(
        text,
        format_args!(
            "chain own {{ type nat hook output priority -101; \
             fib daddr type local goto from_clients; }}"
        ),
    );
}

/// Writes a chain that drops untranslated SYNs to published ports. A SYN that arrives while the
/// rules are replaced may miss both the old and the new rules. Dropping it makes the client
/// retransmit, whereas the kernel would refuse the connection.
fn missed_syn_chain(text: &mut String, table: &PortTargets) {
    let ports = table.clients.keys().filter(|port| port.0 == Protocol::Tcp);
    let first = "tcp flags & (syn | ack) == syn ct status & dnat == 0 tcp dport";
    let drop = set_rule(first, ports.map(|(_, port)| port), "drop");
    let elsewhere = other_addresses(table) + &other_interfaces(table);
    line(
        text,
        format_args!("chain missed {{ type filter hook input priority -2; {elsewhere}{drop}}}"),
    );
}

/// Drops replies outside the TCP window. They are not translated, so the client would reset the
/// connection.
fn invalid_reply_chain(text: &mut String, table: &PortTargets) {
    let all = table.clients.iter().chain(&table.peers);
    let targets = all.filter(|(port, _)| port.0 == Protocol::Tcp);
    let targets: BTreeSet<_> = targets.flat_map(|(_, targets)| targets).collect();
    let source = |(address, port): &Target| format!("{} . {port}", table.family.address(*address));
    let first = format!("ct state invalid {} saddr . tcp sport", table.family.nft());
    let drop = set_rule(&first, targets.into_iter().map(source), "drop");
    line(
        text,
        format_args!("chain untranslated {{ type filter hook prerouting priority -151; {drop}}}"),
    );
}

/// Marks each connection with its tunnel, so that replies return through it. Packets to tasks are
/// marked too, for engines that accept packets by mark.
fn marking_chains<'a>(
    text: &mut String,
    family: Family,
    peers: impl Iterator<Item = &'a Ipv4Addr>,
) {
    let marks = peers.map(|peer| format!("{} : {}", mac(*peer), mark(*peer)));
    let new = format!("iifname \"{TUNNEL}\" ct state new ct mark set ether saddr map");
    let (came_through, tasks) = (set_rule(&new, marks, ""), towards_tasks(family));
    let of_mesh = format!("ct mark and {MARK_MASK} == {MARK}");
    line(
        text,
        format_args!(
            "chain marking {{ type filter hook prerouting priority -150; {came_through}\
             iifname {tasks} ct direction reply {of_mesh} meta mark set ct mark; }}"
        ),
    );
    line(
        text,
        format_args!(
            "chain passing {{ type filter hook forward priority -2; \
             oifname {tasks} ct direction original {of_mesh} meta mark set {MARK}; }}"
        ),
    );
}

/// The addresses of the other machines.
fn machines(desired: &DesiredMesh<'_>, family: Family) -> BTreeSet<IpAddr> {
    let others = desired.mesh.nodes.iter().filter(|(node, _)| **node != desired.node);
    let addresses = others.flat_map(|(_, mesh_node)| {
        let ipv6 = mesh_node.ipv6_addresses.iter().copied().map(IpAddr::V6);
        ipv6.chain(mesh_node.host)
    });
    addresses.filter(|at| Family::of(*at) == family).collect()
}

/// Writes the SNAT rules for connections whose replies would otherwise be misrouted.
fn snat_chain(text: &mut String, family: Family, desired: &DesiredMesh<'_>, local: &Local) {
    let (ip, own) = (family.nft(), desired.mesh.nodes.get(&desired.node));
    // Prefer SNAT to masquerading. Masqueraded connections would end when the device is replaced to
    // turn encryption on or off.
    let as_own = own.map(|own| format!("snat to {}", family.address(own.address)));
    let as_own = as_own.unwrap_or_else(|| "masquerade".to_owned());
    // Translate the source if the client is another node, because a node drops incoming packets
    // that have its own address as their source.
    let to_peers = format!("oifname \"{TUNNEL}\" {ip} saddr");
    let to_peers = set_rule(&to_peers, machines(desired, family).iter(), &as_own);
    // Masquerade clients whose addresses lie in an overlay subnet, because a container would send
    // its replies to the overlay network.
    let of_mesh = format!("ct mark and {MARK_MASK} == {MARK}");
    let look_alike = format!("oifname {} {of_mesh} {ip} saddr", towards_tasks(family));
    let subnets = desired.subnets.iter().filter(|s| Family::of(s.base()) == family);
    let look_alike = set_rule(&look_alike, subnets, "masquerade");
    let (first, last) = match family {
        Family::V4 => (of_loopback(&as_own), between_containers(local)),
        // IPv6 needs no further rules, because `uplink` masquerades all traffic from tasks.
        Family::V6 => <_>::default(),
    };
    line(
        text,
        format_args!(
            "chain leaving {{ type nat hook postrouting priority 99; \
             {first}{to_peers}{look_alike}{last} }}"
        ),
    );
}

fn of_loopback(as_own: &str) -> String {
    format!(
        "ip saddr 127.0.0.0/8 oifname \"{TUNNEL}\" {as_own}; \
         ip saddr 127.0.0.0/8 oifname != \"lo\" masquerade; "
    )
}

fn between_containers(local: &Local) -> String {
    // Masquerade a task's connections to itself, because it drops packets from its own address.
    // Match them by address, because bridged packets have no input device.
    let own: BTreeSet<_> = local.values().map(|(at, _)| *at).collect();
    let own = own.iter().map(|at| format!("{at} . {at}"));
    let own = set_rule("ct status dnat ip saddr . ip daddr", own, "masquerade");
    // A container would reply directly to a neighbor on its bridge, bypassing NAT.
    let same = BRIDGES.map(|bridge| {
        format!("iifname \"{bridge}\" oifname \"{bridge}\" ct status dnat masquerade;")
    });
    own + &same.join(" ")
}

/// Restricts the tunnels to published ports.
fn guard_chains(text: &mut String) {
    for hook in ["input", "forward"] {
        line(
            text,
            format_args!(
                "chain {hook} {{ type filter hook {hook} priority -1; \
                 iifname != \"{TUNNEL}\" accept; ct state established,related accept; \
                 ct status dnat accept; drop; }}"
            ),
        );
    }
    // Let only translated connections enter the tunnel. Otherwise a container could reach a
    // localhost port through another node's tunnel address.
    line(
        text,
        format_args!(
            "chain entering {{ type filter hook forward priority -1; \
             oifname \"{TUNNEL}\" ct state new ct status & dnat == 0 drop; }}"
        ),
    );
}

/// Clamps the TCP segment size to the tunnels and to the client's link, in both directions. Many
/// clients never receive the ICMP errors that would tell them to send smaller packets.
fn mss_chains(text: &mut String, family: Family, path_mtu: u16) {
    let clamp = clamp_mss(family, path_mtu);
    line(
        text,
        format_args!(
            "chain fitting_in {{ type filter hook prerouting priority -150; \
             iifname \"{TUNNEL}\" {clamp} }}\n\
             chain fitting {{ type filter hook postrouting priority -150; \
             oifname \"{TUNNEL}\" {clamp} ct mark and {MARK_MASK} == {MARK} \
             tcp flags syn tcp option maxseg size set rt mtu; }}"
        ),
    );
}

/// Returns a pattern for the interfaces that lead to tasks.
fn towards_tasks(family: Family) -> String {
    let bridges = || list(BRIDGES.iter().map(|bridge| format!("\"{bridge}\"")));
    match family {
        Family::V4 => format!("{{ {} }}", bridges()),
        Family::V6 => format!("\"{}*\"", UPLINK_PREFIX),
    }
}

/// Keeps containers from reaching the host's loopback services while `route_localnet` is on.
pub(crate) fn localhost_guard() -> &'static str {
    "table ip swarmd_localhost\n\
     delete table ip swarmd_localhost\n\
     table ip swarmd_localhost { chain guarded { type filter hook prerouting priority -300; \
     iifname != \"lo\" ip daddr 127.0.0.0/8 drop; }; }\n"
}
