//! Warns of published ports that no node opens. They are allowed, because a floating address or a
//! new node may come later.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster_state::State;
use types::port_scope::{Bind, PortScope};
use types::{Node, ServiceSpec};

/// Returns one warning for each port scope that no node satisfies. A scope limits a published port
/// to an address, an interface or certain nodes.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    // A port's name encodes its scope. Later entries win in the map, so reversing keeps the first.
    let scoped = ports.rev().filter(|port| port.is_scoped());
    let first_of_each: BTreeMap<_, _> = scoped.map(|port| (&port.name, port)).collect();
    let warnings = first_of_each.into_values().filter_map(|port| {
        let why = why_closed(state, spec, &port.scope()?)?;
        Some(format!("port {} is closed: {why}", port.published_port))
    });
    warnings.collect()
}

fn why_closed(state: &State, spec: &ServiceSpec, scope: &PortScope) -> Option<String> {
    if matches!(scope.bind, Bind::Address(IpAddr::V6(_))) && !has_ipv6(state, spec) {
        return Some("an IPv6 address needs a network with --ipv6; attach the service".to_owned());
    }
    let nodes = state.nodes().iter().filter(|node| !node.is_witness());
    let mut nodes = nodes.filter(|node| constraint::check_all(&scope.constraints, node));
    let Some(first) = nodes.next() else {
        return Some(format!("no node matches {}", scope.constraints.join(" and ")));
    };
    let mut floating = state.ingress().into_iter().flat_map(|i| &i.addresses);
    let floats = floating.any(|row| scope.bind == Bind::Address(row.address));
    if floats || can_bind(first, &scope.bind) || nodes.any(|node| can_bind(node, &scope.bind)) {
        return None;
    }
    let which = if scope.constraints.is_empty() { "no node" } else { "no matching node" };
    Some(format!("{which} has {}; correct it, or the port opens when a node gets it", scope.bind))
}

fn has_ipv6(state: &State, spec: &ServiceSpec) -> bool {
    let mut targets = spec.attachments().iter().map(|attachment| attachment.target.as_str());
    targets.any(|target| {
        let by_id = target.parse().ok().and_then(|id| state.networks().get(id));
        let network = by_id.or_else(|| state.networks().by_name(target).next());
        // Do not warn about an unknown network, because the same deployment may create it.
        network.is_none_or(|network| network.has_external_ipv6())
    })
}

fn can_bind(node: &Node, bind: &Bind) -> bool {
    let links = node.data_path.links.as_deref();
    match bind {
        Bind::Any | Bind::Addresses(_) => true,
        Bind::Address(address) if address.is_loopback() => true,
        Bind::Address(address) => links.is_some_and(|links| links.addresses.contains(address)),
        Bind::Interface(name) => links.is_some_and(|links| links.interfaces.contains(name)),
    }
}
