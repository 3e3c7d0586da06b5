//! Data that a stock Docker Engine cannot keep. It gives each task new anonymous volumes, and tells
//! the managers nothing about them. So such data is known only from the spec, from the name of a
//! well-known database, or from another node that runs the image.
//!
//! Such tasks prefer other nodes. A single replica that runs there anyway is never moved, and once
//! it has ended, its container stays and its successor waits until the user changes the service.

use std::collections::BTreeSet;

use cluster_state::State;
use types::level::WAITING_TASKS;
use types::{Node, NodeId, ServiceId, ServiceMode, ServiceSpec, Task, host_path, image_volume};

use crate::continuity::{is_plain_anonymous, mounts_of};
use crate::databases::{data_directories, runs_server};
use crate::image::{filled_image_volumes, is_mounted};
use crate::keeper::had_container;
use crate::unpinned::last_run;
use crate::upgrades::{image_of, is_same_repository};

/// Returns whether a node is a Docker Engine without swarmd.
pub fn is_stock_engine(node: &Node) -> bool {
    let description = node.description.as_deref();
    description.is_some_and(|found| found.has_docker_engine() && !found.runs_swarmd())
}

/// Describes the data of a spec that no named mount holds, as far as the spec alone tells.
pub fn unnamed_data(spec: &ServiceSpec) -> Option<String> {
    if !image_volume::are_kept(spec) {
        return None;
    }

    let anonymous = mounts_of(spec)
        .iter()
        .find(|mount| is_plain_anonymous(mount) && !host_path::is_disposable(&mount.target));
    if let Some(mount) = anonymous {
        return Some(mount.target.clone());
    }

    let mut written = mounts_of(spec).iter().filter(|mount| !mount.readonly);
    let is_in_memory = written.any(|mount| mount.kind == types::container::MountKind::Tmpfs);
    (runs_server(spec) && data_directories(spec).is_empty() && !is_in_memory)
        .then(|| "its database".to_owned())
}

/// Returns a path at which a task with the same image has filled a volume that the image declares.
fn path_of_image(view: &State, spec: &ServiceSpec) -> Option<String> {
    if !image_volume::are_kept(spec) {
        return None;
    }

    view.services()
        .iter()
        .filter(|other| is_same_repository(image_of(&other.spec), image_of(spec)))
        .flat_map(|other| filled_image_volumes(view, &other.spec))
        .filter(|volume| is_mounted(spec, volume))
        .filter_map(|volume| image_volume::parse(volume)?.target())
        .find(|path| !host_path::is_disposable(path))
}

/// Returns the nodes that can keep a task's data, if it has some that a stock engine would drop.
pub fn keeping_nodes(view: &State, task: &Task) -> Option<BTreeSet<NodeId>> {
    let spec = &task.service_spec;
    let has_stock_engine = || view.nodes().iter().any(|node| is_stock_engine(node));
    if view.feature_level() < WAITING_TASKS || !has_stock_engine() {
        return None;
    }
    unnamed_data(spec).or_else(|| path_of_image(view, spec))?;

    let others = view.nodes().iter().filter(|node| !is_stock_engine(node));
    Some(others.map(|node| node.id).collect())
}

/// Data that the next task of a service will not get.
#[derive(Debug, Clone, PartialEq)]
pub struct DroppedData<'a> {
    /// The task whose container has the data.
    pub task: &'a Task,
    /// The node with the stock engine.
    pub node: NodeId,
    /// A path in the container, or a description.
    pub what: String,
}

/// Returns the data in a task's container, if it is known to have some on a stock engine.
fn data_in<'a>(view: &State, task: &'a Task) -> Option<DroppedData<'a>> {
    let node = view.nodes().get(task.node_id?).filter(|node| is_stock_engine(node))?;
    if !had_container(task) {
        return None;
    }

    let spec = &task.service_spec;
    let what = unnamed_data(spec).or_else(|| path_of_image(view, spec))?;
    Some(DroppedData { task, node: node.id, what })
}

/// Whether a task waits for such data. As with the volumes of an image, only a single replica does.
fn waits(view: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| view.services().get(id));
    task.is_runnable()
        && view.feature_level() >= WAITING_TASKS
        && service.is_some_and(|found| found.spec.mode == ServiceMode::Replicated { replicas: 1 })
}

/// Returns the data that keeps a task on its node.
pub fn awaited_data<'a>(view: &State, task: &'a Task) -> Option<DroppedData<'a>> {
    data_in(view, task).filter(|data| waits(view, data.task))
}

/// Returns the data of an earlier task without which a task must not start. A change of the spec
/// ends the wait, because its loss of that data has needed the user's consent.
pub fn left_data<'a>(view: &'a State, task: &Task) -> Option<DroppedData<'a>> {
    if task.node_id.is_some() || !waits(view, task) {
        return None;
    }

    let last = last_run(view, task, Some(task.id))?;
    if replaces_tasks(&last.service_spec, &task.service_spec) {
        return None;
    }
    data_in(view, last)
}

/// Returns whether a change of a spec gives a service new containers.
pub fn replaces_tasks(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    old.task != new.task || old.endpoint != new.endpoint
}

/// Returns whether a successor waits for the data in the container of an ended task. Deleting the
/// task would delete that container.
pub fn is_left_with_data(view: &State, ended: &Task) -> bool {
    let Some(service) = data_in(view, ended).and(ended.service_id) else {
        return false;
    };

    let mut slot = view.tasks().of_slot(service, ended.slot);
    slot.any(|task| left_data(view, task).is_some_and(|data| data.task.id == ended.id))
}

/// Returns the data that a service has in a running container, or that its task waits for.
pub fn data_of(view: &State, service: ServiceId) -> Option<DroppedData<'_>> {
    let mut tasks = view.tasks().of_service(service).filter(|task| task.is_runnable());
    tasks.find_map(|task| data_in(view, task).or_else(|| left_data(view, task)))
}

/// Returns one entry for each service that is known to have such data.
pub fn dropped_data(view: &State) -> Vec<DroppedData<'_>> {
    let stock_engines = view.nodes().iter().filter(|node| is_stock_engine(node));
    let tasks = stock_engines.flat_map(|node| view.tasks().on_node(node.id));
    let services: BTreeSet<_> = tasks.filter_map(|task| task.service_id).collect();
    services.into_iter().filter_map(|service| data_of(view, service)).collect()
}
