//! Rolling updates and rollbacks: which slots are replaced next, and when an update ends.
//!
//! An update's progress is derived from the tasks' spec versions and times, and from the service's
//! update status, so a new leader resumes exactly where the old one stopped. A slot is outdated, in
//! flight or done. It is in flight until its new task has run for the monitor period and the delay.
//!
//! ```text
//! (no status) ─> Updating ─┬─> Completed
//!                          ├─> Paused
//!                          └─> RollbackStarted ─┬─> RollbackCompleted
//!                                               └─> RollbackPaused
//! ```
//!
//! The orchestrator calls [`plan`] after it has reconciled the service's slots. Only a new spec
//! ends a pause; see `spec_change`, and "Updates" in `design/orchestration.md`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Step;
use types::message::{due_to_task, quote_status, rollback_completed};
use types::service::{CanaryPhase, FailureAction, UpdateConfig, UpdateState, UpdateStatus};
use types::{Entropy, Service, SlotKey, Task, TaskId, TaskState, Timestamp, UpdateOrigin};

use crate::budget::ACTIONS_PER_PLAN_MAX;
use crate::canary;
use crate::dependencies;
use crate::failure_action;
use crate::job_schedule::{self, RunState};
use crate::policies::{canary_limit, monitored, placed_deadline};
use crate::restart::wait_max;
use crate::service_view::{ServiceView, TaskCondition};
use crate::slot::{Slot, is_unschedulable};
use crate::slot_index::SlotIndex;
use crate::slot_step::SlotStep;
use crate::standby;
use crate::update_plan::UpdatePlan;

/// How long a new task of an update may wait for a node. SwarmKit waits for ever; ten minutes
/// are what Kubernetes gives a rollout.
pub const UNPLACED_DEADLINE: Duration = Duration::from_secs(600);

/// How long a new task may take if it waits for a volume to be converted to or from replication.
const CONVERSION_DEADLINE: Duration = Duration::from_secs(24 * 3600);

/// Whether the last change of a service replicates a volume, or ends that.
fn converts_volume(service: &types::Service) -> bool {
    fn replicated_volumes(spec: &types::ServiceSpec) -> std::collections::BTreeSet<&str> {
        let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
        mounts.filter(|mount| mount.is_replicated()).map(|mount| mount.source.as_str()).collect()
    }

    let previous = service.previous_spec.as_ref();
    previous
        .is_some_and(|previous| replicated_volumes(previous) != replicated_volumes(&service.spec))
}

/// Returns how long an update's new task may take to start. The service's progress deadline
/// overrides the default.
///
/// `old` lists the task's predecessors, oldest first. The new task may need the resources of the
/// last one, so the default is extended to leave at least half of it after the wait for that task.
pub(crate) fn progress_timeout(
    service_view: &ServiceView<'_>,
    is_placed: bool,
    old: &[&Arc<Task>],
) -> Duration {
    let default = if converts_volume(service_view.service) {
        CONVERSION_DEADLINE
    } else if is_placed {
        placed_deadline(&service_view.service.spec)
    } else {
        UNPLACED_DEADLINE
    };

    let stopping = old.last().filter(|task| task.desired_state >= TaskState::Shutdown);
    let after_stop = stopping
        .map_or(default, |task| wait_max(task, service_view.service).saturating_add(default / 2));

    match service_view.service.spec.options.progress_deadline {
        Some(Duration::ZERO) => Duration::MAX,
        configured => configured.unwrap_or(default.max(after_stop)),
    }
}

/// Plans the next changes of a service's update.
pub(crate) fn plan(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> UpdatePlan {
    match service_view.update_state() {
        UpdateState::Updating | UpdateState::RollbackStarted => advance(service_view, slot_index),
        UpdateState::Completed | UpdateState::RollbackCompleted => {
            catch_up(service_view, slot_index)
        }
        UpdateState::Unknown if slot_index.needs_update() => {
            start_update(service_view, UpdateState::Updating, "update in progress")
        }
        UpdateState::Unknown | UpdateState::Paused | UpdateState::RollbackPaused => {
            UpdatePlan::default()
        }
    }
}

/// Like [`plan`], for a job, whose update is only a new run. The update must still be marked as
/// complete, or clients that watch a rollback would wait forever.
pub(crate) fn plan_for_job(service_view: &ServiceView<'_>, run: RunState) -> UpdatePlan {
    match service_view.update_state() {
        UpdateState::Updating | UpdateState::RollbackStarted => complete(service_view),
        _ => job_schedule::plan_due_run(service_view, run),
    }
}

fn start_update(service_view: &ServiceView<'_>, state: UpdateState, message: &str) -> UpdatePlan {
    let mut service = Service::clone(service_view.service);
    service.update_status = Some(UpdateStatus {
        state,
        started_at: service_view.next_update().started_at(),
        completed_at: Timestamp::ZERO,
        message: message.to_owned(),
        stated_origin: Some(UpdateOrigin::Asked),
        canary: CanaryPhase::Starting,
    });
    UpdatePlan::status(service)
}

fn advance(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> UpdatePlan {
    if let Some(status) = &service_view.service.update_status
        && !status.started_at.is_set()
    {
        // A requested rollback has no start time yet, which is needed to identify its tasks.
        return start_update(service_view, status.state, &status.message);
    }

    let config = service_view.update_config();
    if let Some(reason) = failure_reason(service_view, slot_index, &config) {
        return failure_action::plan(service_view, config.failure_action, reason);
    }
    let limit = canary_limit(service_view.service);
    if limit.is_none() && !slot_index.has_outdated() && !slot_index.has_deferred() {
        return complete_after_monitoring(service_view, slot_index, &config);
    }

    // A slot is cooling while its new task is monitored, or the delay after it has not passed.
    let pause = config.delay.max(monitored(&config));
    let cooling_since = service_view.now.minus(pause);
    let cooling: Vec<Timestamp> =
        slot_index.done_times().take_while(|at| *at > cooling_since).collect();
    let next_delay_over = cooling.last().map(|at| at.plus(pause));
    let deadline = slot_index.first_waiting().map(|(deadline, _)| deadline);
    let wakes = [next_delay_over, deadline].into_iter().flatten();
    let update_plan = UpdatePlan {
        wake_at: wakes.filter(|at| *at > service_view.now).min(),
        ..select_slots(service_view, slot_index, &config, slot_index.waiting_count(), cooling.len())
    };

    let is_settled = slot_index.waiting_count() == 0 && cooling.is_empty();
    match limit {
        Some(limit) => {
            canary::limit_to_canaries(service_view, slot_index, limit, is_settled, update_plan)
        }
        None => update_plan,
    }
}

/// Updates the slots that the last update skipped, such as that of a paused node. This is not a new
/// update: it has no status, monitoring or rollback, and failures follow the restart policy.
fn catch_up(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> UpdatePlan {
    if !slot_index.has_outdated() {
        return UpdatePlan::default();
    }

    // Nothing fails or pauses for a stuck task here, so it must not count towards the parallelism.
    let may_run = |(deadline, key): &(Timestamp, SlotKey)| {
        let slot = Slot::read(service_view, *key);
        *deadline > service_view.now && !slot.newest().is_some_and(|task| is_unschedulable(task))
    };
    let waiting: Vec<_> = slot_index.all_waiting().filter(may_run).collect();
    UpdatePlan {
        wake_at: waiting.first().map(|(deadline, _)| *deadline),
        ..select_slots(service_view, slot_index, &service_view.update_config(), waiting.len(), 0)
    }
}

/// Selects the next slots to update. `waiting` slots have a new task that has not run yet, and
/// `cooling` slots are in their monitor period or delay.
fn select_slots(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    config: &UpdateConfig,
    waiting: usize,
    cooling: usize,
) -> UpdatePlan {
    if types::members::is_member(&service_view.service.spec) {
        return crate::member_turns::select_slots(service_view, slot_index, cooling > 0);
    }
    if volume_claims::awaits_precopy(service_view.view, service_view.service) {
        return UpdatePlan::default();
    }

    let parallelism = match config.parallelism {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let free = parallelism.saturating_sub(waiting + cooling).min(ACTIONS_PER_PLAN_MAX);
    let slots = slot_index.in_update_order().take(free).collect();

    // Update unschedulable slots last, or they would compete for capacity with the slots in flight.
    let others_are_done = slot_index.in_update_order().next().is_none() && waiting == 0;
    let unplaced = if others_are_done {
        slot_index.unplaced().take(ACTIONS_PER_PLAN_MAX).collect()
    } else {
        Vec::new()
    };

    let plan = UpdatePlan { slots, unplaced, ..UpdatePlan::default() };
    crate::away_replicas::limit(service_view, slot_index, free, plan)
}

/// Returns the reason if the update has failed.
fn failure_reason(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    config: &UpdateConfig,
) -> Option<String> {
    if service_view.update_state() == UpdateState::RollbackStarted
        && let Some(why) = dependencies::removed(service_view.view, &service_view.service.spec)
    {
        // The dependency was removed after the rollback was planned, so no task could start.
        return Some(format!("because {why}"));
    }
    if config.failure_action == FailureAction::Continue {
        return None;
    }

    let failed = slot_index.failed();
    if let Some((key, task)) = failed.last_key_value() {
        let ratio = failed.len() as f32 / slot_index.update_total().max(1) as f32;
        if ratio > config.max_failure_ratio {
            let ended = service_view.view.tasks().get(*task);
            let status = ended.map(|task| describe_status(task));
            let name = task_name(service_view, *key, *task);
            return Some(due_to_task(&name, status.as_deref()));
        }
    }

    let (deadline, key) = slot_index.first_waiting()?;
    if deadline > service_view.now {
        return None;
    }
    let slot = Slot::read(service_view, key);
    let task = slot.newest()?;
    let waited = format_duration(service_view.now.since(task.meta.created_at));
    let name = task_name(service_view, key, task.id);
    let status = describe_status(task);
    Some(format!("because task {name} did not run within {waited}, {status}"))
}

/// Formats a task's ID and slot name.
fn task_name(service_view: &ServiceView<'_>, key: SlotKey, task: TaskId) -> String {
    format!("{task} ({}.{key})", service_view.service.spec.annotations.name)
}

fn describe_status(task: &Task) -> String {
    quote_status("it", task.status.state, &task.status.err)
}

/// Formats a duration in seconds up to two minutes, and in minutes above that.
pub fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        secs @ ..120 => format!("{secs} seconds"),
        secs => format!("{} minutes", secs / 60),
    }
}

/// Completes the update once the last new task has passed its monitor period.
fn complete_after_monitoring(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    config: &UpdateConfig,
) -> UpdatePlan {
    debug_assert!(
        !slot_index.has_outdated() && !slot_index.has_deferred(),
        "an update ends when no slot is left to it"
    );

    if let Some((deadline, _)) = slot_index.first_waiting() {
        return UpdatePlan::wait(Some(deadline).filter(|deadline| *deadline > service_view.now));
    }

    let monitored_until =
        slot_index.done_times().next().map(|latest| latest.plus(monitored(config)));
    if let Some(until) = monitored_until
        && until > service_view.now
    {
        return UpdatePlan::wait(Some(until));
    }
    complete(service_view)
}

fn complete(service_view: &ServiceView<'_>) -> UpdatePlan {
    let mut service = Service::clone(service_view.service);
    debug_assert!(!service_view.update_state().is_over(), "an update ends once");

    let status = service.update_status.get_or_insert_default();
    (status.state, status.message) = match service_view.update_state() {
        // Keep the reason for the rollback in the final message.
        UpdateState::RollbackStarted if status.origin() == Some(UpdateOrigin::Failure) => {
            (UpdateState::RollbackCompleted, rollback_completed(&status.message))
        }
        UpdateState::RollbackStarted => {
            (UpdateState::RollbackCompleted, "rollback completed".to_owned())
        }
        _ => (UpdateState::Completed, "update completed".to_owned()),
    };
    status.completed_at = service_view.now;
    UpdatePlan::status(service)
}

/// Returns the step that empties a slot whose task is unschedulable. The slot is then filled from
/// the current spec, and counts as in flight only once the new task has a node. A current replica
/// whose node is down stays.
pub(crate) fn empty_slot<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    entropy: &mut dyn Entropy,
) -> Step {
    let mut step = SlotStep::new(service_view, slot, entropy);
    let wanted = slot.tasks().filter(|task| service_view.is_wanted(task));
    for task in wanted.filter(|task| !is_absent_but_current(service_view, task)) {
        step.stop(task);
    }
    step.finish()
}

/// Whether a replica's node is down, and the update has no reason to stop it.
fn is_absent_but_current(service_view: &ServiceView<'_>, task: &Task) -> bool {
    service_view.condition(task) == TaskCondition::Absent && !service_view.is_outdated(task)
}

/// Returns the step that replaces a slot's task with one from the current spec.
pub(crate) fn replace_task<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    entropy: &mut dyn Entropy,
) -> Step {
    let old: Vec<_> = slot.tasks().filter(|task| service_view.is_wanted(task)).collect();
    let serves =
        |task: &&Arc<Task>| task.status.state == TaskState::Running && !service_view.is_lost(task);
    if old.iter().any(|task| is_absent_but_current(service_view, task)) && !old.iter().any(serves) {
        // Only its replacement is outdated. The slot's reconciler starts the next one beside it.
        return empty_slot(service_view, slot, entropy);
    }

    let mut step = SlotStep::new(service_view, slot, entropy);

    // A running task continues beside a replacement that starts first, or beside a standby.
    let running = old.iter().find(|task| task.status.state == TaskState::Running);
    let starts_first = service_view.starts_first();
    let kept = running.filter(|task| {
        if starts_first {
            !service_view.is_lost(task)
        } else {
            standby::is_needed(service_view, task)
        }
    });

    for task in &old {
        if kept.is_none_or(|kept| kept.id != task.id) {
            step.stop(task);
        }
    }

    let version = service_view.service.spec_version;
    match kept {
        Some(old) if starts_first => step.create_beside(old, version),
        Some(old) => step.create_standby(old),
        None => step.create(version),
    }
    step.finish()
}
