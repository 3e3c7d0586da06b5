//! The leader's decisions about floating addresses. See `design/floating-addresses.md`.
//!
//! [`plan`] reads only the cluster state, so a new leader continues where the old one stopped.

mod admission;
mod cuts;
mod fitness;
pub mod keeper;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cluster_state::State;
use types::ingress::Ingress;
use types::ingress::address::{
    AddressAssignment, AddressState, Duty, FloatingAddress, Phase, Provider,
};
use types::reboot::Step;
use types::{Node, NodeId, Timestamp};

use self::fitness::{Tier, tier};
pub use self::fitness::{Unfit, check, report_of};
use crate::eligibility::{is_connected, is_entry};

/// The number of former holders that an address remembers.
const FORMER_HOLDERS_MAX: usize = 8;

/// How long a reboot waits for a holder that does not report its address as drained.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

/// How long an address stays where it is before a cut may send it back to a former holder.
const RETURN_DELAY: Duration = Duration::from_secs(600);

/// Returns a new address, which has not passed its checks yet.
pub fn probing(
    address: IpAddr,
    provider: Option<Provider>,
    generation: u64,
    now: Timestamp,
) -> FloatingAddress {
    FloatingAddress {
        address,
        provider,
        phase: Phase::Probing,
        generation,
        holder: None,
        counter: 0,
        former_holders: Vec::new(),
        changed_at: now,
        reason: "added".to_owned(),
        routing: <_>::default(),
    }
}

/// Returns the ingress with the changes that are due, or `None` if there are none.
pub fn plan(state: &State, now: Timestamp) -> Option<Ingress> {
    let old = state.enabled_ingress()?;
    let mut addresses = old.addresses.clone();
    // Each decision sees the earlier ones, so that addresses that move together spread out.
    for at in 0..addresses.len() {
        let mut address = addresses[at].clone();
        advance(state, &addresses, &mut address, now);
        addresses[at] = address;
    }
    (addresses != old.addresses).then(|| Ingress { addresses, ..Ingress::clone(old) })
}

/// Returns whether a timeout may make a change due, even if the cluster state does not change.
pub fn is_waiting(state: &State) -> bool {
    let mut all = state.enabled_ingress().into_iter().flat_map(|i| &i.addresses);
    all.any(|address| {
        matches!(address.phase, Phase::Probing | Phase::Verifying)
            || drain_deadline(state, address).is_some()
            || unreachable_from_holder(state, address).is_some()
    })
}

/// Returns when an address moves at the latest if its holder is about to reboot. The time that a
/// provider takes is unknown, so its addresses are not drained.
fn drain_deadline(state: &State, address: &FloatingAddress) -> Option<Timestamp> {
    let holder = state.nodes().get(address.holder?)?;
    let turn = state.cluster()?.reboots.run.as_ref()?.turn.as_ref()?;

    // A holder that has yet to connect to a new leader still serves its visitors.
    let is_working = tier(state, address, holder) != Tier::Unusable
        && state.proxies().get(holder.id).is_some_and(|proxy| proxy.problems.is_empty());
    let is_draining = holder.reboot.maintenance == Some(Step::HandOver)
        && is_working
        && address.provider.is_none()
        && standby(state, address).next().is_some();
    is_draining.then(|| turn.since.plus(DRAIN_TIMEOUT))
}

/// Returns whether the holder is still finishing its requests before a reboot.
fn awaits_drain(state: &State, address: &FloatingAddress, now: Timestamp) -> bool {
    let Some(holder) = address.holder.and_then(|id| state.nodes().get(id)) else {
        return false;
    };
    let is_serving = report_of(state, address, holder.id).is_some_and(|report| {
        // A holder without a session may accept connections again, and cannot report that.
        let is_drained = report.is_drained && is_connected(holder);
        report.state == AddressState::Holding && !is_drained
    });
    is_serving && drain_deadline(state, address).is_some_and(|deadline| now < deadline)
}

fn advance(
    state: &State,
    addresses: &[FloatingAddress],
    address: &mut FloatingAddress,
    now: Timestamp,
) {
    match address.phase {
        Phase::Probing => admission::probe(state, addresses, address, now),
        Phase::Verifying => {
            fail_over(state, addresses, address, now);
            admission::verify(state, address, now);
        }
        Phase::Active if awaits_drain(state, address, now) => {}
        Phase::Active => {
            fail_over(state, addresses, address, now);
            avoid_cut(state, addresses, address, now);
        }
        Phase::Paused => {
            resume_if_held(state, address, now);
            // The node that has kept the address may not be eligible any more.
            if address.phase == Phase::Active {
                fail_over(state, addresses, address, now);
            }
        }
        Phase::Refused => {}
    }
}

/// Moves the address if another node is in a better tier than its holder.
fn fail_over(
    state: &State,
    all: &[FloatingAddress],
    address: &mut FloatingAddress,
    now: Timestamp,
) {
    let holder = address.holder.and_then(|id| state.nodes().get(id));
    let current = holder.map_or(Tier::Unusable, |node| tier(state, address, node));
    if current == Tier::Eligible {
        return;
    }
    let better = successor(state, all, address).filter(|n| tier(state, address, n) < current);
    let Some(next) = better else {
        return;
    };
    let reason = match holder.map(|node| (node.id, check(state, address, node))) {
        Some((id, Err(why))) => format!("{} {why}", state.node_name(id)),
        _ => "its holder was removed".to_owned(),
    };
    assign(address, next.id, reason, now);
}

/// Returns a node that the holder of an address cannot reach.
fn unreachable_from_holder(state: &State, address: &FloatingAddress) -> Option<NodeId> {
    cuts::confirmed_peer(state, state.nodes().get(address.holder?)?)
}

/// Moves the address from a holder that cannot reach some node to an eligible one that reaches all.
fn avoid_cut(
    state: &State,
    all: &[FloatingAddress],
    address: &mut FloatingAddress,
    now: Timestamp,
) {
    let Some((holder, peer)) = address.holder.zip(unreachable_from_holder(state, address)) else {
        return;
    };
    let Some(next) = successor(state, all, address) else {
        return;
    };

    let is_better = tier(state, address, next) == Tier::Eligible
        && !cuts::affected_nodes(state).contains(&next.id);
    // Each move breaks connections, so links that fail in turn must not pass the address around.
    let is_too_soon =
        address.former_holders.contains(&next.id) && now < address.changed_at.plus(RETURN_DELAY);
    if is_better && !is_too_soon {
        let reason = format!("{} cannot reach {}", state.node_name(holder), state.node_name(peer));
        assign(address, next.id, reason, now);
    }
}

/// Returns the node that would take an address over from its holder.
///
/// Nodes that reach all others come first. Among them, a node that has lost the address ranks
/// behind all that have not. So flapping nodes cannot pass it back and forth while a stable node
/// exists.
pub fn successor<'a>(
    state: &'a State,
    all: &[FloatingAddress],
    address: &FloatingAddress,
) -> Option<&'a Node> {
    let others = state.nodes().iter().map(|node| &**node);
    let others = others.filter(|node| is_connected(node) && Some(node.id) != address.holder);
    let cut_off = cuts::affected_nodes(state);
    let rank = |node: &Node| {
        let lost = address.former_holders.iter().position(|id| *id == node.id);
        let held = all.iter().filter(|other| other.holder == Some(node.id));
        (tier(state, address, node), cut_off.contains(&node.id), lost, held.count(), node.id)
    };
    let best = others.min_by_key(|node| rank(node))?;
    (tier(state, address, best) != Tier::Unusable).then_some(best)
}

/// Returns the eligible nodes that could take an address over from its holder.
pub fn standby<'a>(
    state: &'a State,
    address: &'a FloatingAddress,
) -> impl Iterator<Item = &'a Node> {
    let nodes = state.nodes().iter().map(|node| &**node);
    nodes.filter(move |node| Some(node.id) != address.holder && check(state, address, node).is_ok())
}

fn assign(address: &mut FloatingAddress, node: NodeId, reason: String, now: Timestamp) {
    let former = &mut address.former_holders;
    former.extend(address.holder.replace(node));
    former.retain(|id| *id != node);
    former.drain(..former.len().saturating_sub(FORMER_HOLDERS_MAX));
    count(address, now);
    (address.changed_at, address.reason) = (now, reason);
}

/// Raises the counter. It follows the clock, so that it also grows across a restore or a removal.
fn count(address: &mut FloatingAddress, now: Timestamp) {
    address.counter = address.counter.saturating_add(1).max(now.secs());
}

fn enter(address: &mut FloatingAddress, phase: Phase, reason: &str, now: Timestamp) {
    (address.phase, address.changed_at) = (phase, now);
    reason.clone_into(&mut address.reason);
}

/// Pauses an address in a restored cluster state, because the original cluster may still run.
pub fn pause(address: &mut FloatingAddress, now: Timestamp) {
    if address.phase != Phase::Refused {
        enter(address, Phase::Paused, "the cluster was restored", now);
        address.generation += 1;
    }
}

/// Resumes a paused address that a provider routes, and has the provider told again.
pub fn resume(address: &mut FloatingAddress, now: Timestamp) {
    enter(address, Phase::Active, "resumed", now);
    count(address, now);
}

/// A node that has the address on its link and a session here proves that this is not a copy.
fn resume_if_held(state: &State, address: &mut FloatingAddress, now: Timestamp) {
    let holds = |node: &Node| {
        let report = report_of(state, address, node.id);
        is_connected(node) && report.is_some_and(|report| report.state == AddressState::Holding)
    };
    let found = state.nodes().iter().find(|node| holds(node));
    if let (Some(node), None) = (found, &address.provider) {
        let reason = format!("{} kept it during the restore", state.node_name(node.id));
        assign(address, node.id, reason, now);
        address.phase = Phase::Active;
    }
}

/// Returns what a node does with each floating address. It removes all others.
pub fn assignments(state: &State, node: NodeId) -> Vec<AddressAssignment> {
    let node = state.nodes().get(node).filter(|node| !node.is_witness());
    let (Some(ingress), Some(node)) = (state.enabled_ingress(), node) else {
        return Vec::new();
    };
    let assignment = |address: &FloatingAddress| {
        Some(AddressAssignment {
            address: address.address,
            generation: address.generation,
            duty: duty(state, ingress, address, node)?,
        })
    };
    ingress.addresses.iter().filter_map(assignment).collect()
}

fn duty(state: &State, ingress: &Ingress, address: &FloatingAddress, node: &Node) -> Option<Duty> {
    let is_holder = address.holder == Some(node.id);
    let is_routed = address.provider.is_some();
    let must_drain =
        || drain_deadline(state, address).is_some() && standby(state, address).any(is_connected);

    Some(match address.phase {
        Phase::Refused => return None,
        Phase::Probing => Duty::Probe,
        Phase::Paused => Duty::Keep,
        Phase::Verifying | Phase::Active if is_holder && is_routed => Duty::Accept,
        Phase::Active if is_holder && must_drain() => Duty::Drain,
        Phase::Verifying | Phase::Active if is_holder => Duty::Hold,
        Phase::Active if is_routed && is_entry(ingress, node) => Duty::Accept,
        Phase::Verifying if !is_routed && is_served(state, address) => {
            let holder = address.holder.and_then(|id| state.nodes().get(id));
            let holder_ip = holder.and_then(|holder| holder.status.ip());
            let port = ingress.settings.https_port;
            holder_ip.map_or(Duty::Standby, |ip| Duty::Verify(SocketAddr::new(ip, port)))
        }
        Phase::Verifying | Phase::Active => Duty::Standby,
    })
}

/// Returns whether the holder is up and has the address, and a provider has confirmed the holder.
pub fn is_served(state: &State, address: &FloatingAddress) -> bool {
    let is_routed = address.provider.is_none() || address.routing.confirmed == address.counter;
    let holder = address.holder.filter(|id| !state.is_node_lost(*id));
    let report = holder.and_then(|id| report_of(state, address, id));
    is_routed && report.is_some_and(|report| report.state == AddressState::Holding)
}
