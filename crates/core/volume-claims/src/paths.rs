//! The claims of writable host paths for which the user has chosen no placement, as those of
//! `stack deploy` and `service create` are.
//!
//! Such a path has one copy, and its tasks wait for it. Replicas that are limited per node each
//! wait for their own. A path gets no claim if it is on network storage, is meant for temporary
//! files, caches or logs, or if its service may run on only one node. Copies that differ already
//! are left to the operator. See `design/decisions/0821-claim-plain-bind-mounts-in-the-leader.md`.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::is_volume_name;
use types::container::{Mount, MountKind};
use types::level::WAITING_TASKS;
use types::members::is_member;
use types::{Claim, Inventory, NodeId, ServiceSpec, Task, host_path};

use crate::copies::{FIRST_COPY, is_limited_per_node, is_single_copy};
use crate::keeper::had_container;
use crate::mounts::{VolumeUse, named_volumes};
use crate::unpinned::{earlier_writers, unpinned_mounts, unpinned_paths};

/// A host path with lasting data on a node's own disk.
#[derive(Debug, Clone)]
pub struct LocalPath<'a> {
    mount: &'a Mount,
    /// The path on the node.
    pub path: &'a str,
    /// The name under which it is claimed.
    pub volume: String,
}

/// Returns the host paths without a chosen placement to which a spec writes lasting, local data.
pub fn local_paths<'a>(view: &State, spec: &'a ServiceSpec) -> Vec<LocalPath<'a>> {
    let mut paths = Vec::new();
    for (mount, path) in unpinned_mounts(spec) {
        let volume = match mount.kind {
            MountKind::Bind => host_path::volume_name(path),
            _ => mount.source.clone(),
        };

        let is_fixed = !path.contains("{{") && is_volume_name(&volume);
        if is_fixed && !host_path::is_disposable(path) && !is_network_path(view, path) {
            paths.push(LocalPath { mount, path, volume });
        }
    }
    paths
}

/// Whether a host path is on a network file system. The nodes on which it has been written decide,
/// because another node may have a disk of its own there.
pub(crate) fn is_network_path(view: &State, path: &str) -> bool {
    let has_mounted = |inventory: &Inventory| {
        inventory.network_mounts.iter().any(|outer| host_path::contains(outer, path))
    };
    let mounting: BTreeSet<_> = (view.inventories().iter())
        .filter(|inventory| has_mounted(inventory))
        .map(|inventory| inventory.id)
        .collect();
    if mounting.is_empty() {
        return false;
    }

    let users = nodes_with_copies(view, path, &host_path::volume_name(path));
    users.is_empty() || !users.is_disjoint(&mounting)
}

/// Returns the nodes that the claims of a path name, and those on which tasks have written to it.
fn nodes_with_copies(view: &State, path: &str, volume: &str) -> BTreeSet<NodeId> {
    let mut nodes = earlier_writers(view, &host_path::volume_name(path));
    nodes.extend(view.claims_of(volume).map(|claim| claim.node));
    nodes
}

/// The host paths that a task waits for by default.
pub(crate) fn uses<'a>(view: &State, task: &'a Task, has_replicas: bool) -> Vec<VolumeUse<'a>> {
    let spec = &task.service_spec;
    if view.feature_level() < WAITING_TASKS || is_member(spec) {
        return Vec::new();
    }

    let is_sole = !has_replicas || !is_limited_per_node(spec);
    local_paths(view, spec)
        .into_iter()
        .filter(|local| is_claimed(view, spec, local))
        .map(|local| VolumeUse {
            mount: local.mount,
            volume: local.volume,
            slot: Some(if is_sole { FIRST_COPY } else { task.slot }),
            is_per_slot: false,
            is_sole,
            waits: true,
            is_external: false,
        })
        .collect()
}

/// Whether the claims of a path apply to a service. They must never take it away from its own data.
fn is_claimed(view: &State, spec: &ServiceSpec, local: &LocalPath<'_>) -> bool {
    let Some(claim) = view.claims_of(&local.volume).next() else {
        let has_one_copy = || nodes_with_copies(view, local.path, &local.volume).len() <= 1;
        return !is_confined(view, spec) && (is_limited_per_node(spec) || has_one_copy());
    };

    // The claim may be that of another service, which has the same path on another node.
    let own_nodes = || own_copies(view, spec, local.path);
    if is_confined(view, spec) {
        let claimed = view.nodes().get(claim.node);
        return claimed.is_some_and(|node| constraint::constraints_hold(node, &spec.task))
            || own_nodes().contains(&claim.node);
    }
    !is_single_copy(view, &local.volume) || own_nodes().iter().all(|node| *node == claim.node)
}

/// Returns the nodes on which the tasks of one service have written to a path.
fn own_copies(view: &State, spec: &ServiceSpec, path: &str) -> BTreeSet<NodeId> {
    view.services()
        .by_name(&spec.annotations.name)
        .flat_map(|service| view.tasks().of_service(service.id))
        .filter(|task| had_container(task))
        .filter(|task| unpinned_paths(&task.service_spec).any(|other| other == path))
        .filter_map(|task| task.node_id)
        .collect()
}

/// Whether the constraints of a spec allow at most one node.
fn is_confined(view: &State, spec: &ServiceSpec) -> bool {
    let has_constraints = spec.task.placement.iter().any(|found| !found.constraints.is_empty());
    let nodes = view.nodes().iter().filter(|node| !node.is_witness());
    let mut allowed = nodes.filter(|node| constraint::constraints_hold(node, &spec.task));
    has_constraints && allowed.nth(1).is_none()
}

/// Returns the first path that a service does not wait for because it has copies on several nodes,
/// with those nodes.
pub fn split_path<'a>(
    view: &State,
    spec: &'a ServiceSpec,
) -> Option<(LocalPath<'a>, BTreeSet<NodeId>)> {
    let mut paths = local_paths(view, spec).into_iter();
    let local = paths.find(|local| !is_claimed(view, spec, local) && !is_confined(view, spec))?;
    let nodes = nodes_with_copies(view, local.path, &local.volume);
    Some((local, nodes))
}

/// Whether a claim is that of a plain bind mount. Its node does not know it as a volume, so it can
/// neither report nor copy it.
pub fn is_plain_bind(view: &State, claim: &Claim) -> bool {
    let volume = &claim.volume;
    let is_reported =
        view.inventories().get(claim.node).is_some_and(|found| found.contains(volume));
    let mut mounts = view.services().iter().flat_map(|service| named_volumes(&service.spec));
    host_path::is_derived_name(volume)
        && !is_reported
        && mounts.all(|mount| mount.source != *volume)
}
