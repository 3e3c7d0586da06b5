//! Finds a second server on the data directory of a well-known database. Containers do not see each
//! other's processes, so the database's own lock file does not keep the second one out.
//!
//! The leader refuses a spec with [`crowded_directory`] or [`rivals`], and reports a stored one.
//! The scheduler holds a task back for a [`stopping_server`]. See `design/volumes.md`.

use cluster_state::State;
use types::claim::Copies;
use types::container::Mount;
use types::members::is_member;
use types::{Node, Service, ServiceSpec, Task};

use crate::continuity::{Place, is_same_data, subpath};
use crate::copies::is_limited_per_node;
use crate::databases::{data_directories, directory_within, family, runs_server};
use crate::sole_writer::{is_per_slot, is_per_task, is_shared_storage, may_fail_over};

/// A data directory that several tasks of one service would use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CrowdedDirectory {
    /// Where the directory is.
    pub place: Place,
    /// How many tasks the service may run.
    pub tasks: u64,
}

/// Another service that runs a server on the same data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rival<'a> {
    /// The name of that service.
    pub service: &'a str,
    /// Where the directory is.
    pub place: Place,
}

/// Returns a data directory on which a spec may run two of its own tasks.
pub fn crowded_directory(view: &State, spec: &ServiceSpec) -> Option<CrowdedDirectory> {
    // Any script may start a server, but jobs are mostly tools.
    let directories = data_directories(spec);
    if directories.is_empty() || !starts_tasks(spec) || (spec.mode.is_job() && !runs_server(spec)) {
        return None;
    }

    let allowed_nodes = || view.nodes().iter().filter(|node| may_run_on(spec, node)).count() as u64;
    let tasks = spec.concurrent_tasks_max().unwrap_or_else(allowed_nodes);
    let directory = directories.into_iter().find(|mount| replicas_share(view, spec, mount))?;
    (tasks > 1).then(|| CrowdedDirectory { place: Place::of(directory), tasks })
}

/// Whether two replicas of a spec can get the same files through a mount.
fn replicas_share(view: &State, spec: &ServiceSpec, mount: &Mount) -> bool {
    if is_per_slot(mount) || is_per_task(mount) {
        return false;
    }

    let is_same_on_all_nodes = is_shared_storage(view, mount) && !mount.source.contains(".Node.");
    is_same_on_all_nodes || !runs_one_per_node(spec)
}

fn runs_one_per_node(spec: &ServiceSpec) -> bool {
    spec.mode.is_global() || is_member(spec) || is_limited_per_node(spec)
}

/// Returns the other services that run a server on a data directory of a spec.
pub fn rivals<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<Rival<'a>> {
    if data_directories(spec).is_empty() || !starts_tasks(spec) {
        return Vec::new();
    }

    let mut rivals = Vec::new();
    for other in view.services().iter() {
        let service = other.spec.annotations.name.as_str();
        if service != spec.annotations.name
            && let Some(directory) = common_directory(view, spec, &other.spec)
            && has_work(view, other)
            && !prepares(&other.spec, spec)
            && !prepares(spec, &other.spec)
        {
            rivals.push(Rival { service, place: Place::of(directory) });
        }
    }
    rivals
}

/// Returns a server outside the slot of `task` that may still write to its data directory, although
/// it has been told to stop, or its service has given the directory up.
pub(crate) fn stopping_server<'a>(view: &'a State, task: &Task) -> Option<&'a Task> {
    let spec = &task.service_spec;
    if data_directories(spec).is_empty() {
        return None;
    }

    let keeps_directory = |other: &Task| {
        let service = other.service_id.and_then(|id| view.services().get(id));
        service.is_some_and(|service| common_directory(view, spec, &service.spec).is_some())
    };
    let is_in_the_way = |other: &&Task| {
        let Some(directory) = common_directory(view, spec, &other.service_spec) else {
            return false;
        };
        let is_sibling = other.service_id == task.service_id;
        if (other.is_runnable() && keeps_directory(other))
            || (is_sibling && other.slot == task.slot)
            || (is_per_slot(directory) && other.slot != task.slot)
        {
            return false;
        }

        if is_shared_storage(view, directory) {
            !may_fail_over(view, other, directory)
        } else {
            !is_sibling && other.node_id.is_some_and(|node| !view.is_node_lost(node))
        }
    };

    let tasks = view.tasks().iter().map(|other| &**other);
    tasks.filter(|other| other.is_active()).find(is_in_the_way)
}

/// Returns the mount of `own` on whose files both specs run a server.
fn common_directory<'a>(
    view: &State,
    own: &'a ServiceSpec,
    other: &ServiceSpec,
) -> Option<&'a Mount> {
    let theirs = data_directories(other);
    if theirs.is_empty() || family(own) != family(other) || !are_both_servers(own, other) {
        return None;
    }

    data_directories(own).into_iter().find(|mount| {
        let is_same = |their: &&Mount| {
            let subdirectories = directory_within(own, mount).zip(directory_within(other, their));
            is_same_storage(mount, their)
                && subdirectories.is_none_or(|(left, right)| left == right)
        };
        let is_private = is_per_task(mount) || mount.source.contains(".Service.");
        !is_private && theirs.iter().any(is_same) && may_meet(view, own, other, mount)
    })
}

/// Two services with the same script are taken for servers, whatever the script does.
fn are_both_servers(left: &ServiceSpec, right: &ServiceSpec) -> bool {
    let has_same_command = left
        .task
        .container()
        .zip(right.task.container())
        .is_some_and(|(left, right)| left.command == right.command && left.args == right.args);
    let has_job = left.mode.is_job() || right.mode.is_job();

    (runs_server(left) && runs_server(right)) || (has_same_command && !has_job)
}

/// Two stacks give the same export of a file server different volume names.
fn is_same_storage(left: &Mount, right: &Mount) -> bool {
    let is_same_export = left.is_network_storage()
        && left.local_options().is_some_and(|options| options.contains_key("device"))
        && left.local_options() == right.local_options()
        && subpath(left) == subpath(right);

    is_same_export || is_same_data(left, right)
}

/// Whether two specs can reach the same copy of a mount. Servers that are bound to different nodes
/// often use the same name or path.
fn may_meet(view: &State, left: &ServiceSpec, right: &ServiceSpec, mount: &Mount) -> bool {
    if is_shared_storage(view, mount) {
        return true;
    }
    if is_member(left) && is_member(right) {
        return false;
    }

    mount.copies() == Some(Copies::One)
        || constraints(left) == constraints(right)
        || view.nodes().iter().any(|node| may_run_on(left, node) && may_run_on(right, node))
}

fn constraints(spec: &ServiceSpec) -> &[String] {
    spec.task.placement.as_ref().map_or(&[], |placement| &placement.constraints)
}

fn may_run_on(spec: &ServiceSpec, node: &Node) -> bool {
    !node.is_witness() && constraint::constraints_hold(node, &spec.task)
}

fn starts_tasks(spec: &ServiceSpec) -> bool {
    spec.options.stopped.is_none() && spec.concurrent_tasks_max() != Some(0)
}

/// Whether a service runs a task, or may start one without another command.
fn has_work(view: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let mut tasks = view.tasks().of_service(service.id).peekable();
    let is_finished_job = spec.mode.is_job()
        && spec.options.schedule.is_none()
        && tasks.peek().is_some()
        && tasks.all(|task| task.status.state.is_terminal());

    starts_tasks(spec) && !is_finished_job
}

/// Whether a job sets the directory up for a server that waits for it.
fn prepares(job: &ServiceSpec, server: &ServiceSpec) -> bool {
    let mut dependencies = server.options.depends_on.iter();
    job.mode.is_job() && dependencies.any(|dependency| dependency.service == job.annotations.name)
}
