//! Says for what a new task waits, and for how long at most.

use std::time::Duration;

use cluster_state::State;
use orchestrator::{format_duration, placed_deadline};
use types::service::UpdateState;
use types::{Service, SlotKey, Task, TaskState, failing_checks, first_start};
use volume_claims::applications::ordinary_deadline;
use volume_claims::co_writers::newest_release;
use volume_claims::upgrades::{is_first_start, writes, written_places};

/// Returns a phrase such as "waiting up to 2m for its checks", or `None` if the task does not wait
/// or has no limit. It names no other task, which may belong to another stack.
pub(super) fn describe(state: &State, service: &Service, task: &Task) -> Option<String> {
    if !task.is_runnable() || task.status.state >= TaskState::Running {
        return None;
    }

    let specific = match task.status.state {
        TaskState::Ready => for_stop(state, service, task),
        TaskState::Starting => for_checks(state, service, task),
        _ => None,
    };
    specific.or_else(|| for_start(state, service))
}

fn waiting(limit: Duration, what: &str) -> String {
    format!("waiting up to {} for {what}", format_duration(limit))
}

/// Covers the stop of the task's predecessor, and of another writer of its volumes.
fn for_stop(state: &State, service: &Service, task: &Task) -> Option<String> {
    let places = written_places(&task.service_spec);
    let is_predecessor = |other: &Task| {
        other.service_id == task.service_id && SlotKey::of(other) == SlotKey::of(task)
    };
    // A task that waits for another writer says so in its status.
    let is_awaited_writer = |other: &Task| {
        !task.status.err.is_empty() && places.iter().any(|place| writes(&other.service_spec, place))
    };

    let stop_time = |other: &Task| {
        let grace = if is_predecessor(other) {
            other.stop_grace_period(&service.spec)
        } else {
            other.spec().stop_grace_period()
        };
        grace.saturating_add(other.service_spec.options.drain().unwrap_or_default())
    };
    let longest = state
        .tasks()
        .on_node(task.node_id?)
        .filter(|other| other.is_active() && other.desired_state >= TaskState::Shutdown)
        .filter(|other| is_predecessor(other) || is_awaited_writer(other))
        .map(|other| stop_time(other))
        .max()?;
    Some(waiting(longest, "an earlier task to stop"))
}

fn for_checks(state: &State, service: &Service, task: &Task) -> Option<String> {
    let spec = &service.spec;
    let is_failing = task.status.fails_health_check() || task.status.fails_route_check();
    if !is_failing && !task.status.err.is_empty() {
        return None;
    }

    if is_first_start(state, service) {
        return Some(match ordinary_deadline(state, spec) {
            Some(limit) => waiting(limit, "its checks, and longer if it changes existing files"),
            None => waiting(
                first_start::deadline(spec),
                "the first start of this image on its data, and longer while it writes",
            ),
        });
    }

    let release = newest_release(state, spec).filter(|release| release.is_active())?;
    let member = release.member(&spec.annotations.name)?;
    let is_timed = (is_failing || failing_checks::has_command(spec))
        && failing_checks::end_release(release, member, spec);
    // Failing checks do not end a release before its command's `--wait-timeout`.
    let limit = failing_checks::time_allowed(spec).max(release.policy.crash_loop_grace);
    is_timed.then(|| waiting(limit, "its checks"))
}

/// Covers any other wait during a release or an update.
fn for_start(state: &State, service: &Service) -> Option<String> {
    let spec = &service.spec;
    let is_updating =
        service.update_status.as_ref().is_some_and(|update| update.state == UpdateState::Updating);
    let is_released = newest_release(state, spec).is_some_and(types::release::Release::is_active);

    let limit = spec.options.progress_deadline.unwrap_or_else(|| placed_deadline(spec));
    let has_limit = (is_updating || is_released) && !limit.is_zero();
    has_limit.then(|| waiting(limit, "the task to start"))
}
