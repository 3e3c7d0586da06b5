//! The holders of floating addresses (A1, A2), where all nodes are entry nodes on one link.

use cluster_state::{Diff, State};
use types::ingress::Ingress;
use types::ingress::address::{AddressState, FloatingAddress, Phase};
use types::{Availability, NodeId, NodeState};

use crate::{Verdict, must};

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
/// eligible.
///
/// # Errors
/// If an address has none.
pub fn holders_are_eligible(state: &State) -> Verdict {
    for address in state.enabled_ingress().into_iter().flat_map(|i| active(i)) {
        let mut connected = (state.nodes().iter()).filter(|n| n.status.state == NodeState::Ready);
        let is_possible = connected.any(|node| is_eligible(state, address, node.id));
        must!(
            !is_possible || (address.holder).is_some_and(|id| is_eligible(state, address, id)),
            "A2",
            "{} stays on {:?}, although another node is eligible",
            address.address,
            address.holder
        );
    }
    Ok(())
}
