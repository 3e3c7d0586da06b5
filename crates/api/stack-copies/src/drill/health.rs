//! Judges the services of a drill by what their nodes have reported.

use std::time::Duration;

use cluster_state::{Record, State};
use control_base::stacks::services_of;
use types::access::Stack;
use types::copies::{Drills, drill_prefix};
use types::task::RestartCondition;
use types::{Service, Task, TaskState, Timestamp, failing_checks};

use super::plan::{command_name, copy_name};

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
    /// No node has taken the tasks that are missing, so nothing is known about them.
    Unplaced(String),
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
        match condition(state, drills, service) {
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
    // A deploy runs the parent's migrations again, and so hides which services are meant to end.
    let is_deploying = state.releases_of(&drills.parent).iter().any(|release| release.is_active());
    let has_failed = |(service, failures): &&(&Service, Vec<&Task>)| {
        let recent = failures.iter().filter(|task| task.status.applied_at > last_progress);
        let is_final = failures.first().is_some_and(|last| {
            stays_down(service, last) && !(is_deploying && has_succeeded(last))
        });
        is_final || (!is_any_starting && recent.count() >= FAILURES_MAX)
    };
    if let Some((service, failures)) = down.iter().find(has_failed) {
        return Health::Failed(describe(state, drills, service, failures));
    }

    // One that has failed or is starting explains more than one that waits for it.
    down.sort_by_key(|(service, failures)| (failures.is_empty(), !has_node(state, service)));
    match down.first() {
        Some((service, failures)) if failures.is_empty() && !has_node(state, service) => {
            Health::Unplaced(format!("no node has taken {}", subject(drills, service)))
        }
        Some((service, failures)) => Health::Waiting(describe(state, drills, service, failures)),
        None if is_settling => Health::Waiting("a service has not stayed up".to_owned()),
        None => Health::Good,
    }
}

/// Describes the services of a healthy copy that have shown only that they keep running. Returns an
/// empty text if there are none.
pub(super) fn unproven(state: &State, stack: &Stack, drills: &Drills) -> String {
    let lacks_proof = |service: &Service| {
        let mut tasks = state.tasks().of_service(service.id);
        matches!(condition(state, drills, service), Condition::RunningSince(_))
            && !failing_checks::has_command(&service.spec)
            && !tasks.any(|task| task.is_runnable() && task.status.has_proof_of_start())
    };

    let prefix = drill_prefix(&drills.parent, drills.latest.number);
    let services = services_of(state, stack).filter(|service| lacks_proof(service));
    let mut names: Vec<_> =
        services.map(|service| service.name().trim_start_matches(&prefix)).collect();
    names.sort_unstable();

    let why = "no health check or route has shown that";
    match names[..] {
        [] => String::new(),
        [name] => format!("service {name} is unproven: {why} it works"),
        _ => format!("services {} are unproven: {why} they work", names.join(", ")),
    }
}

fn has_succeeded(task: &Task) -> bool {
    task.status.state == TaskState::Complete
}

/// Returns whether the restart policy of a service leaves this ended task without a replacement.
fn stays_down(service: &Service, ended: &Task) -> bool {
    match service.spec.task.restart.as_ref().map(|policy| policy.condition) {
        Some(RestartCondition::None) => true,
        Some(RestartCondition::OnFailure) => has_succeeded(ended),
        Some(RestartCondition::Any) | None => false,
    }
}

/// Returns whether the exit code 0 is a success for a service of the copy. Compose gives a server
/// and a migration the same restart policy, so only their originals tell them apart.
fn is_meant_to_end(state: &State, drills: &Drills, copy: &Service) -> bool {
    if copy.spec.mode.is_job() {
        return true;
    }

    let Drills { parent, latest, .. } = drills;
    let original = crate::services_of(state, parent)
        .find(|service| copy_name(parent, latest.number, service.name()) == copy.name());
    original.is_some_and(|original| has_finished(state, original))
}

/// Returns whether nothing of a service runs or will run, and its last task has succeeded.
fn has_finished(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks().of_service(service.id);
    let last = tasks().max_by_key(|task| task.status.applied_at);

    !tasks().any(|task| task.is_runnable())
        && last.is_some_and(|last| has_succeeded(last) && stays_down(service, last))
}

fn has_node(state: &State, service: &Service) -> bool {
    state.tasks().of_service(service.id).any(|task| task.is_runnable() && task.node_id.is_some())
}

fn condition<'a>(state: &'a State, drills: &Drills, service: &Service) -> Condition<'a> {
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

    if let Some(task) = tasks.iter().find(|task| has_succeeded(task))
        && is_meant_to_end(state, drills, service)
    {
        return Condition::CompleteSince(task.status.applied_at);
    }

    let mut ended = tasks;
    ended.retain(|task| task.status.state.is_terminal());
    ended.sort_by_key(|task| std::cmp::Reverse(task.status.applied_at));
    Condition::Down(ended)
}

/// Says why a service is not healthy, without quoting its output.
fn describe(state: &State, drills: &Drills, service: &Service, failures: &[&Task]) -> String {
    let what = match failures.first() {
        Some(last) => describe_end(last),
        None => describe_wait(state, service),
    };
    let name = service.name();
    format!("{} {what}; the kept logs of {name} have its output", subject(drills, service))
}

/// Returns what the user calls a service of the copy.
fn subject(drills: &Drills, service: &Service) -> String {
    let Drills { parent, latest, .. } = drills;
    let name = service.name();
    if name == command_name(parent, latest.number) {
        return "the command".to_owned();
    }
    format!("service {}", name.trim_start_matches(&drill_prefix(parent, latest.number)))
}

fn describe_end(task: &Task) -> String {
    if has_succeeded(task) {
        return "has exited with code 0, but is meant to keep running".to_owned();
    }
    match task.status.container.as_ref().map(|container| container.exit_code) {
        Some(code @ 1..) => format!("has exited with code {code}"),
        _ => format!("has ended{}", cause(task)),
    }
}

/// Describes a service of which no task has ended.
fn describe_wait(state: &State, service: &Service) -> String {
    let Some(task) = state.tasks().of_service(service.id).find(|task| task.is_runnable()) else {
        return "has no task".to_owned();
    };
    if task.status.fails_route_check() {
        // The node words this error itself, and quotes only the port, the path and a status.
        return format!("does not answer ({})", task.status.err);
    }
    if task.status.state == TaskState::Running && !task.status.fails_health_check() {
        return "still runs".to_owned();
    }
    format!("is not healthy{}", cause(task))
}

fn cause(task: &Task) -> String {
    match access::errors::public_error(task).as_str() {
        "" => String::new(),
        error => format!(" ({error})"),
    }
}
