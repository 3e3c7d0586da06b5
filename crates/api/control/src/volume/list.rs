//! The volumes of a cluster, with the nodes that hold them and the tasks that use them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::claim::Copies;
use types::container::Mount;
use types::mirror::MirrorPhase;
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
    /// Whether the task waits for the claimed node when pinning is on.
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
        let mut all: BTreeMap<String, Self> = BTreeMap::new();
        let has_volumes = |s: &&Arc<Service>| {
            volume_claims::named_volumes(&s.spec).next().is_some()
                || types::image_volume::are_kept(&s.spec)
        };
        for service in state.services().iter().filter(has_volumes) {
            let name = service.spec.annotations.name.as_str();
            // Read the volumes from the spec too, because a service may have no tasks.
            for volume in declared_volumes(state, service) {
                all.entry(volume).or_default().services.insert(name);
            }
            let tasks = state.tasks().of_service(service.id);
            for task in tasks.filter(|task| !task.status.state.is_terminal()) {
                for one in volume_claims::uses(state, task) {
                    let (mount, slot, waits) = (one.mount, one.slot, one.waits);
                    let users = all.entry(one.volume).or_default();
                    users.services.insert(name);
                    users.tasks.push(User { task, mount, slot, waits });
                }
            }
        }
        all
    }
}

/// The volumes of the first slot of a service.
fn declared_volumes(state: &State, service: &Service) -> Vec<String> {
    let first =
        Task { service_id: Some(service.id), ..Task::new(TaskId::MIN, service.spec.clone()) };
    let single = types::ServiceMode::Replicated { replicas: 1 };
    let all = volume_claims::uses_under(state, &first, single).into_iter();
    all.map(|one| one.volume).collect()
}

/// The name of a task without its ID, such as `db.1`.
pub(super) fn short_name(task: &Task) -> String {
    format!("{}.{}", task.service_annotations().name, SlotKey::of(task))
}

/// The volumes that match a request, by name.
pub fn list(state: &State, request: &pb::ListLocalVolumesRequest) -> Vec<pb::LocalVolume> {
    let mut users = Users::of_all(state);
    let mut holders: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
    let reported = state.inventories().iter().flat_map(|inventory| {
        let names = inventory.local.iter().chain(&inventory.shared);
        names.map(|name| (name, inventory.id))
    });
    let claimed = state.claims().iter().map(|claim| (&claim.volume, claim.node));
    let replicated = state.mirrors().iter().flat_map(|mirror| {
        let spec = &mirror.spec;
        let nodes = move || spec.standby.into_iter().chain([spec.primary]);
        let names = spec.volumes.keys().filter(|_| spec.phase != MirrorPhase::Deleting);
        names.flat_map(move |name| nodes().map(move |node| (name, node)))
    });
    for (name, node) in reported.chain(claimed).chain(replicated) {
        holders.entry(name.clone()).or_default().insert(node);
    }
    // A volume that no node has is listed while a task waits for it.
    for name in users.keys() {
        holders.entry(name.clone()).or_default();
    }
    holders.retain(|name, _| request.name.is_empty() || *name == request.name);
    let all = holders.into_iter().map(|(name, nodes)| {
        let users = users.remove(&name).unwrap_or_default();
        volume(state, name, &nodes, &users)
    });
    let is_listed = |volume: &pb::LocalVolume| {
        !volume.problems.is_empty() || !(request.problems_only || volume.locations.is_empty())
    };
    all.filter(is_listed).collect()
}

fn volume(state: &State, name: String, nodes: &BTreeSet<NodeId>, users: &Users) -> pb::LocalVolume {
    let mut claims: BTreeMap<NodeId, Vec<&Claim>> = BTreeMap::new();
    for claim in state.claims_of(&name) {
        claims.entry(claim.node).or_default().push(claim);
    }
    let mut tasks: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for user in users.tasks.iter().filter(|u| u.waits && u.task.is_runnable()) {
        let Some(node) = user.task.node_id else {
            continue;
        };
        let there = tasks.entry(node).or_default();
        there.extend((there.len() < TASKS_MAX).then(|| short_name(user.task)));
    }
    let location = |node: &NodeId| {
        let claims = claims.remove(node).unwrap_or_default();
        pb::VolumeLocation {
            node_id: node.to_string(),
            hostname: state.node_name(*node),
            node_is_up: !state.is_node_lost(*node),
            status: status(state, &name, *node, &claims, users).into(),
            slots: claims.iter().map(|claim| claim.slot).collect(),
            is_planned: !claims.is_empty() && claims.iter().all(|claim| !claim.created),
            tasks: tasks.remove(node).unwrap_or_default(),
        }
    };
    pb::LocalVolume {
        locations: nodes.iter().map(location).collect(),
        services: users.services.iter().map(|s| (*s).to_owned()).collect(),
        problems: problems::of(state, &name, users),
        mirror: (state.mirror_of(&name)).map(|mirror| super::mirrors::status(state, mirror)),
        name,
    }
}

fn status(state: &State, name: &str, node: NodeId, claims: &[&Claim], users: &Users) -> Status {
    match state.mirror_of(name).map(|mirror| &mirror.spec) {
        Some(spec) if spec.primary == node => return Status::Primary,
        Some(spec) if spec.involves(node) => return Status::Standby,
        _ => {}
    }
    if let Some(status) = super::generations::status(state, name, node) {
        return status;
    }
    let is_pinned = claims.iter().any(|claim| claim.pinned);
    let inventory = state.inventories().get(node);
    let is_declared_shared = |user: &User| user.mount.copies() == Some(Copies::Shared);
    match claims {
        _ if inventory.is_some_and(|i| i.shared.contains(name) && !i.local.contains(name)) => {
            Status::Shared
        }
        [] if users.tasks.iter().any(is_declared_shared) => Status::Shared,
        [] => Status::Unclaimed,
        _ if claims.iter().any(|c| problems::is_missing(state, c)) => Status::Missing,
        _ if !is_pinned => Status::Preferred,
        _ if state.pins_volumes() => Status::Pinned,
        _ => Status::Unprotected,
    }
}
