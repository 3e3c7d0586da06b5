//! Chooses the nodes that get the volumes of a copy.
//!
//! A copy should not compete with production's data for memory and disk. But its services are known
//! to work only on the node of their source, and a drill that fails elsewhere would blame the
//! backups. So the volumes go elsewhere only if all that can be checked beforehand holds.

use std::collections::BTreeMap;

use cluster_state::{Record, State};
use types::{Availability, Capability, Node, NodeId, Service, image, image_volume};
use volume_claims::named_volumes;
use volume_claims::production::data_in_use;
use volume_claims::upgrades::image_of;

use crate::data::{Source, Sources, first_volume};
use crate::services_of;

/// Returns a node for each volume of a copy of `parent`, or why there is none.
pub(crate) fn choose(
    state: &State,
    parent: &str,
    sources: &Sources,
) -> Result<BTreeMap<String, NodeId>, String> {
    let mut usable: Vec<&Node> = state.nodes().iter().map(|node| &**node).collect();
    usable.retain(|node| {
        node.has(Capability::StackCopies)
            && state.inventories().contains(node.id)
            && node.spec.availability == Availability::Active
            && !state.is_node_lost(node.id)
            && !state.is_avoided(node)
    });

    let away = usable
        .iter()
        .filter(|node| can_stand_in(state, parent, sources, node))
        .min_by_key(|node| (data_in_use(state, node.id, parent), active_tasks(state, node)));

    // Without such a node, a volume goes to that of its source. All others go to one node of their
    // architecture, and so stay together.
    let choose = |(name, source): (&String, &Source)| {
        let architecture = state.nodes().get(source.home).and_then(|home| home.architecture());
        let node = away
            .or(usable.iter().find(|node| node.id == source.home))
            .or(usable.iter().find(|node| node.architecture() == architecture))
            .or(usable.first())?;
        Some((name.clone(), node.id))
    };
    sources.iter().map(choose).collect::<Option<_>>().ok_or_else(|| {
        "no node can hold the copy: it must be active, have free disk space, and run swarmd"
            .to_owned()
    })
}

fn active_tasks(state: &State, node: &Node) -> usize {
    state.tasks().on_node(node.id).filter(|task| task.is_active()).count()
}

/// Returns whether a node that has none of the sources can restore them all, and run their users.
fn can_stand_in(state: &State, parent: &str, sources: &Sources, node: &Node) -> bool {
    let is_like_home = |source: &Source| {
        state.nodes().get(source.home).is_some_and(|home| {
            home.id != node.id
                && home.architecture() == node.architecture()
                && memory_bytes(node) >= memory_bytes(home) / 2
        })
    };
    // Only the node of the volume is known to have a directory.
    let is_in_bucket = |source: &Source| {
        state.target(&source.backup.target).is_some_and(|target| !target.location.starts_with('/'))
    };
    if !sources.values().all(|source| is_like_home(source) && is_in_bucket(source)) {
        return false;
    }

    let sizes = sources.values().map(|source| backup_bytes(state, source));
    let needed = sizes.sum::<Option<u64>>();
    let has_room =
        needed.zip(node.conditions().room_for_copies()).is_some_and(|(n, room)| n < room);

    let users = services_of(state, parent).filter(|service| uses_any(service, sources));
    has_room && can_run(state, node, &users.map(|service| &**service).collect::<Vec<_>>())
}

fn memory_bytes(node: &Node) -> i64 {
    node.description.as_ref().map_or(0, |description| description.resources.memory_bytes)
}

/// Returns the size of a backup, if an operation still has it.
fn backup_bytes(state: &State, source: &Source) -> Option<u64> {
    let operations = state.operations().iter().filter(|known| known.volume == source.volume);
    let mut snapshots = operations.flat_map(|operation| &operation.outcome.snapshots);
    snapshots.find(|snapshot| snapshot.id == source.backup.snapshot).map(|snapshot| snapshot.bytes)
}

fn uses_any(service: &Service, sources: &Sources) -> bool {
    sources.values().any(|source| {
        named_volumes(&service.spec).any(|mount| first_volume(mount) == source.volume)
            || image_volume::parse(&source.volume).is_some_and(|own| own.service == service.name())
    })
}

/// Returns whether a node meets the constraints of these services, can get their images, and has
/// what they reserve. An image with neither a digest nor a place in the store may be on one node.
fn can_run(state: &State, node: &Node, services: &[&Service]) -> bool {
    let is_allowed = |service: &&Service| {
        let image = image_of(&service.spec);
        constraint::constraints_hold(node, &service.spec.task)
            && (image.contains('@') || image::is_stored(image))
    };
    let Some(description) = &node.description else { return false };

    let running = state.tasks().on_node(node.id).filter(|task| task.is_active());
    let specs = running.map(|task| task.spec()).chain(services.iter().map(|one| &one.spec.task));
    let mut free = state.overcommit().reservable(&description.resources);
    for reserved in specs.filter_map(|spec| spec.reservations()) {
        free.nano_cpus = free.nano_cpus.saturating_sub(reserved.nano_cpus);
        free.memory_bytes = free.memory_bytes.saturating_sub(reserved.memory_bytes);
    }
    services.iter().all(is_allowed) && free.nano_cpus >= 0 && free.memory_bytes >= 0
}
