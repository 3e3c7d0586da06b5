//! Selects the nodes that have a task's host paths, where no claim does.
//!
//! The leader asks each node about the paths of the services that it may run ([`wanted_paths`]),
//! and the node's inventory holds the answers. A path selects the nodes that have files there. If
//! none has, the task may run anywhere, and gets an empty directory as under Docker.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::{INVENTORY_NAMES_MAX, VOLUME_NAME_BYTES_MAX};
use types::container::Mount;
use types::level::WAITING_TASKS;
use types::{Capability, Node, NodeId, NodeState, ServiceSpec, Task, host_path};

use crate::binding::{RequiredNodes, VolumeConflict};
use crate::continuity::{mounts_of, node_path};
use crate::copies::is_limited_per_node;
use crate::mounts::uses;
use crate::unpinned::{earlier_writers, last_run, unpinned_paths};

/// Returns the mounts whose host paths may select nodes, with those paths.
fn selecting_mounts(spec: &ServiceSpec) -> impl Iterator<Item = (&Mount, &str)> {
    let mounts = if spec.mode.is_global() { &[] } else { mounts_of(spec) };
    mounts.iter().filter_map(|mount| {
        let path = node_path(mount)?;
        let is_fixed =
            path.starts_with('/') && !path.contains("{{") && path.len() <= VOLUME_NAME_BYTES_MAX;
        let holds_data = !host_path::is_system(path) && !host_path::is_disposable(path);
        // Each such replica creates a copy of its own.
        let is_created =
            !mount.readonly && spec.concurrent_tasks_max() != Some(1) && is_limited_per_node(spec);

        (is_fixed && holds_data && !is_created && !mount.has_chosen_placement())
            .then_some((mount, path))
    })
}

/// Returns the host paths of a spec that may select nodes.
pub fn selecting_paths(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    selecting_mounts(spec).map(|(_, path)| path)
}

/// Returns the host paths for which a node is to report whether it has files there.
pub fn wanted_paths(view: &State, node: NodeId) -> BTreeSet<&str> {
    let node = view.nodes().get(node).filter(|node| node.has(Capability::PathReports));
    let Some(node) = node else {
        return BTreeSet::new();
    };
    if view.feature_level() < WAITING_TASKS {
        return BTreeSet::new();
    }

    let specs = view.services().iter().map(|service| &*service.spec);
    let paths: BTreeSet<_> = specs
        .filter(|spec| selecting_paths(spec).next().is_some() && may_run(spec, node))
        .flat_map(selecting_paths)
        .collect();
    paths.into_iter().take(INVENTORY_NAMES_MAX).collect()
}

fn may_run(spec: &ServiceSpec, node: &Node) -> bool {
    !node.is_witness() && constraint::constraints_hold(node, &spec.task)
}

fn has_files(view: &State, node: NodeId, path: &str) -> Option<bool> {
    view.inventories().get(node)?.paths.get(path).copied()
}

/// Returns the nodes that have each host path of a task, unless no node lacks it.
///
/// # Errors
/// If it is too early to tell.
pub fn path_nodes(view: &State, task: &Task) -> Result<Vec<RequiredNodes>, VolumeConflict> {
    let spec = &task.service_spec;
    if view.feature_level() < WAITING_TASKS || selecting_paths(spec).next().is_none() {
        return Ok(Vec::new());
    }

    let allowed: Vec<&Node> =
        view.nodes().iter().map(|node| &**node).filter(|node| may_run(spec, node)).collect();
    if allowed.len() < 2 {
        return Ok(Vec::new());
    }

    let mut selections = Vec::new();
    for (mount, path) in selecting_mounts(spec) {
        let volume = host_path::volume_name(path);
        let mut nodes: BTreeSet<_> = view.claims_of(&volume).map(|claim| claim.node).collect();

        // A writer follows its claim, or the tasks before it.
        if !mount.readonly && !(nodes.is_empty() && earlier_writers(view, &volume).is_empty()) {
            continue;
        }

        // A reader follows the writer, because another node may have an outdated copy.
        nodes.retain(|id| allowed.iter().any(|node| node.id == *id));
        if nodes.is_empty() {
            check_known(view, task, mount, &allowed)?;
            nodes = nodes_with_files(view, path, &allowed);
        }
        if !nodes.is_empty() {
            selections.push(RequiredNodes { volume: path.to_owned(), nodes });
        }
    }
    Ok(selections)
}

/// Returns the nodes that have files at a path, or none if no node is known to lack them.
fn nodes_with_files(view: &State, path: &str, allowed: &[&Node]) -> BTreeSet<NodeId> {
    let ids = || allowed.iter().map(|node| node.id);
    if !ids().any(|id| has_files(view, id, path) == Some(false)) {
        return BTreeSet::new();
    }
    ids().filter(|id| has_files(view, *id, path) == Some(true)).collect()
}

/// Holds a task back while a node has yet to answer, or the path's writer has yet to get a node.
fn check_known(
    view: &State,
    task: &Task,
    mount: &Mount,
    allowed: &[&Node],
) -> Result<(), VolumeConflict> {
    // A node that is slow to answer must not delay a restart or a failover.
    let Some(path) = node_path(mount) else { return Ok(()) };
    if last_node_with(view, task, path).is_some() {
        return Ok(());
    }

    // A node that is down may be the only one with the files.
    let is_found = allowed.iter().any(|node| has_files(view, node.id, path) == Some(true));
    let silent = allowed.iter().find(|node| {
        (node.status.state == NodeState::Ready || !is_found)
            && node.has(Capability::PathReports)
            && view.inventories().contains(node.id)
            && has_files(view, node.id, path).is_none()
    });
    if silent.is_some() || (mount.readonly && has_pending_writer(view, task, path)) {
        let node = silent.map(|node| node.id);
        return Err(VolumeConflict::UnknownPath { path: path.to_owned(), node });
    }
    Ok(())
}

/// Whether a task of another service is about to take the first claim on a path.
fn has_pending_writer(view: &State, reader: &Task, path: &str) -> bool {
    let volume = host_path::volume_name(path);
    let is_path = |written: &str| host_path::volume_name(written) == volume;

    view.claims_of(&volume).next().is_none()
        && view
            .services()
            .iter()
            .filter(|service| Some(service.id) != reader.service_id)
            .filter(|service| unpinned_paths(&service.spec).any(is_path))
            .flat_map(|service| view.tasks().of_service(service.id))
            .filter(|task| task.is_runnable() && task.node_id.is_none())
            .any(|task| uses(view, task).iter().any(|used| used.volume == volume))
}

/// Returns the node on which a task's slot last ran, if it had this path there.
pub(crate) fn last_node_with(view: &State, task: &Task, path: &str) -> Option<NodeId> {
    let last = last_run(view, task, Some(task.id))?;
    let mut mounts = mounts_of(&last.service_spec).iter();
    if mounts.any(|mount| node_path(mount) == Some(path)) { last.node_id } else { None }
}
