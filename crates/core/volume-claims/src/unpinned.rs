//! Writable host paths whose mounts have no placement. Until such a path has a
//! [claim](crate::paths), only the task records tell where its data is.

use std::collections::BTreeSet;

use cluster_state::State;
use types::container::{Mount, MountKind};
use types::{NodeId, ServiceSpec, Task, TaskId, host_path};

use crate::keeper::had_container;

/// The writable mounts of host paths for which the user has chosen no placement, with their paths.
pub(crate) fn unpinned_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (&Mount, &str)> {
    // The tasks of a global service never change their nodes.
    let container = if spec.mode.is_global() { None } else { spec.task.container() };

    container
        .into_iter()
        .flat_map(|container| &container.mounts)
        .filter(|mount| !mount.readonly && !mount.has_chosen_placement())
        .filter_map(|mount| {
            let path = match mount.kind {
                MountKind::Bind => mount.source.as_str(),
                _ => mount.host_path()?,
            };
            (path.starts_with('/') && !host_path::is_system(path)).then_some((mount, path))
        })
}

/// The paths of those mounts.
pub fn unpinned_paths(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    unpinned_mounts(spec).map(|(_, path)| path)
}

/// The node on which a task's slot last ran, if the task has unpinned paths, or owns a network
/// namespace whose members may have some.
pub(crate) fn last_node(view: &State, task: &Task) -> Option<NodeId> {
    let spec = &task.service_spec;
    if unpinned_paths(spec).next().is_none() && !types::shared_network::is_owner(spec) {
        return None;
    }

    last_run(view, task, Some(task.id))?.node_id
}

/// The last task of a task's slot that had a container, apart from `excluded`.
pub(crate) fn last_run<'a>(
    view: &'a State,
    task: &Task,
    excluded: Option<TaskId>,
) -> Option<&'a Task> {
    view.tasks()
        .of_slot(task.service_id?, task.slot)
        .filter(|other| Some(other.id) != excluded && had_container(other))
        .max_by_key(|other| (other.meta.created_at, other.meta.version))
        .map(|other| &**other)
}

/// The nodes on which tasks have written to the host path of this volume name without a claim.
/// Nodes that were removed do not count.
pub fn earlier_writers(view: &State, volume: &str) -> BTreeSet<NodeId> {
    if !host_path::is_derived_name(volume) {
        return BTreeSet::new();
    }

    view.tasks()
        .iter()
        .filter(|task| {
            unpinned_paths(&task.service_spec).any(|path| host_path::volume_name(path) == volume)
                && had_container(task)
        })
        .filter_map(|task| task.node_id)
        .filter(|node| view.nodes().contains(*node))
        .collect()
}
