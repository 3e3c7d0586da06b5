//! Invariants of addresses (W1) and networks (W3).

use cluster_state::{Change, State};
use types::network::NetworkAttachment;
use types::{Network, NetworkId, SlotKey, Subnet, Task, TaskState};

use crate::{Verdict, must};

/// Checks one change, given the state after its transaction.
pub(crate) fn check(after: &State, change: &Change) -> Verdict {
    match change {
        Change::Task(diff) => {
            let had = diff.old.as_ref().map_or(0, |old| old.networks.len());
            let new = diff.new.iter().filter(|new| new.networks.len() != had);
            addresses_are_unique(after, new.flat_map(|new| new.networks.iter()))
        }
        Change::Node(diff) => {
            let changed = |new: &&_| diff.old.as_ref().map(|old| &old.attachments) != Some(*new);
            let new = diff.new.iter().map(|new| &new.attachments).filter(changed);
            addresses_are_unique(after, new.flatten())
        }
        Change::Service(diff) => {
            let ips = diff.new.iter().flat_map(|new| &new.endpoint);
            for ip in ips.flat_map(|endpoint| &endpoint.virtual_ips) {
                address_is_unique(after, ip.network_id, &ip.addr)?;
            }
            Ok(())
        }
        Change::Network(diff) => {
            diff.new.as_ref().map_or(Ok(()), |new| network_is_disjoint(after, new))
        }
        _ => Ok(()),
    }
}

fn addresses_are_unique<'a>(
    after: &State,
    attached: impl Iterator<Item = &'a NetworkAttachment>,
) -> Verdict {
    for attached in attached {
        for address in &attached.addresses {
            address_is_unique(after, attached.network.id, address)?;
        }
    }
    Ok(())
}

/// W1: an address belongs to one unfinished task, service or node. A task may share it with a
/// stopping or unconfirmed predecessor, or a standby, in its slot.
fn address_is_unique(after: &State, network: NetworkId, address: &str) -> Verdict {
    let has = |attached: &NetworkAttachment| {
        attached.network.id == network && attached.addresses.iter().any(|a| a == address)
    };
    let tasks = after.tasks().iter().filter(|t| !t.status.state.is_terminal());
    let tasks = tasks.filter(|t| t.networks.iter().any(has));
    let nodes = after.nodes().iter().filter(|n| n.attachments.iter().any(has));
    let services = after.services().iter().filter(|s| {
        let mut ips = s.endpoint.iter().flat_map(|e| &e.virtual_ips);
        ips.any(|ip| ip.network_id == network && ip.addr == address)
    });
    let mut tasks: Vec<_> = tasks.collect();
    tasks.sort_by_key(|t| t.desired_state);
    tasks.dedup_by(|other, first| may_share_address(other, first));
    let mut holders: Vec<String> = tasks.iter().map(|t| format!("task {}", t.id)).collect();
    holders.extend(nodes.map(|n| format!("node {}", n.id)));
    holders.extend(services.map(|s| format!("service {}", s.id)));
    must!(
        holders.len() <= 1,
        "W1",
        "{} all have {address} on network {network}",
        holders.join(", ")
    );
    Ok(())
}

fn may_share_address(old: &Task, next: &Task) -> bool {
    let slot = |task: &Task| Some((task.service_id?, SlotKey::of(task)));
    let is_one_held = old.desired_state >= TaskState::Shutdown
        || (old.status.is_unconfirmed() != next.status.is_unconfirmed())
        || has_just_returned(old, next)
        || has_just_returned(next, old)
        || (next.desired_state == TaskState::Ready && old.status.state == TaskState::Running);
    is_one_held && slot(old).is_some() && slot(old) == slot(next)
}

/// Whether a replica was reported while the address of its replacement was being committed. The
/// result is the same as if the report had come later: the orchestrator removes the replacement.
fn has_just_returned(original: &Task, replacement: &Task) -> bool {
    original.status.has_process()
        && replacement.node_id.is_none()
        && original.status.applied_at > replacement.meta.created_at
}

/// W3: networks have distinct VNIs and disjoint subnets.
fn network_is_disjoint(after: &State, network: &Network) -> Verdict {
    let subnet = |n: &Network| n.subnet().and_then(|s| s.subnet.parse::<Subnet>().ok());
    let own = subnet(network);
    for other in after.networks().iter().filter(|n| n.id != network.id) {
        let overlap = own.zip(subnet(other)).is_some_and(|(a, b)| a.overlaps(b));
        must!(
            !overlap && (network.vni().is_none() || network.vni() != other.vni()),
            "W3",
            "networks {} and {} are not apart",
            network.id,
            other.id
        );
    }
    Ok(())
}
