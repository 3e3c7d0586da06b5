//! Applies [`members::may_stop`] to the orchestrator's steps.
//!
//! [`permitted`] is the only safeguard: every step that changes a slot passes through it.
//! [`select_slots`] merely keeps an update from planning steps that would be held back. See
//! `design/members.md`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, State, Step};
use members::{Permit, Purpose, Set, Wait};
use types::members::is_member;
use types::service::UpdateState;
use types::{Service, Task, TaskState, Timestamp};

use crate::restart::may_restart;
use crate::service_view::ServiceView;
use crate::slot::{Slot, reached_at};
use crate::slot_index::SlotIndex;
use crate::update_plan::UpdatePlan;

/// How long the new task of a member may be unhealthy before its update fails.
const UNHEALTHY_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// Returns the step with the guards of the rule, or an empty step if it stops a task too early.
/// Stopping or scaling down a service is the user's own decision, and does not wait.
pub(crate) fn permitted(service_view: &ServiceView<'_>, slot: &Slot<'_>, mut step: Step) -> Step {
    let has_members = is_member(&service_view.service.spec)
        || slot.records.iter().any(|task| is_member(&task.service_spec));
    if !has_members || service_view.is_stopped() {
        return step;
    }

    for task in &slot.records {
        if step.actions.contains(&Action::Desire { task: task.id, state: TaskState::Shutdown }) {
            match ask(service_view, task) {
                Ok(permit) => step.guards.extend(permit.guards),
                Err(_) => return Step::default(),
            }
        }
    }
    step
}

fn ask(service_view: &ServiceView<'_>, task: &Task) -> Result<Permit, Wait> {
    // A task on a drained node cannot come back, so stopping it never repairs a set.
    let purpose = if service_view.is_leaving(task) { Purpose::Drain } else { Purpose::Update };
    members::may_stop(service_view.view, task, purpose, service_view.now)
}

/// Selects the members that an update replaces next: all that are away, and one that works.
/// `is_cooling` says that the delay after the previous member has not passed.
pub(crate) fn select_slots(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    is_cooling: bool,
) -> UpdatePlan {
    let view = service_view.view;
    let mut tasks = view.tasks().of_service(service_view.service.id);
    let is_pulling = tasks.any(|task| view.predecessor(task).is_some());

    let mut plan =
        UpdatePlan { unplaced: slot_index.unplaced().collect(), ..UpdatePlan::default() };
    let mut next_working = None;
    for key in slot_index.in_update_order() {
        let slot = Slot::read(service_view, key);
        match slot.tasks().find(|task| task.is_runnable()) {
            // The update must not fail because the replacement waits for the same node.
            Some(task) if service_view.is_lost(task) && may_restart(task, &slot) => {
                plan.unplaced.push(key);
            }
            Some(task) if ask(service_view, task).is_err() => {}
            Some(task) if task.status.is_healthy() => next_working = next_working.or(Some(key)),
            _ => plan.slots.push(key),
        }
    }

    if plan.slots.is_empty() && plan.unplaced.is_empty() && !is_pulling && !is_cooling {
        plan.slots.extend(next_working);
    }
    plan
}

/// Returns when an update gives up a new member that is unhealthy. No exit would tell it to.
pub(crate) fn unhealthy_deadline(service_view: &ServiceView<'_>, task: &Task) -> Option<Timestamp> {
    let service = service_view.service;
    let applies = task.status.fails_health_check()
        && service.spec.options.progress_deadline.is_none()
        && !volume_claims::upgrades::is_first_start(service_view.view, service);

    let update_start = service_view.latest_update().started_at();
    applies.then(|| reached_at(task).max(update_start).plus(UNHEALTHY_TIME_MAX))
}

/// Returns the set of a service that has members, or still runs some.
pub(crate) fn set_of<'a>(service_view: &ServiceView<'a>) -> Option<Set<'a>> {
    let view = service_view.view;
    let tasks = view.tasks().of_service(service_view.service.id);
    tasks.filter(|task| task.is_runnable()).find_map(|task| Set::of_task(view, task))
}

/// Returns when the rule may answer differently, although nothing has changed.
pub(crate) fn next_change(view: &State, set: &Set<'_>, now: Timestamp) -> Option<Timestamp> {
    set.members.iter().filter_map(|member| member.health(view, now).ends_at()).min()
}

/// Describes the member or replica that a service's update or rollback waits for.
pub fn update_wait(view: &State, service: &Arc<Service>, now: Timestamp) -> Option<String> {
    let service_view = ServiceView::new(view, service, now);
    let is_updating =
        matches!(service_view.update_state(), UpdateState::Updating | UpdateState::RollbackStarted);
    let can_wait = [&service.spec].into_iter().chain(&service.previous_spec).any(|spec| {
        is_member(spec)
            || volume_claims::has_claims(spec)
            || volume_claims::has_image_volumes(view, spec)
    });
    if !is_updating || !can_wait {
        return None;
    }

    let mut outdated = (view.tasks().of_service(service.id))
        .filter(|task| task.is_runnable() && service_view.is_outdated(task));
    if set_of(&service_view).is_some() {
        return outdated.find_map(|task| Some(ask(&service_view, task).err()?.to_string()));
    }
    outdated.find(|task| task.status.is_healthy() && !service_view.is_lost(task))?;
    crate::away_replicas::describe(&service_view)
}
