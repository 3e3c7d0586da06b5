//! Backup targets and the operations on volumes. Both tables are small.

use std::sync::Arc;
use std::time::Duration;

use types::id::ReleaseId;
use types::operation::OperationKind;
use types::removal::{PERIOD_DEFAULT, Removal};
use types::{NodeId, Operation, Target};

use crate::state::State;
use crate::table::Table;

impl State {
    /// Backup targets.
    pub fn targets(&self) -> &Table<Target> {
        &self.targets
    }

    /// The backup target of this name.
    pub fn target(&self, name: &str) -> Option<&Arc<Target>> {
        self.targets.by_name(name).next()
    }

    /// Operations that are active or have ended recently.
    pub fn operations(&self) -> &Table<Operation> {
        &self.operations
    }

    /// Returns the operation that blocks tasks from using a volume, if any.
    pub fn operation_holding(&self, volume: &str) -> Option<&Arc<Operation>> {
        self.operations_replacing(volume)
            .find(|operation| operation.holds_volume() && !self.removes_unclaimed_copy(operation))
    }

    /// Whether an operation removes a copy of a volume whose tasks use other copies.
    fn removes_unclaimed_copy(&self, operation: &Operation) -> bool {
        let mut claims = self.claims_of(&operation.volume).peekable();
        operation.as_removal().is_some()
            && claims.peek().is_some()
            && claims.all(|claim| claim.node != operation.node)
    }

    /// Returns the records of the removed volumes.
    pub fn removed_volumes(&self) -> impl Iterator<Item = (&Operation, &Removal)> {
        let operations = self.operations.iter().map(|operation| &**operation);
        operations.filter_map(|operation| Some((operation, operation.as_removed_volume()?)))
    }

    /// How long removed volumes are kept.
    pub fn keep_removed(&self) -> Duration {
        self.cluster().and_then(|cluster| cluster.keep_removed).unwrap_or(PERIOD_DEFAULT)
    }

    /// Returns the active restores and moves of a volume. Each replaces the copy on its node.
    pub fn operations_replacing(&self, volume: &str) -> impl Iterator<Item = &Arc<Operation>> {
        self.operations.iter().filter(move |operation| {
            operation.is_active() && operation.work.replaces_data() && operation.concerns(volume)
        })
    }

    /// Returns the active restores and moves that bring a copy of a volume to a node.
    pub fn operations_arriving(
        &self,
        volume: &str,
        node: NodeId,
    ) -> impl Iterator<Item = &Arc<Operation>> {
        self.operations_replacing(volume).filter(move |operation| operation.node == node)
    }

    /// Returns the restores of a rollback with data. They are kept as long as their release.
    pub fn snapshot_restores(&self, release: ReleaseId) -> impl Iterator<Item = &Operation> {
        self.operations.iter().map(|operation| &**operation).filter(move |operation| {
            operation.as_snapshot_restore().is_some_and(|restore| restore.release == release)
        })
    }

    /// Whether a restore is replacing this copy of a volume after the loss of its node.
    pub fn is_being_recovered(&self, volume: &str, slot: u64) -> bool {
        self.operations.iter().any(|one| {
            matches!(&one.work, OperationKind::Restore(restore) if restore.abandoned.is_some())
                && one.is_active()
                && (one.volume.as_str(), one.slot) == (volume, slot)
        })
    }
}
