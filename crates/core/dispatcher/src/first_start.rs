//! Tells a node that a task is the first start of another image on its data.

use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::{Task, TaskState, first_start};

/// Gives the assignment of a first start its deadline.
pub(crate) fn mark_first_start(view: &State, assignment: &mut Arc<Task>) {
    let Some(service) = assignment.service_id.and_then(|id| view.services().get(id)) else {
        return;
    };

    if assignment.status.state < TaskState::Running
        && volume_claims::upgrades::is_first_start(view, service)
    {
        Order::FirstStart(first_start::deadline(&service.spec)).add_to(assignment);
    }
}
