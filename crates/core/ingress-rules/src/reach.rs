//! The ways from an entry node to another node's proxy, and what follows if none of them works.
//!
//! [`peer`] lists the ways for the routing table. Entry proxies try them, and their nodes report
//! the proxies that they cannot reach in an engine label. [`Unreached`] turns those reports into a
//! problem with its remedy, and [`is_cut_off`] into a verdict for releases. See "Unreachable nodes"
//! in `design/ingress.md`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use cluster_state::State;
use ingress_entry::eligibility::{PUBLIC_ADDRESS_LABEL, is_connected, is_entry};
use ingress_routes::Peer;
use types::ingress::{Ingress, IngressSettings, Proxy};
use types::{Capability, Node, NodeId, NodeState};

pub use ingress_entry::eligibility::is_hidden_from_visitors;

/// The number of entry nodes that a message names.
const NAMED_MAX: usize = 3;

/// Returns a node's address inside WireGuard, if its proxy uses it.
fn tunnel_address(node: &Node) -> Option<Ipv4Addr> {
    let tunnel = node.data_path.tunnel.as_ref()?;
    node.has(Capability::TunneledHop).then_some(tunnel.address)
}

/// Returns the HTTPS port of an entry node behind NAT, at the address that the managers see. If
/// visitors can enter there, so can the other proxies, even if no other port is open.
fn public_address(ingress: &Ingress, node: &Node) -> Option<SocketAddr> {
    let seen = node.status.ip()?.to_canonical();
    let is_offered =
        node.is_behind_nat() && node.has(Capability::TunneledHop) && is_entry(ingress, node);
    is_offered.then(|| SocketAddr::new(seen, ingress.settings.https_port))
}

/// Describes a proxy to the other proxies, or returns `None` if its node has no address.
pub fn peer(ingress: &Ingress, node: &Node, proxy: &Proxy) -> Option<Peer> {
    let listen_ip = proxy.address.ip();
    let mut candidates = if listen_ip.is_loopback() { Vec::new() } else { node.candidate_ips() };

    // A loopback address would lead the other proxies to themselves, so it remains only for a
    // cluster that lives on one machine.
    let seen = node.status.ip();
    let first = if listen_ip.is_unspecified() {
        let remote = seen.filter(|ip| !ip.to_canonical().is_loopback());
        remote.or(candidates.first().copied()).or(seen)?
    } else {
        listen_ip
    };
    candidates.retain(|ip| *ip != first.to_canonical());

    let with_port = |ip| SocketAddr::new(ip, proxy.address.port());
    Some(Peer {
        address: with_port(first),
        other_addresses: candidates.into_iter().map(with_port).collect(),
        tunnel_address: tunnel_address(node),
        public_address: public_address(ingress, node),
        fingerprint: proxy.fingerprint.clone(),
        is_entry: is_entry(ingress, node),
        is_expected: node.status.state != NodeState::Down && !proxy.fingerprint.is_empty(),
    })
}

/// A node that is up, and whose proxy some entry nodes cannot reach.
#[derive(Debug)]
pub struct Unreached<'a> {
    node: &'a Node,
    port: u16,
    entries: Vec<&'a Node>,
}

/// Returns the nodes that some entry node cannot reach.
pub fn unreached(state: &State) -> BTreeMap<NodeId, Unreached<'_>> {
    let mut found = BTreeMap::new();
    for entry in entry_nodes(state) {
        for id in entry.unreached_proxies() {
            let node = state.nodes().get(id).filter(|node| is_connected(node));
            let (Some(node), Some(proxy)) = (node, state.proxies().get(id)) else {
                continue;
            };

            let new = Unreached { node, port: proxy.address.port(), entries: Vec::new() };
            found.entry(id).or_insert(new).entries.push(entry);
        }
    }
    found
}

/// Returns the entry nodes that may have visitors.
fn entry_nodes(state: &State) -> impl Iterator<Item = &Node> {
    state.enabled_ingress().into_iter().flat_map(move |ingress| {
        state.nodes().iter().map(|node| &**node).filter(move |node| {
            node.status.state != NodeState::Down
                && state.proxies().contains(node.id)
                && is_entry(ingress, node)
        })
    })
}

/// Returns whether visitors may enter at an entry node. They also may at a hidden one, if the
/// operator has chosen the entry nodes, or trusts a proxy, which may be a tunnel that ends there.
fn may_have_visitors(state: &State, entry: &Node) -> bool {
    let has_chosen_ways_in = |settings: &IngressSettings| {
        !settings.constraints.is_empty() || !settings.trusted_proxies.is_empty()
    };
    !is_hidden_from_visitors(entry)
        || state.enabled_ingress().is_some_and(|ingress| has_chosen_ways_in(&ingress.settings))
}

/// Returns whether no visitor can reach the tasks of a node, because every entry node that has
/// visitors reports it. An entry node that reports nothing counts as reaching it.
pub fn is_cut_off(state: &State, unreached: &Unreached<'_>) -> bool {
    let has_reported = |entry: &Node| unreached.entries.iter().any(|other| other.id == entry.id);

    let mut with_visitors =
        entry_nodes(state).filter(|entry| may_have_visitors(state, entry)).peekable();
    with_visitors.peek().is_some() && with_visitors.all(has_reported)
}

impl Unreached<'_> {
    /// Says which entry nodes cannot reach the node, and at which port.
    pub fn describe(&self, state: &State) -> String {
        let named = self.entries.iter().take(NAMED_MAX);
        let mut entries =
            named.map(|entry| state.node_name(entry.id)).collect::<Vec<_>>().join(", ");
        if self.entries.len() > NAMED_MAX {
            entries.push_str(" and others");
        }

        let name = state.node_name(self.node.id);
        format!("the ingress of {entries} cannot reach node {name} at port {}/tcp", self.port)
    }

    /// Says what the operator can do about it.
    pub fn remedy(&self, state: &State) -> String {
        let repair = self.repair(state);
        if may_have_visitors(state, self.node) {
            return repair;
        }

        let name = state.node_name(self.node.id);
        format!(
            "{repair}; if visitors enter at {name} itself, put its public address into its label \
             {PUBLIC_ADDRESS_LABEL}"
        )
    }

    /// Says how to open a way to the node.
    fn repair(&self, state: &State) -> String {
        let name = state.node_name(self.node.id);
        let port = self.port;
        if !self.node.is_behind_nat() {
            return format!(
                "allow {port}/tcp from the entry nodes in the firewalls of {name}, and check that \
                 the address that it advertises is its own"
            );
        }

        let is_behind_other_router =
            |entry: &&Node| entry.is_behind_nat() && entry.status.ip() != self.node.status.ip();
        if tunnel_address(self.node).is_none() {
            format!(
                "{name} is behind NAT, so let the ingress use WireGuard with \
                 `swarmctl cluster update --encrypt-traffic`, or forward {port}/tcp to it"
            )
        } else if self.entries.iter().all(is_behind_other_router) {
            format!(
                "they are behind different NAT routers, so forward the WireGuard port to {name}, \
                 or limit the ingress to public nodes with --constraint"
            )
        } else {
            format!("{name} is behind NAT, so open the WireGuard port of the entry nodes to it")
        }
    }
}
