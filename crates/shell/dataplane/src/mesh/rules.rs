//! Generates the nftables rules that forward published ports to tasks.
//!
//! A new connection passes these chains:
//!
//! ```text
//! arriving, own ─> from_clients ─> client_PROTOCOL_PORT ─┬─> to_PROTOCOL_ADDRESS_PORT ─> leaving
//! arriving      ─> from_peers   ─> peer_PROTOCOL_PORT   ─┘
//!                  finds the port  picks a target            DNAT                        SNAT
//! ```
//!
//! The other chains mark connections for their return path, restrict what the tunnels carry, and
//! drop packets that have missed NAT. See `design/networks.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use overlay::Mesh;
use types::port_scope::Bind;
use types::service::Protocol;

use super::DesiredMesh;
use super::targets::{LocalBackends, Port, PortTargets, Target};
use super::tunnel::{BRIDGES, FAR_ENDS, mark, tunnels};
use crate::family::Family;
use crate::host::DNS_PORT;
use crate::mtu::clamp_mss;
use crate::reserved::{MARK, MARK_MASK, TUNNEL, UPLINK_PREFIX};
use crate::script::{line, list, mac};

/// Returns the script that atomically replaces a node's rules for one family. `mesh` is the result
/// of [`DesiredMesh::with_underlay_hosts`].
pub(crate) fn render(
    table: &PortTargets,
    desired: &DesiredMesh<'_>,
    mesh: &Mesh,
    local: &LocalBackends,
) -> String {
    let family = table.family;
    let mut script = no_rules(family);
    line(&mut script, format_args!("table {} swarmd_mesh {{", family.nft()));

    write_guard_chains(&mut script);
    write_mss_chains(&mut script, family, desired.path_mtu);
    if desired.underlay.is_encrypted() {
        write_confinement_chain(&mut script, family);
    }

    if !table.clients.is_empty() || !table.peers.is_empty() {
        write_target_chains(&mut script, table);
        write_entry_chains(&mut script, table);
        write_missed_syn_chain(&mut script, table);
        write_invalid_reply_chain(&mut script, table);
        write_marking_chains(&mut script, family, tunnels(mesh, desired.node).keys());
        write_snat_chain(&mut script, family, desired, local);
    }

    line(&mut script, format_args!("}}"));
    script
}

/// Keeps the packets of an encrypted mesh off the default route while its own routes are missing.
fn write_confinement_chain(script: &mut String, family: Family) {
    let strays = format!("oifname != \"{TUNNEL}\" ct mark and {MARK_MASK} == {MARK}");
    let ip = family.nft();
    let far_ends = family.subnet(FAR_ENDS, 18);

    line(
        script,
        format_args!(
            "chain confined {{ type filter hook postrouting priority -151; \
             {strays} {ip} daddr {far_ends} drop; \
             {strays} ct mark != {MARK} ct direction reply drop; }}"
        ),
    );
}

/// Returns the script that deletes the rules.
pub(crate) fn no_rules(family: Family) -> String {
    let ip = family.nft();
    format!("table {ip} swarmd_mesh\ndelete table {ip} swarmd_mesh\n")
}

fn target_chain_name(protocol: Protocol, target: Target) -> String {
    let address = target.address.to_string().replace('.', "_");
    format!("to_{}_{address}_{}", protocol.name(), target.port)
}

/// Writes a chain for each target.
fn write_target_chains(script: &mut String, table: &PortTargets) {
    let targets: BTreeSet<_> = table
        .clients
        .iter()
        .chain(&table.peers)
        .flat_map(|(port, targets)| targets.iter().map(|target| (port.protocol, *target)))
        .collect();

    for (protocol, target) in targets {
        let name = target_chain_name(protocol, target);
        let protocol = protocol.name();
        let port = u16::try_from(target.port).unwrap_or_default();
        let to = SocketAddr::new(table.family.address(target.address), port);
        line(script, format_args!("chain {name} {{ meta l4proto {protocol} dnat to {to}; }}"));
    }
}

/// Writes a load balancing chain for each port, which begins with `preamble`. Returns the entries
/// of the map from ports to chains.
fn write_balancing_chains(
    script: &mut String,
    name_prefix: &str,
    preamble: &str,
    ports: &BTreeMap<Port, Vec<Target>>,
) -> Vec<String> {
    let mut entries = Vec::new();
    for (Port { protocol, number }, targets) in ports {
        let name = format!("{name_prefix}_{}_{number}", protocol.name());
        let count = targets.len();
        let jumps = list(targets.iter().enumerate().map(|(index, target)| {
            format!("{index} : goto {}", target_chain_name(*protocol, *target))
        }));
        let choice = format_args!("numgen random mod {count} vmap {{ {jumps} }};");

        line(script, format_args!("chain {name} {{ {preamble}{choice} }}"));
        entries.push(format!("{} . {number} : goto {name}", protocol.name()));
    }
    entries
}

/// Returns a rule that matches a set, or nothing for an empty set, which nftables rejects.
fn set_rule(selector: &str, members: impl Iterator<Item = impl ToString>, action: &str) -> String {
    let members = list(members.map(|member| member.to_string()));
    if members.is_empty() {
        return String::new();
    }
    format!("{selector} {{ {members} }} {action}; ")
}

/// Returns the rules that skip bound ports on other addresses or interfaces. `mismatch` builds the
/// test for a packet that does not match the binding.
fn exempt_bound_ports(table: &PortTargets, mismatch: impl Fn(&Bind) -> Option<String>) -> String {
    let mut ports_by_test: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (port, bind) in &table.bound {
        if let Some(test) = mismatch(bind) {
            let member = format!("{} . {}", port.protocol.name(), port.number);
            ports_by_test.entry(test).or_default().push(member);
        }
    }

    ports_by_test
        .into_iter()
        .map(|(test, ports)| {
            set_rule(&format!("{test} meta l4proto . th dport"), ports.iter(), "accept")
        })
        .collect()
}

/// Returns the rules that exempt connections from the mesh by address.
fn address_exemptions(table: &PortTargets) -> String {
    let ip = table.family.nft();
    let always_exempt = match table.family {
        Family::V4 => format!(
            "ip daddr 127.0.0.2-127.255.255.255 meta l4proto {{ tcp, udp }} th dport {DNS_PORT} \
             accept; "
        ),
        // Packets from loopback and link-local addresses cannot be routed to a task. A client of
        // `localhost` is refused on `::1`, and falls back to 127.0.0.1.
        Family::V6 => "ip6 saddr { ::1, fe80::/10 } accept; ".to_owned(),
    };

    let mismatch = |bind: &Bind| match bind {
        Bind::Address(address) => Some(format!("{ip} daddr != {address}")),
        Bind::Addresses(addresses) => {
            Some(format!("{ip} daddr != {{ {} }}", list(addresses.iter().map(IpAddr::to_string))))
        }
        Bind::Any | Bind::Interface(_) => None,
    };
    always_exempt + &exempt_bound_ports(table, mismatch)
}

/// Returns the rules that exempt connections from the mesh by input interface.
fn interface_exemptions(table: &PortTargets) -> String {
    exempt_bound_ports(table, |bind| match bind {
        Bind::Interface(name) => Some(format!("iifname != \"{name}\"")),
        Bind::Any | Bind::Address(_) | Bind::Addresses(_) => None,
    })
}

/// Writes the DNAT entry chains, which run before those of the engine.
fn write_entry_chains(script: &mut String, table: &PortTargets) {
    let set_mark = format!("ct mark set {MARK}; ");
    let client_ports = write_balancing_chains(script, "client", &set_mark, &table.clients);
    // Connections from peers keep the mark of their tunnel.
    let peer_ports = write_balancing_chains(script, "peer", "", &table.peers);

    write_port_lookup_chain(script, "from_clients", &address_exemptions(table), &client_ports);
    write_port_lookup_chain(script, "from_peers", "", &peer_ports);

    line(
        script,
        format_args!(
            "chain arriving {{ type nat hook prerouting priority -101; \
             iifname \"{TUNNEL}\" goto from_peers; {}fib daddr type local goto from_clients; }}",
            interface_exemptions(table)
        ),
    );

    line(
        script,
        format_args!(
            "chain own {{ type nat hook output priority -101; \
             fib daddr type local goto from_clients; }}"
        ),
    );
}

/// Writes a chain that sends each connection to the load balancing chain of its port.
fn write_port_lookup_chain(script: &mut String, name: &str, exemptions: &str, ports: &[String]) {
    let lookup = set_rule("meta l4proto . th dport vmap", ports.iter(), "");
    line(script, format_args!("chain {name} {{ {exemptions}{lookup}}}"));
}

/// Writes a chain that drops untranslated SYNs to published ports. A SYN that arrives while the
/// rules are replaced may miss both the old and the new rules. Dropping it makes the client
/// retransmit, whereas the kernel would refuse the connection.
fn write_missed_syn_chain(script: &mut String, table: &PortTargets) {
    let ports = table.clients.keys().filter(|port| port.protocol == Protocol::Tcp);
    let selector = "tcp flags & (syn | ack) == syn ct status & dnat == 0 tcp dport";
    let drop = set_rule(selector, ports.map(|port| port.number), "drop");
    let exemptions = address_exemptions(table) + &interface_exemptions(table);

    line(
        script,
        format_args!("chain missed {{ type filter hook input priority -2; {exemptions}{drop}}}"),
    );
}

/// Drops replies outside the TCP window. They are not translated, so the client would reset the
/// connection.
fn write_invalid_reply_chain(script: &mut String, table: &PortTargets) {
    let targets: BTreeSet<_> = table
        .clients
        .iter()
        .chain(&table.peers)
        .filter(|(port, _)| port.protocol == Protocol::Tcp)
        .flat_map(|(_, targets)| targets)
        .collect();
    let sources = targets
        .into_iter()
        .map(|target| format!("{} . {}", table.family.address(target.address), target.port));
    let selector = format!("ct state invalid {} saddr . tcp sport", table.family.nft());
    let drop = set_rule(&selector, sources, "drop");

    line(
        script,
        format_args!("chain untranslated {{ type filter hook prerouting priority -151; {drop}}}"),
    );
}

/// Marks each connection with its tunnel, so that replies return through it. Packets to tasks are
/// marked too, for engines that accept packets by mark.
fn write_marking_chains<'a>(
    script: &mut String,
    family: Family,
    peers: impl Iterator<Item = &'a Ipv4Addr>,
) {
    let marks = peers.map(|peer| format!("{} : {}", mac(*peer), mark(*peer)));
    let selector = format!("iifname \"{TUNNEL}\" ct state new ct mark set ether saddr map");
    let mark_by_peer = set_rule(&selector, marks, "");
    let tasks = task_interfaces(family);
    let has_mark = format!("ct mark and {MARK_MASK} == {MARK}");

    line(
        script,
        format_args!(
            "chain marking {{ type filter hook prerouting priority -150; {mark_by_peer}\
             iifname {tasks} ct direction reply {has_mark} meta mark set ct mark; }}"
        ),
    );

    line(
        script,
        format_args!(
            "chain passing {{ type filter hook forward priority -2; \
             oifname {tasks} ct direction original {has_mark} meta mark set {MARK}; }}"
        ),
    );
}

/// The addresses of the other machines.
fn other_node_addresses(desired: &DesiredMesh<'_>, family: Family) -> BTreeSet<IpAddr> {
    let others = desired.mesh.nodes.iter().filter(|(node, _)| **node != desired.node);
    let addresses = others.flat_map(|(_, mesh_node)| {
        let ipv6 = mesh_node.ipv6_addresses.iter().copied().map(IpAddr::V6);
        ipv6.chain(mesh_node.host)
    });
    addresses.filter(|address| Family::of(*address) == family).collect()
}

/// Writes the SNAT rules for connections whose replies would otherwise be misrouted.
fn write_snat_chain(
    script: &mut String,
    family: Family,
    desired: &DesiredMesh<'_>,
    local: &LocalBackends,
) {
    let ip = family.nft();

    // Prefer SNAT to masquerading. Masqueraded connections would end when the device is replaced to
    // turn encryption on or off.
    let snat = match desired.mesh.nodes.get(&desired.node) {
        Some(this_node) => format!("snat to {}", family.address(this_node.address)),
        None => "masquerade".to_owned(),
    };

    // Translate the source if the client is another node, because a node drops incoming packets
    // that have its own address as their source.
    let selector = format!("oifname \"{TUNNEL}\" {ip} saddr");
    let from_nodes = set_rule(&selector, other_node_addresses(desired, family).iter(), &snat);

    // Masquerade clients whose addresses lie in an overlay subnet, because a container would send
    // its replies to the overlay network.
    let has_mark = format!("ct mark and {MARK_MASK} == {MARK}");
    let selector = format!("oifname {} {has_mark} {ip} saddr", task_interfaces(family));
    let subnets = desired.subnets.iter().filter(|subnet| Family::of(subnet.base()) == family);
    let from_subnets = set_rule(&selector, subnets, "masquerade");

    let (from_loopback, from_containers) = match family {
        Family::V4 => (loopback_snat(&snat), container_snat(local)),
        // IPv6 needs no further rules, because `uplink` masquerades all traffic from tasks.
        Family::V6 => (String::new(), String::new()),
    };

    line(
        script,
        format_args!(
            "chain leaving {{ type nat hook postrouting priority 99; \
             {from_loopback}{from_nodes}{from_subnets}{from_containers} }}"
        ),
    );
}

fn loopback_snat(snat: &str) -> String {
    format!(
        "ip saddr 127.0.0.0/8 oifname \"{TUNNEL}\" {snat}; \
         ip saddr 127.0.0.0/8 oifname != \"lo\" masquerade; "
    )
}

fn container_snat(local: &LocalBackends) -> String {
    // Masquerade a task's connections to itself, because it drops packets from its own address.
    // Match them by address, because bridged packets have no input device.
    let addresses: BTreeSet<_> = local.values().map(|backend| backend.address).collect();
    let pairs = addresses.iter().map(|address| format!("{address} . {address}"));
    let to_itself = set_rule("ct status dnat ip saddr . ip daddr", pairs, "masquerade");

    // A container would reply directly to a neighbor on its bridge, bypassing NAT.
    let to_neighbors = BRIDGES.map(|bridge| {
        format!("iifname \"{bridge}\" oifname \"{bridge}\" ct status dnat masquerade;")
    });
    to_itself + &to_neighbors.join(" ")
}

/// Restricts the tunnels to published ports.
fn write_guard_chains(script: &mut String) {
    for hook in ["input", "forward"] {
        line(
            script,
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
        script,
        format_args!(
            "chain entering {{ type filter hook forward priority -1; \
             oifname \"{TUNNEL}\" ct state new ct status & dnat == 0 drop; }}"
        ),
    );
}

/// Clamps the TCP segment size to the tunnels and to the client's link, in both directions. Many
/// clients never receive the ICMP errors that would tell them to send smaller packets.
fn write_mss_chains(script: &mut String, family: Family, path_mtu: u16) {
    let clamp = clamp_mss(family, path_mtu);
    line(
        script,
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
fn task_interfaces(family: Family) -> String {
    match family {
        Family::V4 => {
            let bridges = list(BRIDGES.iter().map(|bridge| format!("\"{bridge}\"")));
            format!("{{ {bridges} }}")
        }
        Family::V6 => format!("\"{UPLINK_PREFIX}*\""),
    }
}

/// Keeps containers from reaching the host's loopback services while `route_localnet` is on.
pub(crate) fn localhost_guard() -> &'static str {
    "table ip swarmd_localhost\n\
     delete table ip swarmd_localhost\n\
     table ip swarmd_localhost { chain guarded { type filter hook prerouting priority -300; \
     iifname != \"lo\" ip daddr 127.0.0.0/8 drop; }; }\n"
}
