//! Judges the services of a drill by what their nodes have reported.

use std::time::Duration;

use cluster_state::{Record, State};
use control_base::stacks::services_of;
use types::access::Stack;
use types::copies::{Drills, drill_prefix};
use types::task::RestartCondition;
use types::{Service, Task, TaskState, Timestamp};

use super::plan::command_name;

/// How long every service must have run. One without a health check may exit at its first query.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// How often a service may fail, once all others have done what they can.
const FAILURES_MAX: usize = 3;

/// The state of a whole copy.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// Every service runs, and every job has completed.
    Good,
    /// It may still become good. The text says what is missing.
    Waiting(String),
    Failed(String),
    /// Somebody has removed a service, so the rest proves nothing.
    Removed,
}

/// The state of one service.
enum Condition<'a> {
    RunningSince(Timestamp),
    CompleteSince(Timestamp),
    /// It has no running task. These have ended, the last one first.
    Down(Vec<&'a Task>),
}

pub(super) fn of(state: &State, stack: &Stack, drills: &Drills) -> Health {
    let services: Vec<_> = services_of(state, stack).collect();
    if services.is_empty() || services.len() < stack.owned.services.len() {
        return Health::Removed;
    }

    let now = state.time();
    let mut last_progress = Timestamp::ZERO;
    let mut is_settling = false;
    let mut down = Vec::new();
    for service in services {
        match condition(state, service) {
            Condition::RunningSince(time) => {
                last_progress = last_progress.max(time);
                is_settling |= now.since(time) < SETTLE_TIME;
            }
            Condition::CompleteSince(time) => last_progress = last_progress.max(time),
            Condition::Down(failures) => down.push((&**service, failures)),
        }
    }

    // An application often exits until its database has recovered, so it gets that time.
    let is_any_starting =
        down.iter().any(|(service, failures)| failures.is_empty() && has_node(state, service));
    let has_failed = |(service, failures): &&(&Service, Vec<&Task>)| {
        let recent = failures.iter().filter(|task| task.status.applied_at > last_progress);
        (!failures.is_empty() && restart_condition(service) == Some(RestartCondition::None))
            || (!is_any_starting && recent.count() >= FAILURES_MAX)
    };
    if let Some((service, failures)) = down.iter().find(has_failed) {
        return Health::Failed(describe(state, drills, service, failures));
    }

    // One that has failed or is starting explains more than one that waits for it.
    down.sort_by_key(|(service, failures)| (failures.is_empty(), !has_node(state, service)));
    match down.first() {
        Some((service, failures)) => Health::Waiting(describe(state, drills, service, failures)),
        None if is_settling => Health::Waiting("a service has not stayed up".to_owned()),
        None => Health::Good,
    }
}

fn restart_condition(service: &Service) -> Option<RestartCondition> {
    service.spec.task.restart.as_ref().map(|policy| policy.condition)
}

fn has_node(state: &State, service: &Service) -> bool {
    state.tasks().of_service(service.id).any(|task| task.is_runnable() && task.node_id.is_some())
}

fn condition<'a>(state: &'a State, service: &Service) -> Condition<'a> {
    let tasks: Vec<&Task> = state.tasks().of_service(service.id).map(|task| &**task).collect();
    let is_job = service.spec.mode.is_job();

    let is_serving = |task: &&&Task| {
        task.status.state == TaskState::Running
            && task.is_runnable()
            && !task.is_unhealthy_replica()
            && task.node_id.is_some_and(|node| !state.is_node_lost(node))
    };
    if !is_job && let Some(task) = tasks.iter().find(is_serving) {
        return Condition::RunningSince(task.status.applied_at);
    }

    // A service that is not restarted after a success is meant to end, as a migration is.
    let may_end = is_job || restart_condition(service).is_some_and(|c| c != RestartCondition::Any);
    let completed = tasks.iter().find(|task| task.status.state == TaskState::Complete);
    if may_end && let Some(task) = completed {
        return Condition::CompleteSince(task.status.applied_at);
    }

    let mut ended = tasks;
    ended.retain(|task| task.status.state.is_terminal());
    ended.sort_by_key(|task| std::cmp::Reverse(task.status.applied_at));
    Condition::Down(ended)
}

/// Says why a service is not healthy, without quoting its output.
fn describe(state: &State, drills: &Drills, service: &Service, failures: &[&Task]) -> String {
    let number = drills.latest.number;
    let name = service.name();
    let subject = if name == command_name(&drills.parent, number) {
        "the command".to_owned()
    } else {
        format!("service {}", name.trim_start_matches(&drill_prefix(&drills.parent, number)))
    };

    let waiting = state.tasks().of_service(service.id).find(|task| task.is_runnable());
    let exit = failures.first().and_then(|task| task.status.container.as_ref());
    let what = match (exit.map(|status| status.exit_code), failures.first(), waiting) {
        (Some(code @ 1..), ..) => format!("has exited with code {code}"),
        (_, Some(task), _) => format!("has ended{}", cause(task)),
        (_, None, Some(task)) if task.status.state == TaskState::Running => "still runs".to_owned(),
        (_, None, Some(task)) => format!("is not healthy{}", cause(task)),
        (_, None, None) => "has no task".to_owned(),
    };
    format!("{subject} {what}; the kept logs of {name} have its output")
}

fn cause(task: &Task) -> String {
    match access::errors::public_error(task).as_str() {
        "" => String::new(),
        error => format!(" ({error})"),
    }
}
