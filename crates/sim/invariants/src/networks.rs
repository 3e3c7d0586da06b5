//! Invariants of addresses (W1) and networks (W3).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use cluster_state::{Change, Commit, Diff, State};
use types::network::NetworkAttachment;
use types::{Network, NetworkId, SlotKey, Subnet, Task, TaskId, TaskState, Timestamp};

use crate::{Verdict, must};

/// Checks addresses and networks, and remembers what W1 needs of the history.
#[derive(Debug, Clone, Default)]
pub(crate) struct Addresses {
    /// When each task that was unconfirmed was last reported again.
    returned_at: BTreeMap<TaskId, Timestamp>,
}

impl Addresses {
    /// Checks one transaction, given the state after it.
    pub(crate) fn check(&mut self, after: &State, commit: &Commit) -> Verdict {
        for change in &commit.changes {
            if let Change::Task(diff) = change {
                self.record_return(diff, after.time());
            }
        }
        commit.changes.iter().try_for_each(|change| self.check_change(after, change))
    }

    fn record_return(&mut self, diff: &Diff<Task>, now: Timestamp) {
        let was_unconfirmed = diff.old.as_ref().is_some_and(|old| old.status.is_unconfirmed());
        match &diff.new {
            Some(new) if was_unconfirmed && !new.status.is_unconfirmed() => {
                self.returned_at.insert(new.id, now);
            }
            Some(_) => {}
            None => {
                self.returned_at.remove(&diff.latest().id);
            }
        }
    }

    fn check_change(&self, after: &State, change: &Change) -> Verdict {
        match change {
            Change::Task(diff) => {
                let had = diff.old.as_ref().map_or(0, |old| old.networks.len());
                let new = diff.new.iter().filter(|new| new.networks.len() != had);
                self.addresses_are_unique(after, new.flat_map(|new| new.networks.iter()))
            }
            Change::Node(diff) => {
                let changed =
                    |new: &&_| diff.old.as_ref().map(|old| &old.attachments) != Some(*new);
                let new = diff.new.iter().map(|new| &new.attachments).filter(changed);
                self.addresses_are_unique(after, new.flatten())
            }
            Change::Service(diff) => {
                let ips = diff.new.iter().flat_map(|new| &new.endpoint);
                for ip in ips.flat_map(|endpoint| &endpoint.virtual_ips) {
                    self.address_is_unique(after, ip.network_id, &ip.addr)?;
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
        &self,
        after: &State,
        attached: impl Iterator<Item = &'a NetworkAttachment>,
    ) -> Verdict {
        for attached in attached {
            for address in &attached.addresses {
                self.address_is_unique(after, attached.network.id, address)?;
            }
        }
        Ok(())
    }

    /// W1: an address belongs to one unfinished task, service or node. In its slot, a task may
    /// share it with a standby, or with a predecessor that stops, is absent or has just returned.
    fn address_is_unique(&self, after: &State, network: NetworkId, address: &str) -> Verdict {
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
        tasks.dedup_by(|other, first| self.may_share_address(other, first));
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

    fn may_share_address(&self, old: &Task, next: &Task) -> bool {
        let slot = |task: &Task| Some((task.service_id?, SlotKey::of(task)));
        let is_one_held = old.desired_state >= TaskState::Shutdown
            || (old.status.is_unconfirmed() != next.status.is_unconfirmed())
            || self.has_just_returned(old, next)
            || self.has_just_returned(next, old)
            || (next.desired_state == TaskState::Ready && old.status.state == TaskState::Running);
        is_one_held && slot(old).is_some() && slot(old) == slot(next)
    }

    /// Whether an absent replica returned while the address of its replacement was being committed.
    /// The result is the same as if it had returned later: the orchestrator stops one of the two.
    fn has_just_returned(&self, original: &Task, replacement: &Task) -> bool {
        let returned_at = self.returned_at.get(&original.id);
        original.status.has_process()
            && replacement.node_id.is_none()
            && returned_at.is_some_and(|at| *at >= replacement.meta.created_at)
    }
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
