//! Local volumes: pinning, releasing, and the inventories that nodes report.
//!
//! A *claim* binds one copy of a volume to a node, and an *inventory* lists the volumes that a node
//! has. The requests here change only those records; none of them copies data. The crate
//! `volume-claims` has the rules. See `design/volumes.md`.

mod applications;
pub mod backup;
mod check;
mod copies;
pub mod databases;
pub mod deletion;
pub mod discarded;
pub mod generations;
mod groups;
mod list;
mod problems;
pub mod removal;
pub mod replication;
pub mod setbacks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Kind, State};
use types::claim::{INVENTORY_NAMES_MAX, VOLUME_NAME_BYTES_MAX, is_volume_name};
use types::task::Eviction;
use types::{Claim, ClaimId, Entropy, Inventory, Meta, NodeId, Task, TaskState};
use volume_claims::FIRST_COPY;
use wire::swarm::v1 as pb;

pub(crate) use self::check::{check, check_node_removal, warnings};
pub use self::copies::path_problems;
pub(crate) use self::groups::first_nodes;
pub use self::list::list;
use self::list::{Users, short_name};
pub use self::problems::dropped_data;
pub(crate) use self::problems::hint;
use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// What the cluster state that a spec is checked against stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckMode {
    /// A real cluster. What the state lacks does not exist.
    Online,
    /// A real cluster, in which a service returns to its previous spec. A backup target or a node
    /// that is missing puts no data at risk, so it does not hold the rollback back.
    Rollback,
    /// A cluster that a dry run has not reached. Its nodes and backup targets are unknown.
    Offline,
}

fn refuse<T>(cause: &str, hint: &str) -> Result<T> {
    Err(ControlError::Precondition(format!("{cause}\nhint: {hint}")))
}

/// Returns the directories at which some node has mounted a network file system.
pub fn network_mounts(state: &State) -> Vec<String> {
    let mounts: BTreeSet<_> =
        state.inventories().iter().flat_map(|inventory| &inventory.network_mounts).collect();
    mounts.into_iter().cloned().collect()
}

/// Returns what a node has said about each wanted path. The first report of a session says nothing,
/// so earlier answers stay.
fn path_answers(
    state: &State,
    node: NodeId,
    found: &[String],
    missing: &[String],
) -> BTreeMap<String, bool> {
    let stored = state.inventories().get(node).into_iter().flat_map(|stored| &stored.paths);
    let mut answers: BTreeMap<_, _> = stored.map(|(path, has_files)| (path, *has_files)).collect();
    answers.extend(missing.iter().map(|path| (path, false)));
    answers.extend(found.iter().map(|path| (path, true)));

    let wanted = volume_claims::wanted_paths(state, node);
    answers.retain(|path, _| wanted.contains(path.as_str()));
    answers.into_iter().map(|(path, has_files)| (path.clone(), has_files)).collect()
}

/// Records the files of image volumes that counted as empty when their tasks left the node.
fn record_late_writes(
    draft: &mut Draft,
    node: NodeId,
    request: &pb::ReportVolumesRequest,
) -> Result<()> {
    let state = draft.state();
    let were_empty = state.inventories().get(node).into_iter().flat_map(|stored| &stored.empty);
    let claims: Vec<_> = were_empty
        .filter(|volume| !request.empty.contains(volume) && request.local.contains(volume))
        .filter_map(|volume| volume_claims::with_late_writes(state, volume, node))
        .collect();

    claims.into_iter().try_for_each(|claim| crud::run(draft, Action::Update(claim.into())))
}

/// Replaces the inventory of a node, unless it is unchanged.
pub fn report(draft: &mut Draft, node: NodeId, request: pb::ReportVolumesRequest) -> Result<()> {
    backup::report_outgrown(draft, node, &request.outgrown_backups)?;
    record_late_writes(draft, node, &request)?;
    let state = draft.state();

    let names = request.local.iter().chain(&request.shared);
    if names.clone().count().max(request.unnamed.len()) > INVENTORY_NAMES_MAX
        || names.chain(&request.unnamed).any(|name| name.len() > VOLUME_NAME_BYTES_MAX)
    {
        return Err(ControlError::Argument(format!(
            "a node can report {INVENTORY_NAMES_MAX} volumes with names of up to \
             {VOLUME_NAME_BYTES_MAX} bytes"
        )));
    }
    if !state.nodes().contains(node) {
        return Err(ControlError::not_found(Kind::Node, node));
    }

    let local: BTreeSet<_> = request.local.into_iter().collect();
    let empty: BTreeSet<_> =
        request.empty.into_iter().filter(|name| local.contains(name)).collect();

    // The node looks for anonymous volumes less often, so one may have got its name since.
    let is_storable = state.feature_level() >= types::level::WAITING_TASKS;
    let is_unnamed = |name: &String| is_storable && (!local.contains(name) || empty.contains(name));
    let unnamed = request.unnamed.into_iter().filter(is_unnamed).collect();
    let network_mounts = (request.network_mounts.into_iter())
        .filter(|path| is_storable && path.len() <= VOLUME_NAME_BYTES_MAX)
        .take(INVENTORY_NAMES_MAX)
        .collect();

    let stored = state.inventories().get(node);
    let inventory = Inventory {
        id: node,
        meta: stored.map_or_else(Meta::default, |stored| stored.meta),
        local,
        empty,
        unnamed,
        network_mounts,
        paths: path_answers(state, node, &request.found_paths, &request.missing_paths),
        shared: request.shared.into_iter().collect(),
        is_disk_full: request.disk_full,
        generations: generations::from_report(
            state,
            node,
            request.copies,
            request.in_use,
            request.last_writes,
        ),
        replication: stored.map(|stored| stored.replication.clone()).unwrap_or_default(),
    };

    // These rules compare the report with the stored one, so it is stored last.
    for rule in [volume_claims::reopened_claims, volume_claims::claims_with_rejoined_copies] {
        for claim in rule(draft.state(), &inventory) {
            crud::run(draft, Action::Update(claim.into()))?;
        }
    }

    match draft.state().inventories().get(node) {
        Some(stored) if **stored == inventory => Ok(()),
        Some(_) => crud::run(draft, Action::Update(inventory.into())),
        None => crud::run(draft, Action::Create(inventory.into())),
    }
}

/// Returns the names of the nodes that report an almost full disk. Nodes that are down are omitted,
/// because their reports are stale.
pub fn nodes_with_full_disk(state: &State) -> Vec<String> {
    let mut names: Vec<_> = state
        .nodes()
        .iter()
        .filter(|node| state.has_full_disk(node))
        .filter(|node| node.status.state != types::NodeState::Down)
        .map(|node| state.node_name(node.id))
        .collect();
    names.sort();
    names
}

/// Binds a volume to a node, and replaces the tasks that use it elsewhere.
pub fn pin(
    draft: &mut Draft,
    request: &pb::PinVolumeRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::PinVolumeResponse> {
    // A pin with a flag asks for more than the data that is there.
    if !request.allow_empty && !request.all_slots && setbacks::accept(draft, request)? {
        return Ok(pb::PinVolumeResponse::default());
    }

    replication::check_pin(draft.state(), &request.name)?;
    if request.all_slots {
        return copies::pin_all_slots(draft, request, entropy);
    }

    let state = draft.state().clone();
    let name = request.name.as_str();
    if !is_volume_name(name) {
        return Err(ControlError::Argument(format!("invalid volume name {name:?}")));
    }
    let node = crud::find(state.nodes(), &request.node_id)?.id;
    let slot = slot_to_pin(&state, request)?;
    let stored = state.claim(name, slot);
    let claim_on_node = stored.filter(|claim| claim.node == node);
    if claim_on_node.is_none() {
        volume_operations::check_member_pin(&state, name, slot, node).map_err(backup::refused)?;
    }
    if claim_on_node.is_none() && !request.allow_empty {
        check_node_has_volume(&state, node, name)?;
    }

    let is_reported =
        state.inventories().get(node).is_some_and(|inventory| inventory.contains(name));
    let was_created = claim_on_node.is_some_and(|claim| claim.created);
    let id = stored.map_or_else(|| ClaimId::random(entropy), |claim| claim.id);
    let mut claim = Claim {
        meta: stored.map_or_else(Meta::default, |claim| claim.meta),
        pinned: true,
        created: !request.allow_empty && (was_created || is_reported),
        former_writers: stored.map(|claim| claim.former_writers.clone()).unwrap_or_default(),
        ..Claim::new(id, name, slot, node)
    };

    // A new generation makes the chosen copy supersede all others.
    let previous = stored.map_or(&claim, |stored| &**stored);
    let warning = generations::pin_warning(&state, previous, node);
    let is_empty = request.allow_empty && !is_reported;
    claim.generation = volume_claims::pinned_generation(&state, previous, node, is_empty);
    if is_empty {
        claim.former_writers.iter_mut().for_each(|writer| writer.image.clear());
    } else if let Some(stored) = stored {
        claim.writers.clone_from(&stored.writers);
    }
    if let Some(stored) = stored {
        claim.abandoned = generations::abandoned_after_pin(&state, stored, node);
        if stored.node == node && stored.origin() == claim.origin() {
            claim.history = stored.history.clone();
        }
    }

    let action =
        if stored.is_some() { Action::Update(claim.into()) } else { Action::Create(claim.into()) };
    crud::run(draft, action)?;

    // With `allow_empty`, also replace the tasks that are not ready yet. Their assignments may
    // forbid the node to create the missing volume, so they would keep waiting for it.
    let may_be_stuck = |task: &Task| request.allow_empty && task.status.state < TaskState::Ready;
    let to_replace = Users::of(&state, name)
        .tasks
        .into_iter()
        .filter(|user| user.slot == Some(slot))
        .map(|user| user.task)
        .filter(|task| task.is_active() && (task.node_id != Some(node) || may_be_stuck(task)));
    let replaced_tasks = evict(draft, to_replace)?;

    Ok(pb::PinVolumeResponse { replaced_tasks, warning })
}

/// Refuses a node that is known not to have the volume.
fn check_node_has_volume(state: &State, node: NodeId, name: &str) -> Result<()> {
    // A host path is in no inventory before its first claim.
    if may_have_volume(state, node, name)
        || volume_claims::earlier_writers(state, name).contains(&node)
    {
        return Ok(());
    }

    refuse(
        &format!("node {} does not have volume {name:?}", state.node_name(node)),
        "pinning copies no data; create the volume on that node and copy the data into it first, \
         or use --allow-empty",
    )
}

/// Whether a node has reported the volume, or has reported nothing yet.
fn may_have_volume(state: &State, node: NodeId, name: &str) -> bool {
    state.inventories().get(node).is_none_or(|inventory| inventory.contains(name))
}

/// Returns the requested slot, or else that of the volume's only copy.
fn slot_to_pin(state: &State, request: &pb::PinVolumeRequest) -> Result<u64> {
    if request.slot != 0 {
        return Ok(request.slot);
    }

    let mut slots = state.claims_of(&request.name).map(|claim| claim.slot);
    let first_slot = slots.next().unwrap_or(FIRST_COPY);
    if slots.next().is_some() {
        return refuse(
            &format!("volume {:?} has a copy for each replica", request.name),
            "select the replica with --slot, or all of them with --all-slots",
        );
    }
    Ok(first_slot)
}

/// Removes a volume from the claims and inventories of all nodes, or of the requested one.
pub fn release(draft: &mut Draft, request: &pb::ReleaseVolumeRequest) -> Result<()> {
    let state = draft.state().clone();
    let name = request.name.as_str();

    let mut nodes = volume_claims::holders(&state, name);
    let mut group = state.replication_group_of(name).map(|group| &group.spec);
    if !request.node_id.is_empty() {
        if group.is_some_and(|spec| request.node_id.parse().is_ok_and(|id| spec.involves(id))) {
            return refuse(
                "the node has one of the two copies of a replicated volume",
                "remove the whole volume, or set x-replicated: false to keep one copy",
            );
        }

        // A copy on any other node does not concern the replication group.
        nodes.retain(|node| node.to_string() == request.node_id);
        group = None;
    }

    let users = Users::of(&state, name);
    let tasks: Vec<_> = users
        .tasks
        .iter()
        .map(|user| user.task)
        .filter(|task| task.is_active() && task.node_id.is_some_and(|node| nodes.contains(&node)))
        .collect();
    check_no_writer(&state, &tasks)?;
    if !request.force {
        // A standby that is down deletes its copy when it returns.
        let mut awaited = nodes.clone();
        awaited.retain(|node| group.is_none_or(|spec| spec.standby != Some(*node)));
        check_release(&state, name, &awaited, &users)?;
    }
    if request.dry_run {
        return Ok(());
    }

    if group.is_some() {
        replication::remove(draft, name)?;
    }
    removal::abandon(draft, name, &nodes)?;
    for action in forget_volume(&state, name, &nodes) {
        crud::run(draft, action)?;
    }
    evict(draft, tasks.into_iter()).map(drop)
}

/// Refuses a release while one of the tasks has a container on a node that is up.
fn check_no_writer(state: &State, tasks: &[&Arc<Task>]) -> Result<()> {
    for task in tasks {
        let is_node_up = task.node_id.is_some_and(|node| !state.is_node_lost(node));
        if task.status.state >= TaskState::Ready && is_node_up {
            let service = &task.service_annotations().name;
            return refuse(
                &format!("task {} uses the volume", short_name(task)),
                &format!("remove service {service} first, or scale it to 0"),
            );
        }
    }
    Ok(())
}

/// Refuses to give up data that a service may still need, or that cannot be deleted now.
fn check_release(state: &State, name: &str, nodes: &BTreeSet<NodeId>, users: &Users) -> Result<()> {
    if let Some(node) = nodes.iter().find(|node| state.is_node_lost(**node)) {
        let effect = match state.replication_group_of(name) {
            Some(group) if group.spec.involves(*node) => "delete both copies of the volume",
            _ => "forget the volume without deleting its data",
        };
        return refuse(
            &format!("the volume is on node {}, which is unavailable", state.node_name(*node)),
            &format!("bring the node back, or use --force to {effect}"),
        );
    }

    let releases_claimed_data = state
        .claims_of(name)
        .any(|claim| nodes.contains(&claim.node) && may_have_volume(state, claim.node, name));
    if releases_claimed_data && let Some(service) = users.services.first() {
        return refuse(
            &format!("service {service} mounts the volume"),
            "remove the service first, or use --force to let it start with an empty volume",
        );
    }
    Ok(())
}

/// Returns the actions that remove a volume from the claims and inventories of some nodes.
fn forget_volume(state: &State, name: &str, nodes: &BTreeSet<NodeId>) -> Vec<Action> {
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
        next.generations.records.retain(|(volume, _), _| volume != name);
        let was_local = next.local.remove(name);
        let was_shared = next.shared.remove(name);
        (was_local || was_shared).then(|| Action::Update(next.into()))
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
        crud::run(draft, Action::Evict { task: task.id, cause: Eviction::NodeUnfit })?;
        crud::run(draft, Action::Desire { task: task.id, state: TaskState::Shutdown })?;
        names.push(short_name(task));
    }
    Ok(names)
}
