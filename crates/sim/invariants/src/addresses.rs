//! The holders of floating addresses (A1, A2), where all nodes are entry nodes on one link.

use std::time::Duration;

use cluster_state::{Diff, State};
use types::ingress::Ingress;
use types::ingress::address::{AddressState, FloatingAddress, Phase};
use types::reboot::Step;
use types::{Availability, NodeId, NodeState, Timestamp};

use crate::{Verdict, must};

/// For how long a holder that is about to reboot may finish its requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

fn is_eligible(state: &State, address: &FloatingAddress, id: NodeId) -> bool {
    let (Some(node), Some(proxy)) = (state.nodes().get(id), state.proxies().get(id)) else {
        return false;
    };
    let is_able = proxy.addresses.iter().any(|report| {
        (report.address, report.generation) == (address.address, address.generation)
            && matches!(report.state, AddressState::Standby | AddressState::Holding)
    });
    let is_in_service = node.status.state != NodeState::Down
        && node.spec.availability != Availability::Drain
        && !node.is_in_maintenance();
    is_able && is_in_service && proxy.problems.is_empty()
}

fn is_draining(state: &State, id: NodeId, now: Timestamp) -> bool {
    let is_handing_over = state.nodes().get(id).is_some_and(|node| {
        node.status.state != NodeState::Down && node.reboot.maintenance == Some(Step::HandOver)
    });
    let turn = state.cluster().and_then(|cluster| cluster.reboots.run.as_ref()?.turn.as_ref());
    is_handing_over && turn.is_some_and(|turn| now < turn.since.plus(DRAIN_TIMEOUT))
}

/// Returns whether a connected holder has reported the end of its drain.
fn has_drained(state: &State, address: &FloatingAddress, id: NodeId) -> bool {
    let (Some(node), Some(proxy)) = (state.nodes().get(id), state.proxies().get(id)) else {
        return false;
    };
    node.status.state == NodeState::Ready
        && proxy
            .addresses
            .iter()
            .any(|report| report.address == address.address && report.is_drained)
}

fn active(ingress: &Ingress) -> impl Iterator<Item = &FloatingAddress> {
    let all = ingress.addresses.iter();
    all.filter(|address| address.phase == Phase::Active)
}

/// A1: an address leaves only a holder that is not eligible. So a node that returns, however often,
/// never takes it back.
pub(crate) fn check_moves(before: &State, diff: &Diff<Ingress>) -> Verdict {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return Ok(());
    };
    for address in active(old) {
        let moved = active(new).any(|a| a.address == address.address && a.holder != address.holder);
        let holder = address.holder.filter(|_| moved);
        must!(
            holder.is_none_or(|holder| !is_eligible(before, address, holder)),
            "A1",
            "{} leaves its eligible holder {holder:?}",
            address.address
        );
    }
    Ok(())
}

/// A2: once the leader has decided, each address has an eligible holder if a connected node is
/// eligible. A holder that is about to reboot may first drain its requests, for up to two minutes.
///
/// # Errors
/// If an address has none.
pub fn holders_are_eligible(state: &State, now: Timestamp) -> Verdict {
    for address in state.enabled_ingress().into_iter().flat_map(|i| active(i)) {
        let mut connected = (state.nodes().iter()).filter(|n| n.status.state == NodeState::Ready);
        let is_possible = connected.any(|node| is_eligible(state, address, node.id));
        let may_finish = |id| is_draining(state, id, now) && !has_drained(state, address, id);
        let may_hold = |id| is_eligible(state, address, id) || may_finish(id);
        must!(
            !is_possible || address.holder.is_some_and(may_hold),
            "A2",
            "{} stays on {:?}, although another node is eligible",
            address.address,
            address.holder
        );
    }
    Ok(())
}
