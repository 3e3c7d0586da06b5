//! What the two nodes of a replication group have reported in its current term.

use cluster_state::State;
use types::NodeId;
use types::replication::{CopyReport, ReplicationGroup};

/// The reports that decisions may rely on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Copies<'a> {
    pub(crate) primary: Option<&'a CopyReport>,
    pub(crate) standby: Option<&'a CopyReport>,
}

impl<'a> Copies<'a> {
    pub(crate) fn of(view: &'a State, group: &ReplicationGroup) -> Self {
        let current_report = |node: NodeId| {
            view.replicated_copy(group.id, node).filter(|copy| copy.spec.term == group.spec.term)
        };

        Self {
            primary: current_report(group.spec.primary),
            standby: group.spec.standby.and_then(current_report),
        }
    }

    /// Whether both nodes have seen that the copies are in sync.
    pub(crate) fn are_in_sync(&self) -> bool {
        [self.primary, self.standby].iter().all(|copy| copy.is_some_and(CopyReport::is_in_sync))
    }
}

/// Every report of every node about a group, in any epoch and term.
pub(crate) fn all_reports<'a>(
    view: &'a State,
    group: &ReplicationGroup,
) -> impl Iterator<Item = &'a CopyReport> + use<'a> {
    let id = group.id;
    view.inventories().iter().filter_map(move |inventory| inventory.replication.copies.get(&id))
}
