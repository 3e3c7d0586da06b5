//! Which nodes replicate volumes through WireGuard, and on which ports.

use std::ops::RangeInclusive;

use cluster_state::State;
use imbl::OrdSet;
use types::{Inventory, NodeId};

/// The TCP ports of replication groups, one for each index. They are above the ports that Linux
/// gives to clients, and above those that the cluster assigns to services.
pub const REPLICATION_PORTS: RangeInclusive<u16> = 61_200..=61_327;

/// Returns the TCP port of the group with this index.
pub fn replication_port(index: u32) -> u16 {
    let offset = u16::try_from(index).unwrap_or(u16::MAX);
    REPLICATION_PORTS.start().saturating_add(offset)
}

/// Returns the nodes that have a copy of a group, or are supposed to. A restored cluster state may
/// lack a group, so the reports of the nodes also count.
pub(crate) fn replication_nodes(view: &State) -> OrdSet<NodeId> {
    let specs = view.replication_groups().iter().map(|group| &group.spec);
    let named = specs.flat_map(|spec| spec.standby.into_iter().chain([spec.primary]));
    let reporting = view.inventories().iter().filter(|it| has_copies(it));
    named.chain(reporting.map(|it| it.id)).collect()
}

pub(crate) fn has_copies(inventory: &Inventory) -> bool {
    !inventory.replication.copies.is_empty()
}
