//! Applies the rules of member sets to backups, restores and moves.

use std::collections::BTreeSet;

use cluster_state::State;
use members::{Health, Permit, Purpose, Transition, Wait};
use types::members::is_member;
use types::operation::OperationKind;
use types::{NodeId, Operation, Refusal, Task, Timestamp};
use volume_claims::FIRST_COPY;

use crate::moves::tasks_using;
use crate::request::check_no_other_copy;
use crate::schedule::Subject;

/// Returns the member that runs with a copy of a volume.
pub(crate) fn member_using<'a>(view: &'a State, (volume, slot): &Subject) -> Option<&'a Task> {
    let tasks = view.tasks().on_node(view.claim(volume, *slot)?.node).map(|task| &**task);
    tasks
        .filter(|task| task.is_runnable() && is_member(&task.service_spec))
        .filter(|task| volume_claims::uses(view, task).iter().any(|used| used.volume == *volume))
        .max_by_key(|task| task.status.state)
}

/// Decides whether a snapshot may pause the task that uses a copy.
pub(crate) fn may_pause(view: &State, subject: &Subject, now: Timestamp) -> Result<Permit, Wait> {
    match member_using(view, subject) {
        Some(task) => members::may_stop(view, task, Purpose::Snapshot, now),
        None => Ok(Permit::default()),
    }
}

/// Refuses a snapshot on demand while another member is being backed up or stopped.
pub(crate) fn check_snapshot(view: &State, subject: &Subject) -> Result<(), Refusal> {
    match may_pause(view, subject, view.time()) {
        Ok(_) => Ok(()),
        Err(wait) => Err(Refusal::new(
            format!("a snapshot would pause {} while {}", wait.member, wait.cause),
            if matches!(wait.health, Health::Changing(Transition::Snapshot(_))) {
                "back up one member at a time"
            } else {
                "try again in two minutes"
            },
        )),
    }
}

/// Refuses to bring a member to a node that has another member of its set.
pub(crate) fn check_apart(view: &State, task: &Task, to: NodeId) -> Result<(), Refusal> {
    match members::occupied_nodes(view, task).get(&to) {
        Some(other) => Err(Refusal::new(
            format!("node {} already has {other}, a member of the same set", view.node_name(to)),
            "select or add a node that has no member of the set",
        )),
        None => Ok(()),
    }
}

/// Describes why a restore must not finish: another member has come to its node since it began.
pub(crate) fn failure_reason(view: &State, operation: &Operation) -> Option<String> {
    let Operation { ref volume, slot, node, .. } = *operation;
    let is_in_place = view.claim(volume, slot).is_some_and(|claim| claim.node == node);
    if is_in_place || !matches!(operation.work, OperationKind::Restore(_)) {
        return None;
    }

    check_member_pin(view, volume, slot, node).err().map(|refusal| refusal.cause)
}

/// Checks the node to which a pin or a restore brings a copy of a volume.
///
/// # Errors
/// If the volume belongs to members, and the node has another one or its copy.
pub fn check_member_pin(view: &State, volume: &str, slot: u64, to: NodeId) -> Result<(), Refusal> {
    let own = BTreeSet::from([(volume.to_owned(), slot)]);
    tasks_using(view, &own).try_for_each(|task| check_apart(view, &task, to))?;

    // Either slot may be one that the service does not have at present.
    let first = BTreeSet::from([(volume.to_owned(), FIRST_COPY)]);
    if tasks_using(view, &first).any(|task| is_member(&task.service_spec)) {
        check_no_other_copy(view, volume, slot, to)?;
    }
    Ok(())
}
