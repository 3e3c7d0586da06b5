//! Data that a stock Docker Engine cannot keep. It gives each task new anonymous volumes, and tells
//! the managers nothing about them. So such data is known only from the spec, from the name of a
//! well-known database, or from another node that runs the image.

use std::collections::BTreeSet;

use cluster_state::State;
use types::level::WAITING_TASKS;
use types::{Node, NodeId, ServiceMode, ServiceSpec, Task, host_path, image_volume};

use crate::continuity::{is_plain_anonymous, mounts_of};
use crate::databases::{data_directories, runs_server};
use crate::image::{filled_image_volumes, is_mounted};
use crate::keeper::had_container;
use crate::upgrades::{image_of, is_same_repository};

fn is_stock_engine(node: &Node) -> bool {
    let description = node.description.as_deref();
    description.is_some_and(|found| found.has_docker_engine() && !found.runs_swarmd())
}

/// Describes the data of a spec that no named mount holds, as far as the spec alone tells.
pub(crate) fn unnamed_data(spec: &ServiceSpec) -> Option<String> {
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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DroppedData<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The node with the stock engine.
    pub node: NodeId,
    /// A path in the container, or a description.
    pub what: String,
}

/// Returns the data of a task, if it is known to have some on a stock engine.
pub fn data_of<'a>(view: &State, task: &'a Task) -> Option<DroppedData<'a>> {
    let node = view.nodes().get(task.node_id?).filter(|node| is_stock_engine(node))?;
    if task.service_id.is_none() || !task.is_runnable() {
        return None;
    }

    let spec = &task.service_spec;
    let what = unnamed_data(spec).or_else(|| path_of_image(view, spec))?;
    Some(DroppedData { service: &spec.annotations.name, node: node.id, what })
}

/// Returns such data if its task waits for it while the node is down. As with the volumes of an
/// image, only a single replica does.
pub fn awaited_data<'a>(view: &State, task: &'a Task) -> Option<DroppedData<'a>> {
    let service = view.services().get(task.service_id?)?;
    let is_single = service.spec.mode == (ServiceMode::Replicated { replicas: 1 });
    if !is_single || view.feature_level() < WAITING_TASKS || !had_container(task) {
        return None;
    }
    data_of(view, task)
}

/// Returns one entry for each service that is known to have such data.
pub fn dropped_data(view: &State) -> Vec<DroppedData<'_>> {
    let mut seen = BTreeSet::new();
    view.nodes()
        .iter()
        .filter(|node| is_stock_engine(node))
        .flat_map(|node| view.tasks().on_node(node.id))
        .filter(|task| task.is_runnable() && seen.insert(task.service_id))
        .filter_map(|task| data_of(view, task))
        .collect()
}
