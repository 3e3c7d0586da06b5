//! Keeps `compose cp` and `docker cp` away from copies of a volume that no task will use again.
//!
//! The container of a task that has ended stays on its node, and still mounts the copy there. A
//! move, a restore or a failover may since have made another copy the current one.

use cluster_state::State;
use types::Task;

use crate::error::ControlError;

/// Checks that the container of a task shows the current data of its volumes.
///
/// # Errors
/// If the task has stopped, and one of its volumes is on another node or is being replaced.
pub fn check_current(state: &State, task: &Task) -> Result<(), ControlError> {
    if task.is_runnable() {
        return Ok(());
    }

    for mounted in volume_claims::uses(state, task) {
        let volume = &mounted.volume;
        if let Some(claim) = mounted.claim(state)
            && task.node_id != Some(claim.node)
        {
            return Err(ControlError::Precondition(format!(
                "the stopped container has an old copy of volume {volume:?}, which is now on node \
                 {}\nhint: start the service first, or reach the volume with a one-off command",
                state.node_name(claim.node)
            )));
        }

        let is_being_replaced = state.operations_replacing(volume).next().is_some();
        if is_being_replaced {
            return Err(ControlError::Precondition(format!(
                "volume {volume:?} is being moved or restored\nhint: wait until that has ended"
            )));
        }
    }
    Ok(())
}
