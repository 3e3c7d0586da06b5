//! What a reader of an alert needs beside the problem: its stack, cause, release and page.

use std::collections::BTreeSet;

use cluster_state::State;
use ingress_routes::rule::hide_keys;
use types::message::WAITS_FOR_SERVICE;
use types::{Service, Task, TaskReason, TaskState};
use volume_claims::upgrades::is_first_start;
use wire::swarm::v1::Problem;

use super::history::stack_of;

/// The problems that the failures of tasks explain.
const EXPLAINED_BY_TASKS: [&str; 8] = [
    "replicas-missing",
    "crash-loop",
    "job-failed",
    "release-failed",
    "rollback-refused",
    "update-failed",
    "update-paused",
    "update-stuck",
];

/// The circumstances of a problem. Like a problem, it quotes no output of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    /// Why the tasks do not run.
    pub cause: Option<String>,
    /// The newest release of the stack.
    pub release: Option<String>,
    /// The page of the web console, if that is published.
    pub link: Option<String>,
}

impl Context {
    /// Returns the circumstances of a problem.
    pub fn of(state: &State, problem: &Problem) -> Self {
        let stacks = stacks(state, problem);
        // The release of a stack has nothing to do with the target of its backups.
        let has_release = stacks.len() == 1 && problem.object_kind != "backup";
        let only_stack = if has_release { stacks.first() } else { None };
        Self {
            cause: cause(state, problem),
            release: only_stack.and_then(|stack| release(state, stack)),
            link: link(state, problem),
        }
    }
}

/// Returns the stacks that a problem belongs to. A service outside any stack has the empty name.
/// The set is empty for a problem of the cluster, and if the owner is unknown.
pub fn stacks<'a>(state: &'a State, problem: &'a Problem) -> BTreeSet<&'a str> {
    let name = problem.object_name.as_str();
    let stacks_where = |matches: &dyn Fn(&Service) -> bool| -> BTreeSet<&'a str> {
        let services = state.services().iter().filter(|service| matches(service));
        services.map(|service| stack_of(&service.spec)).collect()
    };
    let mounting = |volume: &str| {
        // No mount names the volume of an image, but its own name tells its service.
        let owner = types::image_volume::parse(volume).map(|name| name.service);
        stacks_where(&|service| {
            let container = service.spec.task.container();
            owner == Some(service.spec.annotations.name.as_str())
                || container
                    .is_some_and(|spec| spec.mounts.iter().any(|mount| mount.source == volume))
        })
    };

    match problem.object_kind.as_str() {
        "stack" => BTreeSet::from([name]),
        "service" => state.services().by_name(name).map(|found| stack_of(&found.spec)).collect(),
        "volume" => mounting(name),
        "backup" => mounting(name.split_once('/').map_or(name, |(_, volume)| volume)),
        "route" => stacks_where(&|service| {
            service.spec.options.routes.values().any(|route| hide_keys(&route.address()) == name)
        }),
        _ => BTreeSet::new(),
    }
}

fn cause(state: &State, problem: &Problem) -> Option<String> {
    if !EXPLAINED_BY_TASKS.contains(&problem.kind.as_str()) {
        return None;
    }
    if problem.object_kind == "service" {
        return cause_in_service(state, &problem.object_name);
    }

    let releases = state.releases_of(&problem.object_name);
    let mut members = releases.iter().flat_map(|release| &release.members);
    let failed = members.find(|member| !member.error.is_empty())?;
    Some(match cause_in_service(state, &failed.name) {
        Some(cause) => format!("service {}: {cause}", failed.name),
        None => format!("service {} did not start", failed.name),
    })
}

fn cause_in_service(state: &State, name: &str) -> Option<String> {
    let service = state.services().by_name(name).next()?;
    let tasks = || state.tasks().of_service(service.id);
    let starting = tasks()
        .filter(|task| task.is_runnable() && task.is_active())
        .filter(|task| task.status.state < TaskState::Running)
        .max_by_key(|task| task.meta.created_at);

    // The failures of other versions say nothing about a task that does not get through its start.
    let explained = tasks()
        .filter(|task| starting.is_none_or(|new| task.is_active() || new.spec() == task.spec()))
        .filter_map(|task| Some((task.meta.created_at, explain(state, task)?)));
    explained
        .max()
        .map(|(_, cause)| cause)
        .or_else(|| starting.and_then(|task| describe_start(state, service, task)))
}

/// Says what a task waits for that has a node, and has not failed.
fn describe_start(state: &State, service: &Service, task: &Task) -> Option<String> {
    let awaited = match task.status.state {
        TaskState::Assigned => "the node to accept it",
        TaskState::Accepted | TaskState::Preparing => "its image, volumes or secrets",
        TaskState::Ready => "an earlier task to stop",
        _ if !task.status.err.is_empty() => "its volumes or networks",
        _ if is_first_start(state, service) => "the first start of its new image on its data",
        _ => "its first health check to pass",
    };
    Some(format!("a task on node {} is waiting for {awaited}", state.node_name(task.node_id?)))
}

/// Says why a task does not run. The error of a task that has started may quote its output.
fn explain(state: &State, task: &Task) -> Option<String> {
    let lost_node = task.node_id.filter(|node| task.is_active() && state.is_node_lost(*node));
    if let Some(node) = lost_node {
        return Some(format!("node {} is down", state.node_name(node)));
    }

    if task.status.fails_health_check() {
        return Some("a task fails its health check".to_owned());
    }
    if task.status.fails_route_check() {
        return Some("a task does not answer the check of its route".to_owned());
    }

    let exit_code = task.status.container.as_ref().map_or(0, |container| container.exit_code);
    let cause = match task.status.reason()? {
        // The rest quotes the error of the other service's task.
        TaskReason::Unallocated if task.status.err.starts_with(WAITS_FOR_SERVICE) => {
            task.status.err.split(": ").next()?.to_owned()
        }
        TaskReason::Unallocated | TaskReason::Unplaceable | TaskReason::Rejected => {
            format!("{:.200}", task.status.err)
        }
        TaskReason::OutOfMemory => "a task ran out of memory".to_owned(),
        TaskReason::Unhealthy => "a task failed its health check".to_owned(),
        TaskReason::Failed if exit_code != 0 => format!("a task exited with code {exit_code}"),
        reason if reason.is_failure() => "a task has failed".to_owned(),
        _ => return None,
    };
    Some(cause).filter(|cause| !cause.is_empty())
}

fn release(state: &State, stack: &str) -> Option<String> {
    let release = state.releases_of(stack).into_iter().next()?;
    let mut parts = vec![format!("{} of stack {stack}", release.number)];
    if !release.revision.is_empty() {
        parts.push(format!("commit {}", release.revision));
    }
    if !release.user.is_empty() {
        parts.push(format!("by {}", release.user));
    }
    Some(parts.join(", "))
}

fn link(state: &State, problem: &Problem) -> Option<String> {
    let ingress = state.enabled_ingress()?;
    let host = &ingress.console.as_ref()?.host;
    let origin = match ingress.settings.https_port {
        443 => format!("https://{host}"),
        port => format!("https://{host}:{port}"),
    };

    Some(match problem.object_kind.as_str() {
        kind @ ("service" | "node" | "volume" | "stack") => {
            let id: String =
                form_urlencoded::byte_serialize(problem.object_name.as_bytes()).collect();
            format!("{origin}/{kind}?id={id}")
        }
        "backup" => format!("{origin}/volumes"),
        "route" | "address" | "dns" => format!("{origin}/routes"),
        _ => format!("{origin}/"),
    })
}

#[cfg(test)]
mod tests {
    use types::message::UNHEALTHY;
    use types::{ServiceSpec, TaskId};

    use super::*;

    #[test]
    fn a_cause_quotes_no_output_of_the_task_or_of_its_dependency() {
        let unhealthy = format!("{UNHEALTHY}: password hunter2");
        let waiting = format!("{WAITS_FOR_SERVICE}db to be healthy: 0 of 1 tasks are, {unhealthy}");
        for (state, error, expected) in [
            (TaskState::Running, unhealthy, "a task fails its health check"),
            (TaskState::New, waiting, "waits for service db to be healthy"),
        ] {
            let mut task = Task::new(TaskId::MIN, ServiceSpec::default());
            task.status.state = state;
            task.status.err = error.into();
            assert_eq!(explain(&State::default(), &task).as_deref(), Some(expected));
        }
    }
}
