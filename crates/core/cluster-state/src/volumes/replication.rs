//! Replication groups, and what nodes report about them. The table is small.

use std::sync::Arc;

use types::NodeId;
use types::id::ReplicationGroupId;
use types::replication::{CopyReport, GroupPhase, NodeReport, ReplicationGroup};

use crate::state::State;
use crate::table::Table;

impl State {
    /// Groups, including those that are being deleted.
    pub fn replication_groups(&self) -> &Table<ReplicationGroup> {
        &self.replication_groups
    }

    /// The group that a volume is in, is joining, or is leaving.
    pub fn replication_group_of(&self, volume: &str) -> Option<&Arc<ReplicationGroup>> {
        self.replication_groups.iter().find(|group| {
            group.spec.phase != GroupPhase::Deleting && group.spec.volumes.contains_key(volume)
        })
    }

    /// What a node has reported about replication since the last recovery of the cluster.
    pub fn replication_report(&self, node: NodeId) -> Option<&NodeReport> {
        let report = &self.inventories.get(node)?.replication;
        (report.epoch == self.epoch()).then_some(report)
    }

    /// The state of a node's copy of a group, in whichever term it was reported.
    pub fn replicated_copy(&self, group: ReplicationGroupId, node: NodeId) -> Option<&CopyReport> {
        self.replication_report(node)?.copies.get(&group)
    }
}
