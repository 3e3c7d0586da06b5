//! Reports the jobs whose runs fail or are skipped, until a run succeeds.
//!
//! Nothing is stored for this. The task records show how each run has ended, and the job's
//! `last_execution` is the last due time, whether its run was started or skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use calendar::Calendar;
use cluster_state::State;
use control::hint;
use types::one_off::OneOff;
use types::task::DEADLINE_EXCEEDED;
use types::{Service, ServiceMode, SlotKey, Task, TaskState, Timestamp};
use wire::swarm::v1::Problem;

use super::problem::{key, problem};

/// A run has failed if one of its tasks has not started after this time.
const START_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// A run of a global job that has no task after this time has found no node.
const CREATION_TIME_MAX: Duration = Duration::from_secs(10);

/// The outcome of a slot. That of a run is the greatest among its slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Succeeded,
    Undecided,
    Stopped,
    NotStarted,
    Failed,
    Unknown,
    DeadlineExceeded,
}

impl Outcome {
    fn of_run(tasks: &[&Task], now: Timestamp) -> Self {
        let mut slots = BTreeMap::<_, Vec<_>>::new();
        for task in tasks {
            slots.entry(SlotKey::of(task)).or_default().push(*task);
        }
        slots.values().map(|attempts| Self::of_slot(attempts, now)).max().unwrap_or(Self::Undecided)
    }

    fn of_slot(attempts: &[&Task], now: Timestamp) -> Self {
        let any = |holds: &dyn Fn(&Task) -> bool| attempts.iter().any(|task| holds(task));
        let is_live = |task: &Task| {
            task.desired_state < TaskState::Shutdown && !task.status.state.is_terminal()
        };
        let is_late = |task: &Task| {
            task.status.state < TaskState::Starting
                && now.since(task.meta.created_at) > START_TIME_MAX
        };

        if any(&|task| task.status.has_finished()) {
            Self::Succeeded
        } else if any(&|task| task.status.err.starts_with(DEADLINE_EXCEEDED)) {
            Self::DeadlineExceeded
        } else if any(&Task::has_unknown_outcome) && !any(&is_live) {
            Self::Unknown
        } else if any(&|task| task.status.has_failed()) {
            Self::Failed
        } else if any(&|task| is_live(task) && is_late(task)) {
            Self::NotStarted
        } else if any(&|task| is_live(task) || task.status.is_stopped_with_service()) {
            Self::Undecided
        } else {
            Self::Stopped
        }
    }

    fn failure(self) -> Option<&'static str> {
        match self {
            Self::Succeeded | Self::Undecided => None,
            Self::Stopped => Some("was stopped before it finished"),
            Self::NotStarted => Some("cannot start"),
            Self::Failed => Some("has failed"),
            Self::Unknown => {
                Some("was lost with its node, may have done its work, and is not repeated")
            }
            Self::DeadlineExceeded => Some("has exceeded its deadline"),
        }
    }
}

/// Returns the problem of a service if it is a job that has one.
pub(super) fn problem_of(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    let job = service.job_status?;
    if service.spec.options.stopped.is_some() || OneOff::of(&service.spec).is_some() {
        return None;
    }

    let mut runs = BTreeMap::<u64, Vec<&Task>>::new();
    for task in state.tasks().of_service(service.id) {
        runs.entry(task.job_iteration.unwrap_or_default()).or_default().push(task);
    }
    let current_run = runs.get(&job.iteration).map_or(&[][..], Vec::as_slice);

    let has_found_no_node = service.spec.mode == ServiceMode::GlobalJob
        && job.iteration > 0
        && current_run.is_empty()
        && now.since(job.last_execution) > CREATION_TIME_MAX;
    let last_outcome = if has_found_no_node {
        Some(Outcome::NotStarted)
    } else {
        let mut newest_first = runs.values().rev().map(|tasks| Outcome::of_run(tasks, now));
        newest_first.find(|outcome| *outcome != Outcome::Undecided)
    };

    let name = service.spec.annotations.name.as_str();
    let describe = |kind, what: &str| {
        let hint = match last_outcome {
            Some(Outcome::NotStarted) => hint::explain(name),
            _ => hint::logs(name),
        };
        problem(
            kind,
            false,
            ("service", name),
            &format!("a run of job {name} {what}\nhint: {hint}"),
        )
    };
    if let Some(failure) = last_outcome.and_then(Outcome::failure) {
        return Some(describe("job-failed", failure));
    }

    let is_undecided = Outcome::of_run(current_run, now) == Outcome::Undecided;
    if was_due_run_skipped(state, service, current_run, is_undecided) {
        return Some(if is_undecided && !current_run.is_empty() {
            describe("job-skipped", "was skipped, because the previous one has not ended")
        } else {
            describe("job-skipped", "was skipped, because the cluster was down when it was due")
        });
    }

    // The start of a run may erase the evidence of a failure. What a receiver has been told
    // therefore holds until that run has an outcome.
    let mut unproven = Vec::new();
    if is_undecided && job.iteration > 0 {
        unproven.push(describe("job-skipped", "was skipped"));
        if last_outcome.is_none() {
            unproven.push(describe("job-failed", "has failed"));
        }
    }
    unproven.into_iter().find(|problem| {
        state.webhooks().iter().any(|webhook| webhook.reported.contains(&key(problem)))
    })
}

/// Whether the last due time has started no run, and no run has succeeded since.
fn was_due_run_skipped(
    state: &State,
    service: &Service,
    current_run: &[&Task],
    is_undecided: bool,
) -> bool {
    let Some((job, schedule)) = service.job_status.zip(service.spec.options.schedule.as_ref())
    else {
        return false;
    };

    let due = job.last_execution;
    let is_run_older = if current_run.is_empty() {
        job.iteration == 0 && service.meta.created_at < due
    } else if is_undecided {
        current_run.iter().any(|task| task.meta.created_at < due)
    } else {
        current_run.iter().all(|task| task.meta.updated_at < due)
    };

    // A change of the schedule also sets `last_execution`, but not to a due time.
    let wall = state.wall_time(due);
    is_run_older
        && Calendar::of(schedule).is_ok_and(|calendar| calendar.last_until(wall) == Some(wall))
}
