//! Tells a node how to start a task on its data: whether it is the first start of another image,
//! and which other services write there on purpose.

use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::{Task, TaskState, first_start};
use volume_claims::{applications, co_writers};

/// Gives the assignment of a first start its deadline, and asks for a comparison of its files.
pub(crate) fn mark_first_start(view: &State, assignment: &mut Arc<Task>) {
    let Some(service) = assignment.service_id.and_then(|id| view.services().get(id)) else {
        return;
    };
    if assignment.status.state >= TaskState::Running {
        return;
    }

    if applications::compares_files(view, service) {
        Order::CompareFiles.add_to(assignment);
    }
    if !volume_claims::upgrades::is_first_start(view, service) {
        return;
    }

    let spec = &service.spec;
    let ordinary_deadline = applications::ordinary_deadline(view, spec);
    let deadline = ordinary_deadline.unwrap_or_else(|| first_start::deadline(spec));
    Order::FirstStart(deadline).add_to(assignment);
    if ordinary_deadline.is_some() {
        Order::EnforceDeadline.add_to(assignment);
    }
}

/// Names the services for whose stop a task that has yet to start does not wait.
pub(crate) fn mark_co_writers(view: &State, assignment: &mut Arc<Task>) {
    if assignment.status.state >= TaskState::Running {
        return;
    }

    let writers = co_writers::of(view, &assignment.service_spec);
    if !writers.is_empty() {
        Order::WriteBeside(&writers).add_to(assignment);
    }
}
