//! The checks that a new address passes before it is in service.

use std::time::Duration;

use cluster_state::State;
use types::Timestamp;
use types::ingress::address::{AddressReport, AddressState, FloatingAddress, Phase};

use super::fitness::{Unfit, check, report_of};
use super::{assign, enter, is_served, successor};
use crate::eligibility::{Ineligible, is_connected};

/// How long a check waits for all nodes.
const REPORT_WAIT: Duration = Duration::from_secs(8);

/// How long a phase may take before the address is refused.
const PHASE_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of nodes whose reasons a refusal lists.
const REASONS_MAX: usize = 3;

const OTHER_ADDRESS: &str = "choose an unused address outside the range of the DHCP server";
const OTHER_WAYS: &str = "on rented machines, use --provider, or managed DNS records";

/// Returns whether a node's report is expected. A witness is often in another network, where the
/// address may mean something else.
fn is_asked(node: &types::Node) -> bool {
    is_connected(node) && !node.is_witness()
}

/// Returns the reports of the connected nodes, with the names of those nodes.
fn reports<'a>(state: &'a State, address: &FloatingAddress) -> Vec<(String, &'a AddressReport)> {
    let connected = state.nodes().iter().filter(|node| is_asked(node));
    connected
        .filter_map(|node| Some((state.node_name(node.id), report_of(state, address, node.id)?)))
        .collect()
}

fn refuse(address: &mut FloatingAddress, reason: &str, now: Timestamp) {
    // A node that has not connected yet may still serve an address that was paused.
    let was_paused = address.phase == Phase::Probing && address.counter > 0;
    let phase = if was_paused { Phase::Paused } else { Phase::Refused };
    enter(address, phase, reason, now);
    address.holder = None;
}

/// Gives the address its first holder, unless a machine has it already or no node can hold it.
pub(super) fn probe(
    state: &State,
    addresses: &[FloatingAddress],
    address: &mut FloatingAddress,
    now: Timestamp,
) {
    let reports = reports(state, address);
    let owner = reports.iter().find(|(_, report)| report.state == AddressState::Own);
    let rival = reports.iter().find(|(_, report)| !report.rival.is_empty());
    let conflict = match (owner, rival) {
        (Some((name, _)), _) => Some(format!("it is an address of node {name}")),
        (_, Some((_, report))) => Some(format!("another machine ({}) has it", report.rival)),
        (None, None) => None,
    };
    if let Some(conflict) = conflict {
        return refuse(address, &format!("{conflict}\nhint: {OTHER_ADDRESS}"), now);
    }

    let waited = now.since(address.changed_at);
    let connected = state.nodes().iter().filter(|node| is_asked(node));
    let is_complete = !reports.is_empty() && reports.len() == connected.count();
    match successor(state, addresses, address) {
        Some(node) if is_complete || waited >= REPORT_WAIT => {
            assign(address, node.id, "added".to_owned(), now);
            address.phase = Phase::Verifying;
        }
        None if is_complete || waited >= PHASE_TIMEOUT => {
            let reason = no_holder(state, address);
            refuse(address, &reason, now);
        }
        _ => {}
    }
}

/// Explains why no node can hold an address.
fn no_holder(state: &State, address: &FloatingAddress) -> String {
    let nodes = state.nodes().iter();
    let unfit =
        nodes.filter_map(|n| Some((state.node_name(n.id), check(state, address, n).err()?)));
    let mut unfit: Vec<_> = unfit.collect();
    unfit.sort_by_cached_key(|(name, why)| {
        (*why == Unfit::Node(Ineligible::NotEntry), name.clone())
    });
    let shown = unfit.iter().take(REASONS_MAX);
    let shown: Vec<_> = shown.map(|(name, why)| format!("{name} {why}")).collect();
    let mut text = format!("no node can hold it: {}", shown.join("; "));
    if unfit.iter().any(|(_, why)| *why == Unfit::OffLink) {
        text += &format!("\nhint: choose an address in the nodes' subnet; {OTHER_WAYS}");
    }
    text
}

/// Puts the address in service once traffic arrives at its holder.
pub(super) fn verify(state: &State, address: &mut FloatingAddress, now: Timestamp) {
    if !address.routing.error.is_empty() {
        let error = address.routing.error.clone();
        return refuse(address, &error, now);
    }

    let holder = address.holder.and_then(|id| state.nodes().get(id));
    let cannot_hold = holder.is_some_and(|node| {
        let verdict = check(state, address, node);
        matches!(verdict, Err(Unfit::Failed(_) | Unfit::UnknownToProvider))
    });
    if cannot_hold {
        let reason = no_holder(state, address);
        return refuse(address, &reason, now);
    }

    let is_late = now.since(address.changed_at) >= PHASE_TIMEOUT;
    if !is_served(state, address) {
        if is_late {
            refuse(address, "its holder or its provider did not confirm it in time", now);
        }
        return;
    }

    // Each standby node reports whether it reaches the address on its holder.
    let reachability: Vec<_> = reports(state, address)
        .iter()
        .filter(|(_, report)| report.state == AddressState::Standby)
        .map(|(_, report)| report.is_reachable)
        .collect();
    let is_unchecked = reachability.is_empty() || address.provider.is_some();
    if !is_unchecked && reachability.iter().all(|result| *result == Some(false)) {
        let reason = format!(
            "the other nodes cannot reach it on its holder, so the network probably drops \
             addresses that it did not assign\nhint: {OTHER_WAYS}"
        );
        refuse(address, &reason, now);
    } else if is_unchecked || is_late || reachability.contains(&Some(true)) {
        address.phase = Phase::Active;
    }
}
