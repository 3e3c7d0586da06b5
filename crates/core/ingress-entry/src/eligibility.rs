//! Which nodes can serve visitors, and at which address the internet reaches them.

use std::fmt;
use std::net::IpAddr;

use cluster_state::State;
use types::ingress::Ingress;
use types::{Availability, Node, NodeRole, NodeState};

/// The node label with the node's public addresses, separated by commas.
pub const PUBLIC_ADDRESS_LABEL: &str = "swarm.public-address";

/// Why a node must not receive visitors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ineligible {
    /// The ingress is disabled.
    IngressDisabled,
    /// The node missed its heartbeats, or reported that its machine shuts down.
    Down,
    /// The constraints of the ingress do not select the node.
    NotEntry,
    /// The node is drained. Its proxy still answers.
    Drained,
    /// The node is about to reboot. Its proxy still answers.
    Rebooting,
    /// The node has not reported a proxy.
    NoProxy,
    /// The node's proxy reports a problem.
    ProxyFailing,
}

/// Completes a sentence that begins with the name of the node.
impl fmt::Display for Ineligible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IngressDisabled => "runs no proxy while the ingress is disabled",
            Self::Down => "is down",
            Self::NotEntry => "is not an entry node",
            Self::Drained => "is drained",
            Self::Rebooting => "is being rebooted",
            Self::NoProxy => "has not started its proxy",
            Self::ProxyFailing => "has a failing proxy",
        })
    }
}

/// Returns whether the constraints of the ingress select the node. They never select a witness.
pub fn is_entry(ingress: &Ingress, node: &Node) -> bool {
    !node.is_witness() && constraint::check_all(&ingress.settings.constraints, node)
}

/// Returns whether nothing about a node suggests that visitors can connect to it: it is a worker
/// behind NAT that has no public address, and has never had a visitor. By default, such a node is
/// an entry node like all others.
pub fn is_hidden_from_visitors(node: &Node) -> bool {
    node.role == NodeRole::Worker
        && node.is_behind_nat()
        && !node.conditions().has_visitors()
        && !node.spec.annotations.labels.contains_key(PUBLIC_ADDRESS_LABEL)
}

/// Checks whether a node may receive visitors.
///
/// A node stays eligible while a new leader waits for it, and while its daemon restarts, because
/// its proxy keeps running. So neither event moves any traffic. Use [`is_connected`] in addition
/// before you send traffic to a node that has none yet.
pub fn check(state: &State, node: &Node) -> Result<(), Ineligible> {
    let ingress = state.enabled_ingress().ok_or(Ineligible::IngressDisabled)?;
    match state.proxies().get(node.id) {
        _ if node.status.state == NodeState::Down => Err(Ineligible::Down),
        _ if !is_entry(ingress, node) => Err(Ineligible::NotEntry),
        _ if node.spec.availability == Availability::Drain => Err(Ineligible::Drained),
        _ if node.is_in_maintenance() => Err(Ineligible::Rebooting),
        None => Err(Ineligible::NoProxy),
        Some(proxy) if !proxy.problems.is_empty() => Err(Ineligible::ProxyFailing),
        Some(_) => Ok(()),
    }
}

/// Returns whether the node has a session with the leader.
pub fn is_connected(node: &Node) -> bool {
    node.status.state == NodeState::Ready
}

/// Parses the value of [`PUBLIC_ADDRESS_LABEL`]. The error is the entry that is not an address.
pub fn parse_public_addresses(label: &str) -> Result<Vec<IpAddr>, &str> {
    let entries = label.split([',', ' ']).filter(|entry| !entry.is_empty());
    entries
        .map(|entry| match entry.parse::<IpAddr>() {
            Ok(address) => Ok(address.to_canonical()),
            Err(_) => Err(entry),
        })
        .collect()
}

/// Returns the addresses at which visitors reach a node: those of its label, or else the address
/// at which the managers see it, if that is public. A node with an invalid label has none.
pub fn public_addresses(node: &Node) -> Vec<IpAddr> {
    match node.spec.annotations.labels.get(PUBLIC_ADDRESS_LABEL) {
        Some(label) => parse_public_addresses(label).unwrap_or_default(),
        None => {
            let seen = node.status.ip().map(|address| address.to_canonical());
            seen.into_iter().filter(|ip| is_public(*ip)).collect()
        }
    }
}

/// Returns whether an address is outside the private, shared, loopback and link-local ranges.
pub fn is_public(address: IpAddr) -> bool {
    let is_local = match address.to_canonical() {
        IpAddr::V4(v4) => {
            // 100.64.0.0/10 is for carrier-grade NAT, and VPNs such as Tailscale use it.
            let is_shared = v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64;
            v4.is_private() || v4.is_link_local() || v4.is_broadcast() || is_shared
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    !(is_local || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}
