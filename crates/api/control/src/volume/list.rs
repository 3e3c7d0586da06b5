//! The volumes of a cluster, with the nodes that hold them and the tasks that use them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::claim::Copies;
use types::container::Mount;
use types::replication::GroupPhase;
use types::{Claim, NodeId, Service, SlotKey, Task, TaskId};
use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

use super::problems;

/// Maximum number of tasks that a location names.
const TASKS_MAX: usize = 10;

/// A task that mounts a volume and has not ended.
#[derive(Debug)]
pub(super) struct User<'a> {
    pub(super) task: &'a Arc<Task>,
    pub(super) mount: &'a Mount,
    /// The slot of the volume claim that the task uses, if it needs a claim.
    pub(super) slot: Option<u64>,
    /// Whether the task waits for the claimed node.
    pub(super) waits: bool,
}

/// The services and tasks that use one volume.
#[derive(Debug, Default)]
pub(super) struct Users<'a> {
    pub(super) services: BTreeSet<&'a str>,
    pub(super) tasks: Vec<User<'a>>,
}

impl<'a> Users<'a> {
    /// The users of one volume.
    pub(super) fn of(state: &'a State, volume: &str) -> Self {
        Self::of_all(state).remove(volume).unwrap_or_default()
    }

    /// The users of every volume that has any.
    pub(super) fn of_all(state: &'a State) -> BTreeMap<String, Self> {
        let mut by_volume: BTreeMap<String, Self> = BTreeMap::new();
        for service in state.services().iter() {
            let has_volumes = volume_claims::named_volumes(&service.spec).next().is_some()
                || volume_claims::follows_data(&service.spec)
                || volume_claims::may_have_image_volumes(state, &service.spec);
            if !has_volumes {
                continue;
            }
            let name = service.spec.annotations.name.as_str();

            // Read the volumes from the spec too, because a service may have no tasks.
            for volume in declared_volumes(state, service) {
                by_volume.entry(volume).or_default().services.insert(name);
            }

            let tasks = state.tasks().of_service(service.id);
            for task in tasks.filter(|task| !task.status.state.is_terminal()) {
                for used in volume_claims::uses(state, task) {
                    let users = by_volume.entry(used.volume).or_default();
                    users.services.insert(name);
                    users.tasks.push(User {
                        task,
                        mount: used.mount,
                        slot: used.slot,
                        waits: used.waits,
                    });
                }
            }
        }
        by_volume
    }
}

/// The volumes of the first slot of a service.
fn declared_volumes(state: &State, service: &Service) -> Vec<String> {
    let first =
        Task { service_id: Some(service.id), ..Task::new(TaskId::MIN, service.spec.clone()) };
    let single = types::ServiceMode::Replicated { replicas: 1 };
    volume_claims::uses_under(state, &first, single).into_iter().map(|used| used.volume).collect()
}

/// The name of a task without its ID, such as `db.1`.
pub(super) fn short_name(task: &Task) -> String {
    format!("{}.{}", task.service_annotations().name, SlotKey::of(task))
}

/// The volumes that match a request, by name.
pub fn list(state: &State, request: &pb::ListLocalVolumesRequest) -> Vec<pb::LocalVolume> {
    let mut users = Users::of_all(state);
    let mut holders = holders_by_volume(state);

    // A volume that no node has is listed while a task waits for it.
    for name in users.keys() {
        holders.entry(name.clone()).or_default();
    }
    holders.retain(|name, _| request.name.is_empty() || *name == request.name);

    let mut listed = Vec::new();
    for (name, nodes) in holders {
        let users = users.remove(&name).unwrap_or_default();
        let volume = describe_volume(state, name, &nodes, &users);

        let exists = !volume.locations.is_empty();
        if !volume.problems.is_empty() || (exists && !request.problems_only) {
            listed.push(volume);
        }
    }
    listed
}

/// The nodes that report each volume, have a claim of it, or replicate it.
fn holders_by_volume(state: &State) -> BTreeMap<String, BTreeSet<NodeId>> {
    let mut holders: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
    for inventory in state.inventories().iter() {
        for name in inventory.local.iter().chain(&inventory.shared) {
            holders.entry(name.clone()).or_default().insert(inventory.id);
        }
    }

    for claim in state.claims().iter() {
        holders.entry(claim.volume.clone()).or_default().insert(claim.node);
    }

    let specs = state.replication_groups().iter().map(|group| &group.spec);
    for spec in specs.filter(|spec| spec.phase != GroupPhase::Deleting) {
        for name in spec.volumes.keys() {
            let nodes = holders.entry(name.clone()).or_default();
            nodes.insert(spec.primary);
            nodes.extend(spec.standby);
        }
    }

    holders
}

fn describe_volume(
    state: &State,
    name: String,
    nodes: &BTreeSet<NodeId>,
    users: &Users,
) -> pb::LocalVolume {
    let mut claims: BTreeMap<NodeId, Vec<&Claim>> = BTreeMap::new();
    for claim in state.claims_of(&name) {
        claims.entry(claim.node).or_default().push(claim);
    }

    let mut tasks: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for user in users.tasks.iter().filter(|user| user.waits && user.task.is_runnable()) {
        let Some(node) = user.task.node_id else {
            continue;
        };
        let names = tasks.entry(node).or_default();
        if names.len() < TASKS_MAX {
            names.push(short_name(user.task));
        }
    }

    let location = |node: &NodeId| {
        let claims = claims.remove(node).unwrap_or_default();
        let no_undo = super::removal::no_promise(state, &name, *node);
        pb::VolumeLocation {
            node_id: node.to_string(),
            hostname: state.node_name(*node),
            node_is_up: !state.is_node_lost(*node),
            status: copy_status(state, &name, *node, &claims, users).into(),
            slots: claims.iter().map(|claim| claim.slot).collect(),
            is_planned: !claims.is_empty() && claims.iter().all(|claim| !claim.created),
            tasks: tasks.remove(node).unwrap_or_default(),
            can_undo_removal: no_undo.is_none(),
            no_undo_reason: no_undo.map(|reason| reason.to_string()).unwrap_or_default(),
        }
    };

    pb::LocalVolume {
        locations: nodes.iter().map(location).collect(),
        services: users.services.iter().map(|service| (*service).to_owned()).collect(),
        former_writers: state
            .claims_of(&name)
            .flat_map(|claim| claim.former_writers.clone())
            .map(Into::into)
            .collect(),
        image_volume: describe_image_volume(state, &name),
        problems: problems::of(state, &name, users),
        mirror: state
            .replication_group_of(&name)
            .map(|group| super::replication::status(state, group)),
        name,
    }
}

pub(super) fn describe_image_volume(state: &State, name: &str) -> Option<pb::ImageVolume> {
    let slot = types::image_volume::parse(name)?.slot.to_string();
    let data = volume_claims::ImageData::of(state, state.claims_of(name).next()?)?;
    let outer = data.outer.filter(|mount| mount.kind == types::container::MountKind::Volume);
    Some(pb::ImageVolume {
        outer_volume: outer
            .map(|mount| mount.source.replace("{{.Task.Slot}}", &slot))
            .unwrap_or_default(),
        holds_files: data.holds_files,
        has_backups: data.has_backups(state),
        is_protected: data.is_protected(),
        path: data.path.unwrap_or_default(),
    })
}

/// Returns the status of a node's copy of a volume. `claims` are those that name the node.
fn copy_status(
    state: &State,
    name: &str,
    node: NodeId,
    claims: &[&Claim],
    users: &Users,
) -> Status {
    if let Some(group) = state.replication_group_of(name)
        && group.spec.involves(node)
    {
        return if group.spec.primary == node { Status::Primary } else { Status::Standby };
    }
    if let Some(status) = super::generations::status(state, name, node) {
        return status;
    }

    let is_reported_shared = state.inventories().get(node).is_some_and(|inventory| {
        inventory.shared.contains(name) && !inventory.local.contains(name)
    });
    if is_reported_shared {
        return Status::Shared;
    }
    if claims.is_empty() {
        let is_declared_shared =
            users.tasks.iter().any(|user| user.mount.copies() == Some(Copies::Shared));
        return if is_declared_shared { Status::Shared } else { Status::Unclaimed };
    }

    if claims.iter().any(|claim| problems::is_missing(state, claim)) {
        Status::Missing
    } else if claims.iter().any(|claim| claim.pinned) {
        Status::Pinned
    } else {
        Status::Preferred
    }
}
