//! Decides between the two tasks of a slot if one of them is unhealthy.
//!
//! [`crate::repair`] starts the replacement. If the original recovers first, its report confirms it
//! like that of a node that has returned, and `absent_replica` removes the replacement.

use types::TaskState;

use super::{SlotReconciler, TasksByCondition};

impl SlotReconciler<'_, '_> {
    /// Returns false if the usual rules apply to `tasks`.
    pub(super) fn reconcile_unhealthy_replica(&mut self, tasks: &TasksByCondition<'_>) -> bool {
        let runnable: Vec<_> = self.slot.tasks().filter(|task| task.is_runnable()).collect();
        let [older, newer] = runnable[..] else {
            return false;
        };
        let is_node_lost = self.service_view.is_lost(older) || self.service_view.is_lost(newer);
        if is_node_lost || older.status.is_unconfirmed() {
            return false;
        }

        // An update or a move must not give up a task that works for one that does not.
        if older.status.is_healthy() && newer.is_unhealthy_replica() {
            self.step.stop_beside(newer, older);
            return true;
        }

        let are_equivalent = tasks.current.len() == 2 || tasks.outdated.len() == 2;
        let is_repair = older.is_unhealthy_replica()
            && are_equivalent
            && newer.desired_state == TaskState::Running;
        if !is_repair {
            return false;
        }

        self.stop_all(&tasks.gone);
        if newer.status.state == TaskState::Running {
            self.step.stop_beside(older, newer);
        }
        true
    }
}
