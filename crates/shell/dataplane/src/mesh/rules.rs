//! The rules that lead connections to published ports to tasks, as texts. Asks nothing, runs
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use overlay::Mesh;
use types::service::Protocol;
use types::{NodeId, TaskId};

use super::tunnel::{BRIDGES, FAR_ENDS, MARK, MARK_MASK, TUNNEL, Tunnels, far_end, mark, tunnels};
use crate::conntrack::Flow;
use crate::plane::Stage;
use crate::script::{line, list, mac};

const DNS_PORT: u32 = 53;

/// A published port.
pub(crate) type Port = (Protocol, u32);

/// Where a connection is led: an address and a port.
type Target = (Ipv4Addr, u32);

/// The tasks that run here, with their addresses.
pub(crate) type Local = BTreeMap<TaskId, (Ipv4Addr, Stage)>;

/// Where connections to each port are led from a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ways {
    /// Those of clients.
    pub(crate) clients: BTreeMap<Port, Vec<Target>>,
    /// Those that another node sends here.
    pub(crate) peers: BTreeMap<Port, Vec<Target>>,
    /// Ports whose only client is the node itself, at 127.0.0.1. One task that says so is enough.
    pub(crate) on_localhost: BTreeSet<Port>,
}

impl Ways {
    pub(crate) fn find(mesh: &Mesh, node: NodeId, local: &Local) -> Self {
        let mut ways = Self::default();
        // Where none serves, others may send here for one that did until a moment ago, or that
        // they heard of first.
        let mut spare = BTreeMap::new();
        let own = mesh.nodes.get(&node).map(|gate| gate.address);
        for (task, backend) in &mesh.backends {
            for port in backend.ports() {
                let key = (port.protocol, port.published_port);
                if port.is_on_localhost() {
                    ways.on_localhost.insert(key);
                }
                let target = if backend.node == node {
                    local.get(task).map(|(at, _)| (*at, port.target_port))
                } else {
                    let gate = mesh.nodes.get(&backend.node);
                    let gate = gate.filter(|gate| gate.host.is_some());
                    let end = own.zip(gate).map(|(own, gate)| far_end(own, gate.address));
                    end.map(|end| (end, port.published_port))
                };
                let Some(target) = target else { continue };
                if backend.serves {
                    ways.clients
                        .entry(key)
                        .or_insert_with(Vec::new)
                        .push(target);
                }
                if let Some((_, stage)) = local.get(task).filter(|_| backend.node == node) {
                    let way = match backend.serves {
                        true => ways.peers.entry(key).or_default(),
                        false => spare.entry((rank(*stage), key)).or_insert_with(Vec::new),
                    };
                    way.push(target);
                }
            }
        }
        for ((_, port), targets) in spare {
            ways.peers.entry(port).or_insert(targets);
        }
        ways
    }

    /// Those of UDP alone.
    pub(crate) fn of_udp(mut self) -> Self {
        for ways in [&mut self.clients, &mut self.peers] {
            ways.retain(|(protocol, _), _| *protocol == Protocol::Udp);
        }
        self
    }

    /// Whether a flow leads where no new one would, on a machine with these addresses.
    pub(crate) fn is_stale(&self, flow: &Flow, own: &[Ipv4Addr]) -> bool {
        let port = (Protocol::Udp, flow.asked.port().into());
        if flow.mark & MARK_MASK != MARK {
            // It began while nobody served.
            let is_open = match self.on_localhost.contains(&port) {
                true => *flow.asked.ip() == Ipv4Addr::LOCALHOST,
                false => own.contains(flow.asked.ip()),
            };
            let is_spared = is_local_resolver(*flow.asked.ip(), port.1);
            return self.clients.contains_key(&port) && is_open && !is_spared;
        }
        let ways = match flow.mark {
            MARK => &self.clients,
            _ => &self.peers,
        };
        let target = (*flow.target.ip(), flow.target.port().into());
        !ways.get(&port).is_some_and(|all| all.contains(&target))
    }
}

/// The lower, the more likely a task answers.
fn rank(stage: Stage) -> u8 {
    match stage {
        Stage::Listening => 0,
        Stage::Starting => 1,
        Stage::Stopping => 2,
    }
}

/// The rules of a node, given the addresses of the other machines and the subnets of its networks.
/// They replace all earlier ones in one step.
pub(crate) fn rules(
    mesh: &Mesh,
    node: NodeId,
    (hosts, subnets): (&Tunnels, &[String]),
    local: &Local,
) -> String {
    let mut text = no_rules();
    let ways = Ways::find(mesh, node, local);
    line(&mut text, format_args!("table ip swarmd_mesh {{"));
    guarded(&mut text);
    if ways.clients.is_empty() && ways.peers.is_empty() {
        line(&mut text, format_args!("}}"));
        return text;
    }
    let all = ways.clients.iter().chain(&ways.peers);
    let targets = all.flat_map(|((protocol, _), targets)| targets.iter().map(|t| (*protocol, *t)));
    for (protocol, (address, port)) in targets.collect::<BTreeSet<_>>() {
        let (name, protocol) = (target_chain(protocol, (address, port)), protocol.name());
        line(
            &mut text,
            format_args!("chain {name} {{ meta l4proto {protocol} dnat to {address}:{port}; }}"),
        );
    }
    let set_mark = format!("ct mark set {MARK}; ");
    let clients = choices(&mut text, ("client", &set_mark), &ways.clients);
    // Theirs say where they came from.
    let peers = choices(&mut text, ("peer", ""), &ways.peers);
    let elsewhere = elsewhere(&ways.on_localhost);
    entrances(&mut text, &clients, &peers, &elsewhere);
    missed(&mut text, &ways, &elsewhere);
    let tunnels = tunnels(mesh, node);
    marking(&mut text, tunnels.keys());
    let own = mesh.nodes.get(&node).map(|gate| gate.address);
    leaving(&mut text, own, hosts.values(), subnets, local);
    line(&mut text, format_args!("}}"));
    text
}

/// Keeps the packets of an encrypted mesh off the default route while its own routes are missing.
pub(crate) fn confined() -> String {
    let astray = format!("oifname != \"{TUNNEL}\" ct mark and {MARK_MASK} == {MARK}");
    format!(
        "table ip swarmd_mesh {{ chain confined {{ type filter hook postrouting priority -151; \
         {astray} ip daddr {FAR_ENDS}/18 drop; \
         {astray} ct mark != {MARK} ct direction reply drop; }}; }}\n"
    )
}

/// Takes the rules away.
pub(crate) fn no_rules() -> String {
    "table ip swarmd_mesh\ndelete table ip swarmd_mesh\n".to_owned()
}

fn target_chain(protocol: Protocol, (address, port): Target) -> String {
    let address = address.to_string().replace('.', "_");
    format!("to_{}_{address}_{port}", protocol.name())
}

/// Writes a chain for each port that chooses one of its targets, and returns which port has which.
fn choices(
    text: &mut String,
    (whose, first): (&str, &str),
    ways: &BTreeMap<Port, Vec<Target>>,
) -> String {
    let port = |((protocol, port), targets): (&Port, &Vec<Target>)| {
        let name = format!("{whose}_{}_{port}", protocol.name());
        let targets = targets
            .iter()
            .map(|target| target_chain(*protocol, *target));
        let targets = targets
            .enumerate()
            .map(|(n, chain)| format!("{n} : goto {chain}"));
        let (count, targets) = (targets.len(), list(targets));
        let choice = format_args!("numgen random mod {count} vmap {{ {targets} }};");
        line(text, format_args!("chain {name} {{ {first}{choice} }}"));
        format!("{} . {port} : goto {name}", protocol.name())
    };
    list(ways.iter().map(port))
}

/// What may fail to match: a rule about any of these, none if there are none.
fn about(rule: &str, members: impl Iterator<Item = impl ToString>, then: &str) -> String {
    match list(members.map(|member| member.to_string())) {
        none if none.is_empty() => none,
        members => format!("{rule} {{ {members} }} {then}; "),
    }
}

/// Whether an address and port belong to the machine's own resolver, such as systemd's at
/// 127.0.0.53. A published DNS server must not take the place of that on every node.
pub(crate) fn is_local_resolver(address: Ipv4Addr, port: u32) -> bool {
    port == DNS_PORT && address.is_loopback() && address != Ipv4Addr::LOCALHOST
}

/// The rules that leave a chain for connections that are none of the mesh's: those to the machine's
/// resolver, and those to a port of localhost at another address.
fn elsewhere(on_localhost: &BTreeSet<Port>) -> String {
    let ports = on_localhost.iter();
    let ports = ports.map(|(protocol, port)| format!("{} . {port}", protocol.name()));
    let of_localhost = about(
        "ip daddr != 127.0.0.1 meta l4proto . th dport",
        ports,
        "accept",
    );
    format!(
        "ip daddr 127.0.0.2-127.255.255.255 meta l4proto {{ tcp, udp }} th dport {DNS_PORT} \
         accept; {of_localhost}"
    )
}

/// The chains that new connections enter by, before those of the engine.
fn entrances(text: &mut String, clients: &str, peers: &str, elsewhere: &str) {
    for (name, first, ports) in [
        ("from_clients", elsewhere, clients),
        ("from_peers", "", peers),
    ] {
        let ways = about(
            "meta l4proto . th dport vmap",
            [ports].iter().filter(|p| !p.is_empty()),
            "",
        );
        line(text, format_args!("chain {name} {{ {first}{ways}}}"));
    }
    line(
        text,
        format_args!(
            "chain arriving {{ type nat hook prerouting priority -101; \
             iifname \"{TUNNEL}\" goto from_peers; fib daddr type local goto from_clients; }}"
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

/// A connection that begins while the rules are replaced may miss both. Dropped and not refused, it
/// is tried again.
fn missed(text: &mut String, ways: &Ways, elsewhere: &str) {
    let ports = ways.clients.keys().filter(|port| port.0 == Protocol::Tcp);
    let first = "tcp flags & (syn | ack) == syn ct status & dnat == 0 tcp dport";
    let drop = about(first, ports.map(|(_, port)| port), "drop");
    line(
        text,
        format_args!("chain missed {{ type filter hook input priority -2; {elsewhere}{drop}}}"),
    );
}

/// Notes through which tunnel a connection came, and has answers go back there.
fn marking<'a>(text: &mut String, peers: impl Iterator<Item = &'a Ipv4Addr>) {
    let marks = peers.map(|peer| format!("{} : {}", mac(*peer), mark(*peer)));
    let new = format!("iifname \"{TUNNEL}\" ct state new ct mark set ether saddr map");
    let (came_through, bridges) = (about(&new, marks, ""), bridges());
    line(
        text,
        format_args!(
            "chain marking {{ type filter hook prerouting priority -150; {came_through}\
             iifname {{ {bridges} }} ct direction reply ct mark and {MARK_MASK} == {MARK} \
             meta mark set ct mark; }}"
        ),
    );
}

/// Connections that this node has to seem to ask for itself, or the answer would go astray.
fn leaving<'a>(
    text: &mut String,
    own: Option<Ipv4Addr>,
    hosts: impl Iterator<Item = &'a Ipv4Addr>,
    subnets: &[String],
    local: &Local,
) {
    // Masqueraded connections would end when the device is replaced to turn encryption on or off.
    let as_own = own.map_or("masquerade".to_owned(), |own| format!("snat to {own}"));
    // A node drops what seems to come from itself.
    let to_peers = format!("oifname \"{TUNNEL}\" ip saddr");
    let to_peers = about(&to_peers, hosts, &as_own);
    // A container looks for such a client on its own network.
    let of_mesh = format!("ct mark and {MARK_MASK} == {MARK}");
    let look_alike = format!("oifname {{ {} }} {of_mesh} ip saddr", bridges());
    let look_alike = about(&look_alike, subnets.iter(), "masquerade");
    // A task drops what comes from its own address. Bridged, that has no input device to match.
    let own: BTreeSet<_> = local.values().map(|(at, _)| *at).collect();
    let own = own.iter().map(|at| format!("{at} . {at}"));
    let own = about("ct status dnat ip saddr . ip daddr", own, "masquerade");
    // A container answers its neighbour directly, who has asked somebody else.
    let same = BRIDGES.map(|bridge| {
        format!("iifname \"{bridge}\" oifname \"{bridge}\" ct status dnat masquerade;")
    });
    line(
        text,
        format_args!(
            "chain leaving {{ type nat hook postrouting priority 99; \
             ip saddr 127.0.0.0/8 oifname \"{TUNNEL}\" {as_own}; \
             ip saddr 127.0.0.0/8 oifname != \"lo\" masquerade; {to_peers}{look_alike}{own}{} }}",
            same.join(" ")
        ),
    );
}

/// Tunnels carry connections to published ports and nothing else, in packets that fit.
fn guarded(text: &mut String) {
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
    // Or a container could reach a port of localhost by another node's address in the tunnels.
    line(
        text,
        format_args!(
            "chain entering {{ type filter hook forward priority -1; \
             oifname \"{TUNNEL}\" ct state new ct status & dnat == 0 drop; }}"
        ),
    );
    line(
        text,
        format_args!(
            "chain fitting {{ type filter hook postrouting priority -150; \
             oifname \"{TUNNEL}\" tcp flags syn tcp option maxseg size set rt mtu; }}"
        ),
    );
}

fn bridges() -> String {
    list(BRIDGES.iter().map(|bridge| format!("\"{bridge}\"")))
}

/// Keeps containers from what listens to this machine alone, once its own connections to
/// `localhost` are let out to where tasks are.
pub(crate) fn localhost_guard() -> &'static str {
    "table ip swarmd_localhost\n\
     delete table ip swarmd_localhost\n\
     table ip swarmd_localhost { chain guarded { type filter hook prerouting priority -300; \
     iifname != \"lo\" ip daddr 127.0.0.0/8 drop; }; }\n"
}
