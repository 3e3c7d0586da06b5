//! Builds the work orders that tell a node how to carry out its backups, restores and moves.

use cluster_state::State;
use types::image::ImageKind;
use types::operation::{OperationKind, Phase};
use types::{ContainerSpec, NodeId, Operation};
use volume_operations::snapshots::Snapshot;
use volume_operations::{DefaultBackups, SettingsChange};
use wire::swarm::v1 as pb;

use super::target::repository_of;
use crate::volume::list::describe_image_volume;
use crate::volume::{discarded, removal};

/// The maximum number of blobs that an order names. It keeps the message small. A backup includes
/// further blobs too, but does not notice that one of them is missing.
const BLOB_FILES_MAX: usize = 10_000;

/// Returns the work orders for a node's active operations. An order contains the password of only
/// the repository that it uses.
pub fn orders(state: &State, node: NodeId) -> pb::OperationOrders {
    let default_backups = DefaultBackups::of(state);
    let orders = state
        .operations()
        .iter()
        .filter(|operation| operation.involves(node) && operation.is_active())
        .filter_map(|operation| {
            let order = order_for(state, operation, node)?;
            Some(if default_backups.contains(operation) { as_default(order) } else { order })
        })
        .collect();
    let discarded_volumes = discarded::on_node(state, node);
    let spares = removal::orders(state, node);
    let mut message =
        pb::OperationOrders { orders, discarded_volumes, spares, ..pb::OperationOrders::default() };

    for snapshot in Snapshot::all(state) {
        for part in snapshot.parts.iter().filter(|part| part.operation.node == node) {
            let id = part.operation.id.to_string();
            if part.operation.phase == Phase::Done {
                message.kept_snapshots.push(id);
            } else if part.operation.is_active() && snapshot.is_captured_except_on(node) {
                message.captured_elsewhere.push(id);
            }
        }
    }
    message
}

/// The containers that a node will run once the active moves to it are done.
pub fn arriving(state: &State, node: NodeId) -> Vec<&ContainerSpec> {
    state
        .operations()
        .iter()
        .filter(|operation| operation.is_active() && operation.node == node)
        .flat_map(|operation| moving_containers(state, operation))
        .collect()
}

fn order_for(state: &State, operation: &Operation, node: NodeId) -> Option<pb::OperationOrder> {
    let mut order = if operation.as_move().is_some() {
        move_order(state, operation, node)
    } else if operation.release().is_some() || operation.work.is_removal_or_undelete() {
        pb::OperationOrder {
            cluster_id: state.cluster()?.id.to_string(),
            operation: Some(operation.into()),
            hostname: state.node_name(node),
            ..pb::OperationOrder::default()
        }
    } else {
        repository_order(state, operation)?
    };
    order.definitions = host_path_definitions(state, operation);
    Some(order)
}

fn as_default(order: pb::OperationOrder) -> pb::OperationOrder {
    pb::OperationOrder {
        is_default: true,
        settings_change: SettingsChange::OF_DEFAULTS.0.0,
        holds_earlier_backups: true,
        ..order
    }
}

fn move_order(state: &State, operation: &Operation, node: NodeId) -> pb::OperationOrder {
    // Only the destination needs the images of the tasks.
    let is_source = node != operation.node;
    let containers = if is_source { Vec::new() } else { moving_containers(state, operation) };
    let images = containers.into_iter().map(|container| pb::OperationImage {
        name: container.image.clone(),
        registry_auth: container.pull_options.clone().unwrap_or_default().registry_auth,
    });

    pb::OperationOrder {
        operation: Some(operation.into()),
        hostname: state.node_name(node),
        is_source,
        images: images.collect(),
        ..pb::OperationOrder::default()
    }
}

/// Returns the order for an operation on a backup target, unless that target is gone.
fn repository_order(state: &State, operation: &Operation) -> Option<pb::OperationOrder> {
    let target = state.target(&operation.target)?;

    // A restore may read the repository of another volume.
    let (volume, slot) = match &operation.work {
        OperationKind::Restore(restore) => (&restore.source, restore.source_slot),
        _ => (&operation.volume, operation.slot),
    };
    let origin = match state.claim(volume, slot) {
        Some(claim) => claim.origin(),
        None => state.cluster()?.id.to_string(),
    };

    let together = volume_operations::captured_together(state, operation);
    let change = SettingsChange::of(state, volume);
    Some(pb::OperationOrder {
        operation: Some(operation.into()),
        captured_together: together.iter().map(ToString::to_string).collect(),
        is_read_only: target.is_read_only,
        is_for_copy: state.is_volume_of_copy(&operation.volume),
        has_predecessor: volume_operations::has_predecessor(state, operation),
        inner_volumes: inner_volumes(state, operation),
        writers: writers(state, operation),
        history: Some(history(state, operation, volume, slot)),
        epoch: state.epoch(),
        settings_change: change.map_or(0, |change| change.0.0),
        holds_earlier_backups: change.and_then(|change| change.held_until(state.time())).is_some(),
        blob_files: blob_files(state, operation),
        location: target.location.clone(),
        credentials: wire::operation::credentials(target),
        repository: Some(repository_of(target, volume, slot)),
        hostname: state.node_name(operation.node),
        origin,
        ..pb::OperationOrder::default()
    })
}

/// Returns what the state knows about the data in the repository of `volume` and `slot`.
fn history(state: &State, operation: &Operation, volume: &str, slot: u64) -> pb::HistoryOrder {
    let known = volume_operations::known_history(state, operation, volume, slot);
    let architecture = state.nodes().get(operation.node).and_then(|node| node.architecture());

    pb::HistoryOrder {
        next: Some(known.next.into()),
        is_confirmed: known.is_confirmed,
        node_id: operation.node.to_string(),
        architecture: architecture.unwrap_or_default(),
        compares_record: known.compares_record,
        recorded_number: known.recorded_number.unwrap_or_default(),
        has_setback: known.has_setback,
        restored_snapshot: known.restored.map(|snapshot| snapshot.id.clone()).unwrap_or_default(),
        restored_at: known.restored.map(|snapshot| snapshot.position.into()),
        undos: known.undos.iter().copied().map(Into::into).collect(),
    }
}

/// Returns the images that have last written the volume of a backup.
fn writers(state: &State, backup: &Operation) -> Vec<pb::SnapshotImage> {
    match (&backup.work, state.claim(&backup.volume, backup.slot)) {
        (OperationKind::Backup { .. }, Some(claim)) => {
            types::writer::last_images(&claim.writers).into_iter().map(Into::into).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the files of the image store without which a backup of the cluster state is incomplete.
/// Copies of registry images do not count, because they can be pulled again.
fn blob_files(state: &State, backup: &Operation) -> Vec<String> {
    if !backup.volume.is_empty() || !matches!(backup.work, OperationKind::Backup { .. }) {
        return Vec::new();
    }

    let pushed = state.stored_images().iter().filter(|image| image.kind != ImageKind::Copy);
    let mut blobs = crate::image::content::blobs(state);
    blobs.extend(pushed.flat_map(|image| image.manifest.blobs()));
    blobs.iter().take(BLOB_FILES_MAX).map(|blob| blob.digest.hex()).collect()
}

/// Returns the image volumes that hold a part of the files of a backup's volume.
fn inner_volumes(state: &State, backup: &Operation) -> Vec<String> {
    if backup.volume.is_empty() || !matches!(backup.work, OperationKind::Backup { .. }) {
        return Vec::new();
    }

    let is_inside = |name: &&String| {
        describe_image_volume(state, name)
            .is_some_and(|inner| inner.holds_files && inner.outer_volume == backup.volume)
    };
    let claims = state.claims().iter().filter(|claim| claim.node == backup.node);
    let mut names: Vec<_> = claims.map(|claim| &claim.volume).filter(is_inside).collect();
    names.sort();
    names.into_iter().cloned().collect()
}

/// Returns the driver options of those volumes of an operation that stand for host paths.
fn host_path_definitions(state: &State, operation: &Operation) -> Vec<pb::VolumeDefinition> {
    let volumes = match &operation.work {
        OperationKind::Move(moved) => moved.volumes(),
        OperationKind::LocalSnapshot(snapshot) => {
            snapshot.volumes.keys().map(String::as_str).collect()
        }
        _ => [operation.volume.as_str()].into(),
    };

    volumes
        .into_iter()
        .filter_map(|volume| {
            let options = volume_operations::host_paths::definition(state, volume)?.clone();
            Some(pb::VolumeDefinition { volume: volume.to_owned(), options })
        })
        .collect()
}

/// Returns the container specs of the tasks that follow a moved volume.
fn moving_containers<'a>(state: &'a State, operation: &Operation) -> Vec<&'a ContainerSpec> {
    let Some(moved) = operation.as_move() else {
        return Vec::new();
    };

    state
        .tasks()
        .on_node(moved.from)
        .filter(|task| task.is_runnable())
        .filter(|task| {
            volume_claims::uses(state, task).iter().any(|used| operation.concerns(&used.volume))
        })
        .filter_map(|task| task.spec().container())
        .collect()
}
