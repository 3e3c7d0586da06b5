//! Rolling updates and rollbacks: which slots are replaced next, and when an update ends.
//!
//! Where an update stands is read from the tasks' spec versions and times and from the service's
//! update status. A slot is outdated (its turn is to come), in flight (its new task has not run
//! yet, or the monitor period or the delay after that is not over) or done; so a new leader goes on
//! exactly where the old one stopped.

use std::sync::Arc;
use std::time::Duration;

use store::{State, Step};
use types::service::{CanaryPhase, FailureAction, UpdateConfig, UpdateState, UpdateStatus};
use types::{Entropy, Service, SlotKey, Task, TaskId, TaskState, Timestamp, UpdateOrigin};

use crate::canary;
use crate::needs;
use crate::restart::wait_max;
use crate::schedule::{self, RunState};
use crate::service_view::ServiceView;
use crate::slot::{Slot, fits_nowhere};
use crate::slot_index::SlotIndex;
use crate::slot_step::SlotStep;
use crate::standby;
use crate::terms::{PLACED_DEADLINE, canary_limit, monitored};
use crate::turn::Turn;

/// How long a new task of an update may wait for a node. SwarmKit waits for ever; ten minutes
/// are what Kubernetes gives a rollout.
pub const UNPLACED_DEADLINE: Duration = Duration::from_secs(600);

/// How long a new task of an update may take to run, depending on whether it has a node; as long
/// as the service says, if it does. `old` are the tasks before it, oldest first: it may need what
/// the last of them holds, and has at least half of the time once that one must have stopped.
pub(crate) fn patience(
    service_view: &ServiceView<'_>,
    placed: bool,
    old: &[&Arc<Task>],
) -> Duration {
    let default = if placed {
        PLACED_DEADLINE
    } else {
        UNPLACED_DEADLINE
    };
    let stops = |t: &&&Arc<Task>| t.desired_state >= TaskState::Shutdown;
    let stopped_after = old
        .last()
        .filter(stops)
        .map(|t| wait_max(t, service_view.service));
    let after_stop = stopped_after.map_or(default, |stop| stop.saturating_add(default / 2));
    match service_view.service.spec.options.progress_deadline {
        Some(Duration::ZERO) => Duration::MAX,
        asked => asked.unwrap_or(default.max(after_stop)),
    }
}

/// Decides what the update of a service needs.
pub(crate) fn next(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Turn {
    match service_view.update_state() {
        UpdateState::Updating | UpdateState::RollbackStarted => go_on(service_view, slot_index),
        UpdateState::Completed | UpdateState::RollbackCompleted => {
            catch_up(service_view, slot_index)
        }
        UpdateState::Unknown if slot_index.asks_for_update() => {
            begin(service_view, UpdateState::Updating, "update in progress")
        }
        UpdateState::Unknown | UpdateState::Paused | UpdateState::RollbackPaused => Turn::default(),
    }
}

/// The same for a job, which has no slots to roll: another run with the spec asked for is all there
/// is to an update. Without an end, clients that watch a rollback would wait for ever.
pub(crate) fn next_of_job(service_view: &ServiceView<'_>, run: RunState) -> Turn {
    match service_view.update_state() {
        UpdateState::Updating | UpdateState::RollbackStarted => end(service_view),
        _ => schedule::next(service_view, run),
    }
}

fn begin(service_view: &ServiceView<'_>, state: UpdateState, message: &str) -> Turn {
    let mut service = Service::clone(service_view.service);
    service.update_status = Some(UpdateStatus {
        state,
        started_at: service_view.next_update().0,
        completed_at: Timestamp::ZERO,
        message: message.to_owned(),
        stated_origin: Some(UpdateOrigin::Asked),
        canary: CanaryPhase::Starting,
    });
    Turn::status(service)
}

fn go_on(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Turn {
    let status = service_view.service.update_status.as_ref();
    if let Some(status) = status.filter(|s| !s.started_at.is_set()) {
        // A rollback asked for without a time: from now on its tasks can be told apart.
        return begin(service_view, status.state, &status.message);
    }
    let config = service_view.update_config();
    if let Some(reason) = failure(service_view, slot_index, &config) {
        return fail(service_view, config.failure_action, &reason);
    }
    let limit = canary_limit(service_view.service);
    if limit.is_none() && !slot_index.is_outdated() && !slot_index.owes() {
        return finish(service_view, slot_index, &config);
    }
    let pause = config.delay.max(monitored(&config));
    let cooling_since = service_view.now.minus(pause);
    let cooling: Vec<Timestamp> = slot_index
        .done()
        .take_while(|at| *at > cooling_since)
        .collect();
    let next_delay_over = cooling.last().map(|at| at.plus(pause));
    let deadline = slot_index.waiting().map(|(deadline, _)| deadline);
    let wakes = [next_delay_over, deadline].into_iter().flatten();
    let turn = Turn {
        wake_at: wakes.filter(|at| *at > service_view.now).min(),
        ..turns(
            slot_index,
            &config,
            slot_index.waiting_count(),
            cooling.len(),
        )
    };
    let is_settled = slot_index.waiting_count() == 0 && cooling.is_empty();
    match limit {
        Some(limit) => canary::restrain(service_view, slot_index, (limit, is_settled), turn),
        None => turn,
    }
}

/// Brings up to date what the latest update left as it was, such as the task of a node that was
/// paused. Nobody asked for another update: there is no status, nothing is judged or rolled back,
/// and what fails is followed as its restart policy says.
fn catch_up(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> Turn {
    if !slot_index.is_outdated() {
        return Turn::default();
    }
    // Nobody is told of a task that waits in vain, so it must not hold up the others.
    let may_run = |(deadline, key): &(Timestamp, SlotKey)| {
        let slot = Slot::read(service_view, *key);
        *deadline > service_view.now && !slot.newest().is_some_and(|t| fits_nowhere(t))
    };
    let waiting: Vec<_> = slot_index.all_waiting().filter(may_run).collect();
    Turn {
        wake_at: waiting.first().map(|(deadline, _)| *deadline),
        ..turns(slot_index, &service_view.update_config(), waiting.len(), 0)
    }
}

/// The slots whose turn it is, when so many wait for a new task to run, and in so many others the
/// pause after one ran is not over.
fn turns(slot_index: &SlotIndex, config: &UpdateConfig, waiting: usize, cooling: usize) -> Turn {
    let parallelism = match config.parallelism {
        0 => usize::MAX,
        n => usize::try_from(n).unwrap_or(usize::MAX),
    };
    let unplaced = slot_index
        .unplaced()
        .take(crate::budget::ACTIONS_PER_PLAN_MAX);
    // Before that they would compete for the room of those that are under way.
    let is_last = slot_index.in_turn().next().is_none() && waiting == 0;
    Turn {
        unplaced: unplaced.filter(|_| is_last).collect(),
        slots: slot_index
            .in_turn()
            .take(parallelism.saturating_sub(waiting + cooling))
            .take(crate::budget::ACTIONS_PER_PLAN_MAX)
            .collect(),
        ..Turn::default()
    }
}

/// Why the update has failed, if it has.
fn failure(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    config: &UpdateConfig,
) -> Option<String> {
    if service_view.update_state() == UpdateState::RollbackStarted
        && let Some(why) = needs::removed(service_view.view, &service_view.service.spec)
    {
        // It was there when the rollback was decided on. No task of that spec could start.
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
            let how = ended.map_or_else(String::new, |t| format!(": {}", stands(t)));
            let name = named(service_view, *key, *task);
            return Some(format!(
                "due to failure or early termination of task {name}{how}"
            ));
        }
    }
    let (deadline, key) = slot_index.waiting()?;
    if deadline > service_view.now {
        return None;
    }
    let slot = Slot::read(service_view, key);
    let task = slot.newest()?;
    let waited = span(service_view.now.since(task.meta.created_at));
    let (name, how) = (named(service_view, key, task.id), stands(task));
    Some(format!(
        "because task {name} did not run within {waited}, {how}"
    ))
}

/// A task for people who look for it by its id or by its slot.
fn named(service_view: &ServiceView<'_>, key: SlotKey, task: TaskId) -> String {
    format!(
        "{task} ({}.{key})",
        service_view.service.spec.annotations.name
    )
}

fn stands(task: &Task) -> String {
    let (state, why) = (task.status.state, &task.status.err);
    if why.is_empty() {
        format!("it is {state}")
    } else {
        format!("it is {state}: {why}")
    }
}

/// A span of time for people: seconds up to two minutes, minutes beyond.
fn span(time: Duration) -> String {
    match time.as_secs() {
        secs @ ..120 => format!("{secs} seconds"),
        secs => format!("{} minutes", secs / 60),
    }
}

/// The step that rolls back the update under way, or pauses it if there is no way back. `reason`
/// continues the words "update rolled back".
pub fn abort(view: &State, service: &Arc<Service>, now: Timestamp, reason: &str) -> Option<Step> {
    let service_view = ServiceView::new(view, service, now);
    let is_under_way = service_view.update_state() == UpdateState::Updating;
    is_under_way.then(|| fail(&service_view, FailureAction::Rollback, reason).status)?
}

/// Carries out the failure action.
fn fail(service_view: &ServiceView<'_>, action: FailureAction, reason: &str) -> Turn {
    let mut service = Service::clone(service_view.service);
    let back = service_view.update_state() == UpdateState::RollbackStarted;
    let previous = service.previous_spec.clone();
    let spec = previous.as_ref();
    let removed = spec.and_then(|spec| needs::removed(service_view.view, spec));
    let mut status = service.update_status.clone().unwrap_or_default();
    match (back, action, previous, removed) {
        (false, FailureAction::Rollback, Some(_), Some(why)) => {
            status.state = UpdateState::Paused;
            status.message = format!("update paused {reason}; it cannot be rolled back: {why}");
        }
        (false, FailureAction::Rollback, Some(spec), None) => {
            service.spec = spec;
            service.spec_version = service.previous_spec_version.unwrap_or_default();
            service.previous_spec = None;
            service.previous_spec_version = None;
            status.state = UpdateState::RollbackStarted;
            status.started_at = service_view.next_update().0;
            status.stated_origin = Some(UpdateOrigin::Failure);
            // At feature level 1 these words are all that says so.
            status.message = format!("update rolled back {reason}");
        }
        (false, FailureAction::Rollback, None, _) => {
            status.state = UpdateState::Paused;
            status.message = format!("update paused {reason}; there is no previous spec to go to");
        }
        (false, ..) => {
            status.state = UpdateState::Paused;
            status.message = format!("update paused {reason}");
        }
        (true, ..) => {
            status.state = UpdateState::RollbackPaused;
            status.message = format!("rollback paused {reason}");
        }
    }
    service.update_status = Some(status);
    Turn::status(service)
}

/// Every slot has its new task: the update is complete when the last one was watched.
fn finish(service_view: &ServiceView<'_>, slot_index: &SlotIndex, config: &UpdateConfig) -> Turn {
    debug_assert!(
        !slot_index.is_outdated() && !slot_index.owes(),
        "an update ends when no slot is left to it"
    );
    if let Some((deadline, _)) = slot_index.waiting() {
        return Turn::wait(Some(deadline).filter(|d| *d > service_view.now));
    }
    let until = slot_index
        .done()
        .next()
        .map(|at| at.plus(monitored(config)));
    if let Some(until) = until.filter(|at| *at > service_view.now) {
        return Turn::wait(Some(until));
    }
    end(service_view)
}

fn end(service_view: &ServiceView<'_>) -> Turn {
    let mut service = Service::clone(service_view.service);
    debug_assert!(
        !service_view.update_state().is_over(),
        "an update ends once"
    );
    let status = service.update_status.get_or_insert_default();
    (status.state, status.message) = match service_view.update_state() {
        // Who asks later how the update ended is told why it went back.
        UpdateState::RollbackStarted if status.origin() == Some(UpdateOrigin::Failure) => (
            UpdateState::RollbackCompleted,
            format!("rollback completed; {}", status.message),
        ),
        UpdateState::RollbackStarted => (
            UpdateState::RollbackCompleted,
            "rollback completed".to_owned(),
        ),
        _ => (UpdateState::Completed, "update completed".to_owned()),
    };
    status.completed_at = service_view.now;
    Turn::status(service)
}

/// The step that empties a slot whose task fits nowhere. It is filled like any empty slot, with
/// what the service asks for now, and counts as in flight only when that has a node.
pub(crate) fn empty<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    entropy: &mut dyn Entropy,
) -> Step {
    let mut step = SlotStep::new(service_view, slot, entropy);
    let waiting = slot.tasks().filter(|t| service_view.is_wanted(t));
    waiting.for_each(|t| step.stop(t));
    step.finish()
}

/// The step that gives a slot its new task.
pub(crate) fn replace<'a>(
    service_view: &ServiceView<'a>,
    slot: &Slot<'a>,
    entropy: &mut dyn Entropy,
) -> Step {
    let mut step = SlotStep::new(service_view, slot, entropy);
    let old: Vec<_> = slot.tasks().filter(|t| service_view.is_wanted(t)).collect();
    let running = old.iter().find(|t| t.status.state == TaskState::Running);
    let starts_first = service_view.starts_first();
    let kept = running.filter(|t| match starts_first {
        true => !service_view.is_lost(t),
        false => standby::is_needed(service_view, t),
    });
    for task in &old {
        if kept.is_none_or(|k| k.id != task.id) {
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
