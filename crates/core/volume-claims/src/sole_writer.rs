//! The mounts that only one task of a service writes to at a time.
//!
//! Several replicas show that a program can share its files. One replica does not, so its
//! replacement starts after it has ended. On local data, the claim sees to that while the node is
//! down. On storage that every node reaches, [`awaited_mount`] does. See `design/volumes.md`.

use cluster_state::State;
use types::claim::{Copies, EXCLUSIVE_LABEL};
use types::container::Mount;
use types::{ServiceMode, ServiceSpec, Task, host_path};

use crate::continuity::{Place, node_path, writes, written_mounts};
use crate::databases::data_directories;

/// Returns a mount that keeps two tasks of one replica from running at the same time.
pub fn sole_mount(spec: &ServiceSpec) -> Option<&Mount> {
    sole_mounts(spec, spec).next()
}

/// Scaling replaces no task, so the number of replicas comes from the service's `current` spec.
fn sole_mounts<'a>(
    spec: &'a ServiceSpec,
    current: &ServiceSpec,
) -> impl Iterator<Item = &'a Mount> + use<'a> {
    let is_replicated = matches!(current.mode, ServiceMode::Replicated { .. });
    let is_single = current.concurrent_tasks_max().is_some_and(|count| count <= 1);
    let directories = data_directories(spec);

    written_mounts(spec).filter(|mount| !mount.is_multi_writer() && !is_per_task(mount)).filter(
        move |mount| {
            let has_one_replica = is_replicated && (is_single || is_per_slot(mount));
            (has_one_replica && !host_path::is_disposable(&mount.target))
                || directories.contains(mount)
        },
    )
}

/// Whether the source of a mount is a template that gives each task its own data.
pub(crate) fn is_per_task(mount: &Mount) -> bool {
    [".Task.ID", ".Task.Name"].iter().any(|field| mount.source.contains(field))
}

/// Whether the source of a mount is a template that gives each replica its own data.
pub(crate) fn is_per_slot(mount: &Mount) -> bool {
    mount.source.contains(".Task.Slot")
}

/// Whether a task on another node would write to the same files.
pub(crate) fn is_shared_storage(view: &State, mount: &Mount) -> bool {
    if let Some(copies) = mount.copies() {
        return copies == Copies::Shared;
    }

    let name = node_path(mount).map_or_else(|| mount.source.clone(), host_path::volume_name);
    // A node lists its host paths and its volumes in memory as both shared and local.
    let mut inventories = view.inventories().iter();
    mount.is_network_storage()
        || node_path(mount).is_some_and(|path| crate::paths::is_network_path(view, path))
        || inventories.any(|node| node.shared.contains(&name) && !node.local.contains(&name))
}

/// Whether the user lets the successor of `task` start although its node cannot report its end.
pub(crate) fn may_fail_over(view: &State, task: &Task, successors_mount: &Mount) -> bool {
    successors_mount.volume_flag(EXCLUSIVE_LABEL) == Some(false)
        && task.node_id.is_some_and(|node| view.is_node_lost(node))
}

/// Returns the mount of shared storage for which a successor waits until `task` has ended. The
/// successor's spec decides, so that the user can allow a failover while the node is down.
pub fn awaited_mount<'a>(
    view: &State,
    task: &Task,
    successor: &'a ServiceSpec,
) -> Option<&'a Mount> {
    written_mounts(successor).next()?;
    let service = view.services().by_name(&successor.annotations.name).next();
    let current = service.map_or(successor, |service| &*service.spec);

    sole_mounts(successor, current).find(|mount| {
        writes(&task.service_spec, &Place::of(mount))
            && is_shared_storage(view, mount)
            && !may_fail_over(view, task, mount)
    })
}
