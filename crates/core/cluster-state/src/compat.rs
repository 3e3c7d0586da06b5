//! Fallbacks for older releases. What each feature level allows is in [`crate::level`].

use types::task::{DISPLACED, Eviction};
use types::{NodeId, TaskStatus};

use crate::State;

/// Parses an eviction from the status message, which is its only record at level 1.
pub(crate) fn eviction_from_message(status: &TaskStatus) -> Option<Eviction> {
    let preemptor = || {
        let text = status.err.strip_prefix(DISPLACED)?.strip_prefix("task ")?;
        text.split_once(' ')?.0.parse().ok()
    };
    let cause = || preemptor().map_or(Eviction::NodeUnfit, Eviction::PreemptedBy);
    status.has_eviction_message().then(cause)
}

/// Returns whether a node's inventory has a full disk. Agents before 0.5.0 report it only there.
pub(crate) fn has_full_disk_in_inventory(state: &State, node: NodeId) -> bool {
    state.inventories().get(node).is_some_and(|inventory| inventory.is_disk_full)
}
