//! Scheduled jobs: when the next run of a job begins.
//!
//! A run is an iteration of the job. `last_execution` is the newest due time that was dealt with,
//! by a run or by leaving it out; it is committed together with the decision, so that whoever
//! leads next neither repeats a due time nor passes one over. Iteration 0 of a scheduled job is
//! the time before its first run: it has no tasks, unless the job ran before it had a schedule.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use calendar::Calendar;
use store::{Action, Step};
use types::options::{Concurrency, MissedRuns, Schedule};
use types::service::JobStatus;
use types::{Service, ServiceMode, ServiceSpec, Task, TaskState, Timestamp};

use crate::deadline::has_expired;
use crate::service_view::ServiceView;
use crate::slot::{Slot, takes_corrections};
use crate::slot_index::SlotIndex;
use crate::terms::{iteration, retention, runs_beside_others, runs_overlap, schedule};
use crate::turn::Turn;

/// A run that begins later than this after it was due was missed. A change of leader takes
/// seconds, and must not count.
pub const ON_TIME_MAX: Duration = Duration::from_secs(60);

/// Failed attempts in a slot after which a run gives way to the next one. A single failure does not
/// cost a long run its progress.
const FAILURES_MIN: usize = 2;

/// How a run of a job stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunState {
    /// It is at work.
    Active,
    /// Nothing of it runs, and all that is left are further attempts of tasks that keep failing.
    Failing,
    /// Nothing of it is left to do.
    Over,
}

impl RunState {
    /// Reads the run that is looked at. `untouched` is whether no slot needs anything now.
    pub(crate) fn of(service_view: &ServiceView<'_>, index: &SlotIndex, untouched: bool) -> Self {
        if untouched && is_over(service_view, index) {
            Self::Over
        } else if untouched && index.failing() > 0 && index.failing() == index.busy() {
            Self::Failing
        } else {
            Self::Active
        }
    }
}

/// Whether a slot of a job is between two attempts, after repeated failures.
pub(crate) fn keeps_failing(service_view: &ServiceView<'_>, slot: &Slot<'_>) -> bool {
    let works = |t: &Arc<Task>| t.is_runnable() && t.desired_state > TaskState::Ready;
    if service_view.run.is_none() || slot.tasks().any(works) {
        return false;
    }
    // The next attempt takes one place of the history, and the last failure is always kept.
    let kept = retention(service_view.view).map_or(usize::MAX, |limit| limit.saturating_sub(1));
    let failures = slot.tasks().filter(|t| t.status.has_failed()).count();
    failures >= kept.clamp(1, FAILURES_MIN)
}

/// Whether an outdated task is replaced because it is still held back, or cannot start.
pub(crate) fn is_corrected(service_view: &ServiceView<'_>, task: &Task) -> bool {
    let is_stuck = task.status.state < TaskState::Starting && !task.status.err.is_empty();
    takes_corrections(service_view) && (task.desired_state == TaskState::Ready || is_stuck)
}

/// When the next run of a service is due; `None` if it has no schedule or is never due again.
pub fn next_run(service: &Service, now: Timestamp) -> Option<Timestamp> {
    let schedule = schedule(service)?;
    let calendar = Calendar::of(schedule).ok()?;
    calendar.next_after(now.max(dealt_with(service)))
}

/// The state of a job after its service is updated to `spec`, at `now`; `None` for other modes.
///
/// Every update of a job runs it again, but for jobs with a schedule, which run when they are due
/// and when their `force_update` changes. A schedule that changes counts from now on: what it
/// would have been due before was not missed.
pub fn job_after_update(before: &Service, spec: &ServiceSpec, now: Timestamp) -> Option<JobStatus> {
    if !spec.mode.is_job() {
        return None;
    }
    let had = before.job_status.unwrap_or_default();
    let again = JobStatus {
        iteration: before.job_status.map_or(0, |j| j.iteration + 1),
        last_execution: now,
    };
    let old = &before.spec;
    let Some(schedule) = &spec.options.schedule else {
        // Who cancels a schedule does not ask for a run.
        let is_cancelled = old.options.schedule.is_some() && old.task == spec.task;
        return Some(if is_cancelled { had } else { again });
    };
    let due = |s: &Schedule| (s.cron.clone(), s.time_zone.clone());
    Some(if old.task.force_update != spec.task.force_update {
        again
    } else if old.options.schedule.as_ref().map(due) != Some(due(schedule)) {
        JobStatus {
            last_execution: now,
            ..had
        }
    } else {
        had
    })
}

/// Whether a job has a schedule, or had one that was cancelled before it was ever due.
pub fn runs_only_when_due(service: &Service) -> bool {
    let had_one = service
        .previous_spec
        .as_ref()
        .is_some_and(|spec| spec.options.schedule.is_some());
    let was_never_due = service.job_status.is_some_and(|job| job.iteration == 0);
    schedule(service).is_some() || (had_one && was_never_due)
}

/// Whether the service waits for the first run of its schedule.
pub(crate) fn is_before_first_run(service_view: &ServiceView<'_>) -> bool {
    service_view.run == Some(0)
        && runs_only_when_due(service_view.service)
        && !tasks_of_run(service_view).any(|_| true)
}

/// Every record of the run that is looked at.
fn tasks_of_run<'a>(service_view: &ServiceView<'a>) -> impl Iterator<Item = &'a Arc<Task>> {
    let (tasks, run) = (service_view.view.tasks(), service_view.run);
    let tasks = tasks.of_service(service_view.service.id);
    tasks.filter(move |t| t.job_iteration == run)
}

/// Whether a record belongs to a run that goes on beside later ones and is not over.
pub(crate) fn is_of_open_run(task: &Task) -> bool {
    task.desired_state <= TaskState::Complete && runs_beside_others(task)
}

/// Runs before the present one that are not over, with the mode that each last had.
pub(crate) fn open_earlier_runs(service_view: &ServiceView<'_>) -> Vec<(u64, ServiceMode)> {
    if !runs_overlap(service_view.service) {
        return Vec::new();
    }
    let present = iteration(service_view.service);
    let tasks = service_view
        .view
        .tasks()
        .of_service(service_view.service.id);
    let earlier = tasks.filter(|t| t.job_iteration < present && is_of_open_run(t));
    let mut runs: BTreeMap<u64, &Task> = BTreeMap::new();
    for task in earlier {
        let newest = task
            .job_iteration
            .map(|run| runs.entry(run).or_insert(task));
        if let Some(newest) = newest.filter(|n| n.spec_version < task.spec_version) {
            *newest = task;
        }
    }
    let mode = |(run, newest): (u64, &Task)| (run, newest.service_spec.mode);
    runs.into_iter().map(mode).collect()
}

/// Whether a run of a job is over: nothing of it is left to do.
pub(crate) fn is_over(service_view: &ServiceView<'_>, slot_index: &SlotIndex) -> bool {
    let begun = match service_view.mode {
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => {
            slot_index.held() >= total_completions
                || is_before_first_run(service_view)
                || has_expired(service_view)
        }
        _ => true,
    };
    begun && slot_index.busy() == 0
}

/// Begins the run that is due, or leaves it out. A run that keeps failing is in nobody's way.
pub(crate) fn next(service_view: &ServiceView<'_>, run: RunState) -> Turn {
    let service = service_view.service;
    let Some(schedule) = schedule(service) else {
        return Turn::default();
    };
    // One that cannot be read is refused by validation.
    let Ok(calendar) = Calendar::of(schedule) else {
        return Turn::default();
    };
    let after = dealt_with(service);
    let last_due = calendar.last_until(service_view.now);
    let Some(due) = last_due.filter(|due| *due > after) else {
        // Attempts that take long could otherwise cover every due time.
        let was_in_the_way = |due| tasks_of_run(service_view).any(|t| t.meta.created_at < due);
        if run == RunState::Failing && last_due.is_some_and(was_in_the_way) {
            let mut next = Service::clone(service);
            next.job_status.get_or_insert_default().iteration += 1;
            return Turn::status(next);
        }
        return Turn::wait(calendar.next_after(service_view.now.max(after)));
    };
    let over = run != RunState::Active;
    let beside = schedule.concurrency == Concurrency::Allow;
    if beside && !over && !tasks_of_run(service_view).all(|t| runs_beside_others(t)) {
        // Nobody would go on with a run that began under another policy: it comes to its end first.
        return Turn::wait(calendar.next_after(service_view.now));
    }
    let missed = service_view.now.since(due) > ON_TIME_MAX && schedule.missed == MissedRuns::Skip;
    let in_the_way = !over && schedule.concurrency == Concurrency::Forbid;
    let mut next = Service::clone(service);
    let job = next.job_status.get_or_insert_default();
    job.iteration += u64::from(!missed && !in_the_way);
    job.last_execution = due;
    Turn::status(next)
}

/// The newest moment whose due times were dealt with.
fn dealt_with(service: &Service) -> Timestamp {
    let last = service.job_status.unwrap_or_default().last_execution;
    last.max(service.meta.created_at)
}

/// Marks what is left of a run that is over, so that it is never taken for one that goes on.
pub(crate) fn close(service_view: &ServiceView<'_>) -> impl Iterator<Item = Step> {
    let open = tasks_of_run(service_view).filter(|t| is_of_open_run(t));
    open.map(|task| {
        Step::unguarded(Action::Desire {
            task: task.id,
            state: TaskState::Shutdown,
        })
    })
}
