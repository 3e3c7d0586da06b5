//! The status of floating addresses, and the hosts that depend on one machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use cluster_state::State;
use ingress_entry::eligibility::{self, public_addresses};
use ingress_entry::floating::{self, Unfit};
use ingress_entry::records;
use types::ingress::address::{FloatingAddress, Health, Phase};
use types::{Node, NodeId, Refusal};
use wire::swarm::v1 as pb;

/// The number of standby nodes that a status names.
const STANDBY_MAX: usize = 50;

const ADD_NODE: &str = "bring up another entry node that can hold it";

/// How an address is doing.
struct Condition {
    health: Health,
    problem: Option<Refusal>,
}

/// The status of each floating address.
pub fn list(state: &State) -> Vec<pb::AddressStatus> {
    let addresses = state.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
    addresses.map(|address| describe(state, address)).collect()
}

fn describe(state: &State, address: &FloatingAddress) -> pb::AddressStatus {
    let mut standby: Vec<_> =
        floating::standby(state, address).map(|node| state.node_name(node.id)).collect();
    standby.sort();
    standby.truncate(STANDBY_MAX);

    let condition = condition_of(state, address, standby.is_empty());
    let Refusal { cause: problem, hint } =
        condition.problem.unwrap_or_else(|| Refusal::new("", ""));

    let provider = address.provider.as_ref();
    let holder = address.holder.filter(|id| state.nodes().contains(*id));
    pb::AddressStatus {
        address: address.address.to_string(),
        provider: provider.map_or("", |provider| provider.kind.name()).to_owned(),
        state: condition.health.name().to_owned(),
        holder: holder.map(|id| state.node_name(id)).unwrap_or_default(),
        standby,
        changed_at_ns: address.changed_at.0,
        reason: address.reason.lines().next().unwrap_or_default().to_owned(),
        problem,
        hint,
    }
}

/// `is_alone` tells whether no other node could take the address.
fn condition_of(state: &State, address: &FloatingAddress, is_alone: bool) -> Condition {
    if state.enabled_ingress().is_none() {
        return Condition { health: Health::Disabled, problem: None };
    }

    match address.phase {
        Phase::Active => condition_in_service(state, address, is_alone),
        Phase::Probing => Condition { health: Health::Probing, problem: None },
        Phase::Verifying => Condition { health: Health::Verifying, problem: None },
        Phase::Refused => Condition {
            health: Health::Refused,
            problem: Some(Refusal::from_message(&address.reason)),
        },
        Phase::Paused => Condition {
            health: Health::Paused,
            problem: Some(Refusal::new(
                "it does not move, because the cluster was restored and the original may still \
                 use it",
                "once the original cluster is gone, add the address again",
            )),
        },
    }
}

fn condition_in_service(state: &State, address: &FloatingAddress, is_alone: bool) -> Condition {
    let Some(holder) = address.holder.and_then(|id| state.nodes().get(id)) else {
        return Condition {
            health: Health::Unavailable,
            problem: Some(Refusal::new("its holder was removed", ADD_NODE)),
        };
    };

    let name = state.node_name(holder.id);
    let error = &address.routing.error;
    let rival = floating::report_of(state, address, holder.id).map_or("", |report| &report.rival);
    let fitness = floating::check(state, address, holder);

    let problem = if is_alone && let Err(why) = fitness {
        let cause = format!("its holder {name} {why}, and no other node can take over");
        Some(Refusal::new(cause, ADD_NODE))
    } else if !error.is_empty() {
        let hint = "the leader keeps trying; to change the credentials, add the address again";
        Some(Refusal::new(error, hint))
    } else if !rival.is_empty() {
        Some(Refusal::new(
            format!("another machine ({rival}) also answers for it"),
            "if that is a node whose swarmd is stopped, start swarmd there; otherwise, give that \
             machine a different address",
        ))
    } else if is_alone && has_several_servers(state) {
        Some(Refusal::new(format!("only node {name} can hold it"), ADD_NODE))
    } else {
        None
    };

    if floating::is_served(state, address) {
        return Condition { health: Health::Active, problem };
    }
    let is_stuck = match fitness {
        Err(why) => is_alone || matches!(why, Unfit::UnknownToProvider),
        Ok(()) => !error.is_empty(),
    };
    Condition { health: if is_stuck { Health::Unavailable } else { Health::Moving }, problem }
}

/// Returns the public addresses of each node that managed DNS records can list. Nodes behind one
/// router have the same addresses, and count once.
fn listable_addresses(state: &State) -> BTreeSet<Vec<IpAddr>> {
    state
        .nodes()
        .iter()
        .filter(|node| eligibility::check(state, node).is_ok())
        .map(|node| public_addresses(node))
        .filter(|addresses| !addresses.is_empty())
        .collect()
}

/// Returns the routed hosts that fail with the machine at which their names point.
///
/// The cluster does not resolve names. It assumes that they point at a floating address or at a
/// trusted load balancer if there is one.
pub fn unprotected_hosts(state: &State) -> Vec<&str> {
    let Some(ingress) = state.enabled_ingress() else {
        return Vec::new();
    };
    let has_floating_address = ingress.addresses.iter().any(|row| row.phase == Phase::Active);
    let has_load_balancer = !ingress.settings.trusted_proxies.is_empty();
    if !has_several_servers(state) || has_floating_address || has_load_balancer {
        return Vec::new();
    }

    let has_alternative = listable_addresses(state).len() > 1;
    let is_protected = |host: &str| {
        let is_local = host == "localhost" || host.ends_with(".localhost");
        let is_managed = records::manages(state, host) || records::is_pending(state, host);
        is_local || (has_alternative && is_managed)
    };
    let hosts = records::routed_hosts(state).into_iter();
    hosts.filter(|host| !is_protected(host)).collect()
}

/// Returns whether more than one node could receive visitors.
fn has_several_servers(state: &State) -> bool {
    state.nodes().iter().filter(|node| !node.is_witness()).count() > 1
}

/// Returns whether managed DNS records list a node, and could list another one instead.
pub(crate) fn can_leave_records(state: &State, node: &Node) -> bool {
    let addresses = public_addresses(node);
    let is_listed = records::routed_hosts(state)
        .into_iter()
        .filter_map(|host| state.enabled_ingress()?.managed_name(host))
        .any(|name| addresses.iter().any(|address| name.addresses.contains(address)));

    is_listed && listable_addresses(state).iter().any(|other| *other != addresses)
}

/// Predicts where the addresses of a node go. `after` is the state in which that node is down.
pub(crate) fn impacts(after: &State, lost: NodeId, has_leader: bool) -> Vec<pb::AddressImpact> {
    let Some(before) = after.enabled_ingress() else {
        return Vec::new();
    };
    let plan = if has_leader { floating::plan(after, after.time()) } else { None };
    let planned = plan.as_ref().unwrap_or(before);

    let mut impacts = Vec::new();
    for (old, new) in before.addresses.iter().zip(&planned.addresses) {
        if old.holder == Some(lost) {
            let successor = find_successor(new, lost, has_leader);
            impacts.push(pb::AddressImpact {
                address: new.address.to_string(),
                successor: successor.map(|id| after.node_name(id)).unwrap_or_default(),
                reason: successor.err().unwrap_or_default().to_owned(),
            });
        }
    }
    impacts
}

/// Returns the node that takes over a planned address, or why none does.
fn find_successor(
    planned: &FloatingAddress,
    lost: NodeId,
    has_leader: bool,
) -> Result<NodeId, &'static str> {
    if !has_leader {
        return Err("the cluster has no quorum");
    }
    if planned.phase == Phase::Paused {
        return Err("it is paused since a restore");
    }

    let successor = planned.holder.filter(|id| *id != lost).ok_or("no other node can hold it")?;
    if !planned.routing.error.is_empty() {
        return Err("calls to its provider fail");
    }
    Ok(successor)
}
