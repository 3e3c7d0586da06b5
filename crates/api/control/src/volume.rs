//! Local volumes: pinning, releasing, and the inventories that nodes report.

pub mod backup;
mod check;
mod copies;
pub mod generations;
mod groups;
mod list;
pub mod mirrors;
mod problems;

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Kind, State};
use types::claim::{INVENTORY_NAMES_MAX, VOLUME_NAME_BYTES_MAX, VolumePolicy, is_volume_name};
use types::level::VOLUME_CLAIMS;
use types::task::Eviction;
use types::{Claim, ClaimId, Cluster, Entropy, Inventory, Meta, NodeId, Task, TaskState};
use wire::swarm::v1 as pb;

pub(crate) use self::check::{check, check_node_removal, warnings};
pub(crate) use self::copies::path_problems;
pub(crate) use self::groups::first_nodes;
pub use self::list::list;
use self::list::{Users, short_name};
pub(crate) use self::problems::hint;
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

fn refuse<T>(cause: &str, hint: &str) -> Result<T> {
    Err(ControlError::Precondition(format!("{cause}\nhint: {hint}")))
}

/// Turns pinning on or off.
pub fn set_policy(draft: &mut Draft, policy: VolumePolicy) -> Result<()> {
    let state = draft.state();
    let cluster = state.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))?;
    if cluster.volume_policy == policy {
        return Ok(());
    }
    crud::require_level(state, VOLUME_CLAIMS, "volume pinning")?;
    if policy == VolumePolicy::Warn && state.mirrors().iter().any(|m| !m.spec.volumes.is_empty()) {
        return refuse(
            "replicated volumes need volume pinning",
            "set x-replicated: false for them first",
        );
    }
    if policy == VolumePolicy::Pin
        && let Some(problem) = problems::first_divergence(state)
    {
        // A task runs on a node other than the one that its volume is claimed on. With pinning, its
        // next restart would switch it to a different copy of the data.
        return refuse(&problem.message, &problem.hint);
    }
    let cluster = Cluster { volume_policy: policy, ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))
}

/// Replaces the inventory of a node, unless it is unchanged.
pub fn report(draft: &mut Draft, node: NodeId, request: pb::ReportVolumesRequest) -> Result<()> {
    let state = draft.state();
    crud::require_level(state, VOLUME_CLAIMS, "a report of volumes")?;
    let mut names = request.local.iter().chain(&request.shared);
    if names.clone().count() > INVENTORY_NAMES_MAX || names.any(|n| n.len() > VOLUME_NAME_BYTES_MAX)
    {
        return Err(ControlError::Argument(format!(
            "a node can report {INVENTORY_NAMES_MAX} volumes with names of up to \
             {VOLUME_NAME_BYTES_MAX} bytes"
        )));
    }
    if !state.nodes().contains(node) {
        return Err(ControlError::not_found(Kind::Node, node));
    }
    let known = state.inventories().get(node);
    let inventory = Inventory {
        id: node,
        meta: known.map_or_else(Meta::default, |known| known.meta),
        local: request.local.into_iter().collect(),
        shared: request.shared.into_iter().collect(),
        is_disk_full: request.disk_full,
        generations: generations::reported(state, node, request.copies, request.in_use),
        mirrors: known.map(|known| known.mirrors.clone()).unwrap_or_default(),
    };
    match known {
        Some(known) if **known == inventory => Ok(()),
        Some(_) => crud::run(draft, Action::Update(inventory.into())),
        None => crud::run(draft, Action::Create(inventory.into())),
    }
}

/// Returns the names of the nodes that report an almost full disk. Nodes that are down are omitted,
/// because their reports are stale.
pub fn nodes_with_full_disk(state: &State) -> Vec<String> {
    let full = state.inventories().iter().filter(|i| i.is_disk_full);
    let nodes = full.filter_map(|inventory| state.nodes().get(inventory.id));
    let up = nodes.filter(|node| node.status.state != types::NodeState::Down);
    let mut names: Vec<_> = up.map(|node| state.node_name(node.id)).collect();
    names.sort();
    names
}

/// Binds a volume to a node, and replaces the tasks that use it elsewhere.
pub fn pin(
    draft: &mut Draft,
    request: &pb::PinVolumeRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::PinVolumeResponse> {
    mirrors::check_pin(draft.state(), &request.name)?;
    if request.all_slots {
        return copies::pin_all_slots(draft, request, entropy);
    }
    let (state, name) = (draft.state().clone(), request.name.as_str());
    crud::require_level(&state, VOLUME_CLAIMS, "volume pinning")?;
    if !is_volume_name(name) {
        return Err(ControlError::Argument(format!("invalid volume name {name:?}")));
    }
    let node = crud::find(state.nodes(), &request.node_id)?.id;
    let slot = slot_to_pin(&state, request)?;
    let known = state.claim(name, slot);
    let has_it = state.inventories().get(node).map(|i| i.contains(name));
    let stays = known.filter(|claim| claim.node == node);
    // A host path is in no inventory before its first claim.
    let has_path = || volume_claims::earlier_writers(&state, name).contains(&node);
    if has_it == Some(false) && stays.is_none() && !request.allow_empty && !has_path() {
        return refuse(
            &format!("node {} does not have volume {name:?}", state.node_name(node)),
            "pinning copies no data; create the volume on that node and copy the data into it \
             first, or use --allow-empty",
        );
    }
    let was_created = stays.is_some_and(|claim| claim.created);
    let mut claim = Claim {
        meta: known.map_or_else(Meta::default, |claim| claim.meta),
        pinned: true,
        created: !request.allow_empty && (was_created || has_it == Some(true)),
        ..Claim::new(
            known.map_or_else(|| ClaimId::random(entropy), |claim| claim.id),
            name,
            slot,
            node,
        )
    };
    let before = known.map_or(&claim, |known| &**known);
    let warning = generations::pin_warning(&state, before, node);
    let is_empty = request.allow_empty && has_it != Some(true);
    claim.generation = volume_claims::pinned_generation(&state, before, node, is_empty);
    let action = match known {
        Some(_) => Action::Update(claim.into()),
        None => Action::Create(claim.into()),
    };
    crud::run(draft, action)?;
    // With `allow_empty`, also replace the tasks that are not ready yet. Their assignments may
    // forbid the node to create the missing volume, so they would keep waiting for it.
    let waits = |task: &Task| request.allow_empty && task.status.state < TaskState::Ready;
    let users = Users::of(&state, name).tasks.into_iter();
    let users = users.filter(|user| user.slot == Some(slot)).map(|user| user.task);
    let misplaced = users.filter(|t| t.is_active() && (t.node_id != Some(node) || waits(t)));
    let replaced_tasks = evict(draft, misplaced)?;
    Ok(pb::PinVolumeResponse { replaced_tasks, warning })
}

fn slot_to_pin(state: &State, request: &pb::PinVolumeRequest) -> Result<u64> {
    let mut slots = state.claims_of(&request.name).map(|claim| claim.slot);
    match (request.slot, slots.next(), slots.next()) {
        (0, only, None) => Ok(only.unwrap_or(1)),
        (0, ..) => refuse(
            &format!("volume {:?} has a copy for each replica", request.name),
            "select the replica with --slot, or all of them with --all-slots",
        ),
        (slot, ..) => Ok(slot),
    }
}

/// Removes a volume from the claims and inventories of all nodes, or of the requested one.
pub fn release(draft: &mut Draft, request: &pb::ReleaseVolumeRequest) -> Result<()> {
    let (state, name) = (draft.state().clone(), request.name.as_str());
    let mut nodes = volume_claims::holders(&state, name);
    if !request.node_id.is_empty() {
        nodes.retain(|node| node.to_string() == request.node_id);
    }
    let mirror = state.mirror_of(name).map(|mirror| &mirror.spec);
    let mirror = mirror.filter(|spec| {
        request.node_id.is_empty() || request.node_id.parse().is_ok_and(|id| spec.involves(id))
    });
    if mirror.is_some() && !request.node_id.is_empty() {
        return refuse(
            "the node has one of the two copies of a replicated volume",
            "remove the whole volume, or set x-replicated: false to keep one copy",
        );
    }
    let users = Users::of(&state, name);
    let is_there = |task: &&Arc<Task>| task.node_id.is_some_and(|node| nodes.contains(&node));
    let tasks = users.tasks.iter().map(|user| user.task);
    let tasks: Vec<_> = tasks.filter(|task| task.is_active()).filter(is_there).collect();
    let is_live = |task: &Task| task.node_id.is_some_and(|node| !state.is_node_lost(node));
    let writer = (tasks.iter()).find(|t| t.status.state >= TaskState::Ready && is_live(t));
    if let Some(task) = writer {
        let service = &task.service_annotations().name;
        return refuse(
            &format!("task {} uses the volume", short_name(task)),
            &format!("remove service {service} first, or scale it to 0"),
        );
    }
    if !request.force {
        // A standby that is down deletes its copy when it returns.
        let mut awaited = nodes.clone();
        awaited.retain(|node| mirror.is_none_or(|spec| spec.standby != Some(*node)));
        check_release(&state, name, &awaited, &users)?;
    }
    if request.dry_run {
        return Ok(());
    }
    if mirror.is_some() {
        mirrors::remove(draft, name)?;
    }
    for action in forget(&state, name, &nodes) {
        crud::run(draft, action)?;
    }
    evict(draft, tasks.into_iter()).map(drop)
}

/// Refuses to give up data that a service may still need, or that cannot be deleted now.
fn check_release(state: &State, name: &str, nodes: &BTreeSet<NodeId>, users: &Users) -> Result<()> {
    if let Some(node) = nodes.iter().find(|node| state.is_node_lost(**node)) {
        let effect = match state.mirror_of(name) {
            Some(mirror) if mirror.spec.involves(*node) => "delete both copies of the volume",
            _ => "forget the volume without deleting its data",
        };
        return refuse(
            &format!("the volume is on node {}, which is unavailable", state.node_name(*node)),
            &format!("bring the node back, or use --force to {effect}"),
        );
    }
    let has_data = |node| (state.inventories().get(node)).is_none_or(|i| i.contains(name));
    let mut claimed = state.claims_of(name).map(|claim| claim.node);
    match users.services.first() {
        Some(service) if claimed.any(|node| nodes.contains(&node) && has_data(node)) => refuse(
            &format!("service {service} mounts the volume"),
            "remove the service first, or use --force to let it start with an empty volume",
        ),
        _ => Ok(()),
    }
}

/// Returns the actions that remove a volume from the claims and inventories of some nodes.
fn forget(state: &State, name: &str, nodes: &BTreeSet<NodeId>) -> Vec<Action> {
    let claims = state.claims_of(name).filter_map(|claim| {
        if nodes.contains(&claim.node) {
            return Some(Action::Remove(Key::Claim(claim.id)));
        }
        let mut next = Claim::clone(claim);
        next.left_on.retain(|node| !nodes.contains(node));
        (next != **claim).then(|| Action::Update(next.into()))
    });
    let inventories = nodes.iter().filter_map(|node| {
        let mut next = Inventory::clone(state.inventories().get(*node)?);
        (next.generations.records).retain(|(volume, _), _| volume != name);
        (next.local.remove(name) | next.shared.remove(name)).then(|| Action::Update(next.into()))
    });
    claims.chain(inventories).collect()
}

/// Evicts tasks without counting against their restart policies. Returns their names.
pub(crate) fn evict<'a>(
    draft: &mut Draft,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for task in tasks.filter(|task| task.is_runnable()) {
        let (id, cause, state) = (task.id, Eviction::NodeUnfit, TaskState::Shutdown);
        crud::run(draft, Action::Evict { task: id, cause })?;
        crud::run(draft, Action::Desire { task: id, state })?;
        names.push(short_name(task));
    }
    Ok(names)
}
