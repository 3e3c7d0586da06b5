//! The status of floating addresses, and the hosts that depend on one machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use cluster_state::State;
use ingress_entry::eligibility::{self, public_addresses};
use ingress_entry::floating::{self, Unfit};
use ingress_entry::records;
use types::ingress::Ingress;
use types::ingress::address::{FloatingAddress, Phase};
use types::{Node, NodeId};
use wire::swarm::v1 as pb;

/// The number of standby nodes that a status names.
const STANDBY_MAX: usize = 50;

/// The state of an address whose holder cannot serve it, and that no other node can take.
pub(crate) const UNAVAILABLE: &str = "unavailable";

const ADD_NODE: &str = "bring up another entry node that can hold it";

/// The status of each floating address.
pub fn list(state: &State) -> Vec<pb::AddressStatus> {
    let all = state.ingress().into_iter().flat_map(|i| &i.addresses);
    all.map(|address| of_address(state, address)).collect()
}

fn of_address(state: &State, address: &FloatingAddress) -> pb::AddressStatus {
    let standby = floating::standby(state, address).map(|node| state.node_name(node.id));
    let mut standby: Vec<_> = standby.collect();
    standby.sort();
    standby.truncate(STANDBY_MAX);
    let (name, problem) = match address.phase {
        _ if state.enabled_ingress().is_none() => ("disabled", String::new()),
        Phase::Active => in_service(state, address, standby.is_empty()),
        Phase::Paused => (address.phase.name(), PAUSED.to_owned()),
        Phase::Refused => (address.phase.name(), address.reason.clone()),
        Phase::Probing | Phase::Verifying => (address.phase.name(), String::new()),
    };
    let (problem, hint) = problem.split_once("\nhint: ").unwrap_or((&problem, ""));
    let provider = address.provider.as_ref();
    let holder = address.holder.filter(|id| state.nodes().contains(*id));
    pb::AddressStatus {
        address: address.address.to_string(),
        provider: provider.map_or("", |p| p.kind.name()).to_owned(),
        state: name.to_owned(),
        holder: holder.map(|id| state.node_name(id)).unwrap_or_default(),
        standby,
        changed_at_ns: address.changed_at.0,
        reason: address.reason.lines().next().unwrap_or_default().to_owned(),
        problem: problem.to_owned(),
        hint: hint.to_owned(),
    }
}

const PAUSED: &str = "it does not move, because the cluster was restored and the original may \
                      still use it\nhint: once the original cluster is gone, add the address again";

/// Returns the state of an active address, and its problem with a hint.
fn in_service(state: &State, address: &FloatingAddress, is_alone: bool) -> (&'static str, String) {
    let Some(holder) = address.holder.and_then(|id| state.nodes().get(id)) else {
        return (UNAVAILABLE, format!("its holder was removed\nhint: {ADD_NODE}"));
    };
    let (name, error) = (state.node_name(holder.id), &address.routing.error);
    let is_served = floating::is_served(state, address);
    let report = floating::report_of(state, address, holder.id);
    let rival = report.map_or("", |report| &report.rival);
    let verdict = floating::check(state, address, holder);
    let problem = match verdict {
        Err(why) if is_alone => {
            format!("its holder {name} {why}, and no other node can take over\nhint: {ADD_NODE}")
        }
        _ if !error.is_empty() => format!(
            "{error}\nhint: the leader keeps trying; to change the credentials, add the address \
             again"
        ),
        _ if !rival.is_empty() => format!(
            "another machine ({rival}) also answers for it\nhint: if that is a node whose swarmd \
             is stopped, start swarmd there; otherwise, give that machine a different address"
        ),
        _ if is_alone && state.nodes().len() > 1 => {
            format!("only node {name} can hold it\nhint: {ADD_NODE}")
        }
        _ => String::new(),
    };
    let is_stuck = match verdict {
        Err(why) => is_alone || matches!(why, Unfit::UnknownToProvider),
        Ok(()) => !error.is_empty(),
    };
    let name = match (is_served, is_stuck) {
        (true, _) => "active",
        (false, true) => UNAVAILABLE,
        (false, false) => "moving",
    };
    (name, problem)
}

/// Returns the public addresses of each node that managed DNS records can list. Nodes behind one
/// router have the same addresses, and count once.
fn listable(state: &State) -> BTreeSet<Vec<IpAddr>> {
    let nodes = state.nodes().iter();
    let eligible = nodes.filter(|node| eligibility::check(state, node).is_ok());
    let all = eligible.map(|node| public_addresses(node));
    all.filter(|addresses| !addresses.is_empty()).collect()
}

/// Returns the routed hosts that fail with the machine at which their names point.
///
/// The cluster does not resolve names. It assumes that they point at a floating address or at a
/// trusted load balancer if there is one.
pub fn unprotected_hosts(state: &State) -> Vec<&str> {
    let floats = |ingress: &Ingress| ingress.addresses.iter().any(|a| a.phase == Phase::Active);
    let ingress = state.enabled_ingress().filter(|_| state.nodes().len() > 1);
    let ingress = ingress.filter(|i| i.settings.trusted_proxies.is_empty() && !floats(i));
    if ingress.is_none() {
        return Vec::new();
    }
    let has_alternative = listable(state).len() > 1;
    let is_protected = |host: &str| {
        let is_local = host == "localhost" || host.ends_with(".localhost");
        let is_managed = records::manages(state, host) || records::is_pending(state, host);
        is_local || (has_alternative && is_managed)
    };
    let hosts = records::routed_hosts(state).into_iter();
    hosts.filter(|host| !is_protected(host)).collect()
}

/// Returns whether managed DNS records list a node, and could list another one instead.
pub(crate) fn can_leave_records(state: &State, node: &Node) -> bool {
    let (own, hosts) = (public_addresses(node), records::routed_hosts(state));
    let hosts = hosts.into_iter();
    let mut names = hosts.filter_map(|host| state.enabled_ingress()?.managed_name(host));
    names.any(|name| own.iter().any(|address| name.addresses.contains(address)))
        && listable(state).iter().any(|other| *other != own)
}

/// Predicts where the addresses of a node go. `after` is the state in which that node is down.
pub(crate) fn impacts(after: &State, lost: NodeId, has_leader: bool) -> Vec<pb::AddressImpact> {
    let Some(before) = after.enabled_ingress() else {
        return Vec::new();
    };
    let planned = floating::plan(after, after.time()).filter(|_| has_leader);
    let planned = planned.as_ref().unwrap_or(before);
    let pairs = before.addresses.iter().zip(&planned.addresses);
    let held = pairs.filter(|(old, _)| old.holder == Some(lost));
    let impact = |(_, new): (_, &FloatingAddress)| {
        let successor = new.holder.filter(|id| *id != lost);
        let (successor, reason) = match successor {
            _ if !has_leader => (None, "the cluster has no quorum"),
            _ if new.phase == Phase::Paused => (None, "it is paused since a restore"),
            None => (None, "no other node can hold it"),
            Some(_) if !new.routing.error.is_empty() => (None, "calls to its provider fail"),
            Some(id) => (Some(after.node_name(id)), ""),
        };
        pb::AddressImpact {
            address: new.address.to_string(),
            successor: successor.unwrap_or_default(),
            reason: reason.to_owned(),
        }
    };
    held.map(impact).collect()
}
