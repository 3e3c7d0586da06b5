//! Refuses specs whose volumes could not be replicated, and removals of nodes that have copies.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::{Copies, EXTERNAL_LABEL, PIN_LABEL, is_volume_name};
use types::container::Mount;
use types::replication::{
    GroupPhase, MANAGERS_MIN, Member, REPLICATED_LABEL, Replication, SIZE_MAX,
};
use types::{Node, NodeRole, ServiceId, ServiceSpec, Task};
use volume_claims::{Groups, VolumeUse};

use super::super::check::{first_task, uses};
use super::{Result, refuse, refused};
use crate::error::ControlError;
use crate::volume::CheckMode;

/// Checks a spec whose mounts are new or have changed.
pub(in crate::volume) fn check(state: &State, task: &Task, mode: CheckMode) -> Result<()> {
    let spec = &task.service_spec;
    volume_claims::named_volumes(spec).try_for_each(|mount| check_mount(spec, mount))?;

    let volumes = uses(state, task);
    volumes.iter().try_for_each(|used| check_use(state, used))?;
    let Some(first) = volumes.iter().find(|used| used.mount.is_replicated()) else {
        return Ok(());
    };

    // A task can fail over only if one replication group has all of its data.
    let group_ids: BTreeSet<_> = volumes
        .iter()
        .filter_map(|used| state.replication_group_of(&used.volume))
        .map(|group| group.id)
        .collect();
    if group_ids.len() > 1 {
        return refuse(
            "the service mounts replicated volumes that were created apart, and could fail over \
             to different nodes",
            "set x-replicated: false for one of them, deploy, and then replicate it again",
        );
    }
    // A project's key may leave some data out. `warnings` then says what that costs.
    if !grows(&volumes)
        && let Some(used) = volumes.iter().find(|used| stays_local(state, used))
    {
        let replicated = &first.volume;
        let local = used.mount.host_path().unwrap_or(&used.volume);
        return refuse(
            &format!(
                "volume {replicated:?} could not fail over, because {local:?} is not replicated"
            ),
            "make both replicated volumes, or set x-copies: per-node for data that may be lost",
        );
    }

    match mode {
        CheckMode::Online => check_cluster(state, task, &volumes),
        CheckMode::Rollback | CheckMode::Offline => Ok(()),
    }
}

/// Whether one of the volumes is replicated without a stated size.
fn grows(volumes: &[VolumeUse<'_>]) -> bool {
    volumes.iter().any(|used| used.mount.replication() == Some(Replication::Auto))
}

/// Whether a task needs a volume that will be on only one node.
fn stays_local(state: &State, used: &VolumeUse<'_>) -> bool {
    match used.mount.replication() {
        Some(wanted) => wanted == Replication::Off,
        None => {
            used.waits && !used.is_image() && state.replication_group_of(&used.volume).is_none()
        }
    }
}

fn check_mount(spec: &ServiceSpec, mount: &Mount) -> Result<()> {
    let Some(text) = mount.volume_label(REPLICATED_LABEL) else {
        return Ok(());
    };

    let name = &mount.source;
    let wanted: Replication = text.parse().map_err(|why| {
        let label = REPLICATED_LABEL;
        ControlError::Argument(format!("label {label} of volume {name:?} is {text:?}: {why}"))
    })?;

    if wanted != Replication::Off
        && let Some(why) = replication_obstacle(spec, mount)
    {
        return refuse(
            &format!("volume {name:?} cannot be replicated, because {why}"),
            "replicate only plain named volumes of replicated services",
        );
    }
    Ok(())
}

/// Why the volume of a mount cannot be replicated in any cluster.
fn replication_obstacle(spec: &ServiceSpec, mount: &Mount) -> Option<&'static str> {
    let driver = mount.volume.as_ref().and_then(|volume| volume.driver.as_ref());
    let has_driver = driver.is_some_and(|driver| {
        !matches!(driver.name.as_str(), "" | "local") || !driver.options.is_empty()
    });

    if spec.mode.is_global() {
        Some("a global service mounts it")
    } else if has_driver {
        Some("it has a driver or driver options")
    } else if mount.volume_flag(EXTERNAL_LABEL) == Some(true) {
        Some("it is external")
    } else if mount.volume_flag(PIN_LABEL) == Some(false) {
        Some("it is not pinned")
    } else if mount.copies() != Some(Copies::One) {
        Some("its mount asks for several copies")
    } else if !is_volume_name(&mount.source) && !mount.source.contains(".Task.Slot") {
        // The name of such a volume would change with each task or node.
        Some("its name is not fixed")
    } else {
        None
    }
}

/// Refuses a mount that would use a replicated volume's name on other nodes too.
fn check_use(state: &State, used: &VolumeUse<'_>) -> Result<()> {
    if used.mount.is_replicated() && used.slot.is_none() {
        let cause = format!("volume {:?} exists with a driver or with options", used.volume);
        return refuse(&cause, "give the replicated volume another name");
    }

    if state.replication_group_of(&used.volume).is_some() && !used.waits {
        return refuse(
            &format!("volume {:?} is replicated, but this mount does not follow it", used.volume),
            "set x-replicated or x-copies: one for the volume",
        );
    }
    Ok(())
}

/// Refuses new replicated volumes, and larger ones, for which the cluster has no nodes.
fn check_cluster(state: &State, task: &Task, volumes: &[VolumeUse<'_>]) -> Result<()> {
    let growth: u64 = volumes.iter().map(|used| growth_bytes(state, used)).sum();
    let begins_to_grow = volumes.iter().any(|used| {
        used.mount.replication() == Some(Replication::Auto)
            && member(state, &used.volume).is_none_or(|member| !member.grows)
    });
    if growth == 0 && !begins_to_grow {
        return Ok(());
    }

    let group = volumes.iter().find_map(|used| state.replication_group_of(&used.volume));
    if group.map_or(0, |group| group.spec.size) + growth > SIZE_MAX {
        let cause = "volumes that fail over together can have at most 4T in all";
        return refuse(cause, "reduce their sizes");
    }

    let Some(group) = group else {
        return check_new_group(state, task, growth, begins_to_grow);
    };

    let nodes = group.spec.standby.into_iter().chain([group.spec.primary]);
    for node in nodes.filter(|node| !state.is_node_lost(*node)) {
        if let Some(why) = volume_replication::lacks_space(state, node, growth) {
            let cause = format!("the copy on node {} cannot grow: {why}", state.node_name(node));
            return refuse(&cause, "free space on that node, or choose a smaller size");
        }
    }
    Ok(())
}

/// Refuses a new group that could not fail over, or for which no two nodes have room.
fn check_new_group(state: &State, task: &Task, size: u64, grows: bool) -> Result<()> {
    let count = state.nodes().iter().filter(|node| node.role == NodeRole::Manager).count();
    if count < MANAGERS_MIN {
        return refuse(
            &format!(
                "a replicated volume needs {MANAGERS_MIN} managers, and the cluster has {count}"
            ),
            "add or promote managers, so that a quorum survives the loss of a machine",
        );
    }

    let service = task.service_id.unwrap_or(ServiceId::MAX);
    let mut groups = Groups::of(state);
    groups.put(state, service, &task.service_spec);
    let colocated = groups.of_service(service);
    if grows {
        // The check of access knows the stack, and compares the sizes with its quota.
        volume_replication::plan_growing_group(state, &colocated, size, u64::MAX)
            .map_err(refused)?;
    } else {
        volume_replication::choose_pair(state, &colocated, size).map_err(refused)?;
    }
    Ok(())
}

/// How much more replicated space a mount asks for than its volume has.
fn growth_bytes(state: &State, used: &VolumeUse<'_>) -> u64 {
    let Some(Replication::Size(size)) = used.mount.replication() else {
        return 0;
    };
    size.saturating_sub(current_size(state, &used.volume).unwrap_or(0))
}

fn member<'a>(state: &'a State, volume: &str) -> Option<&'a Member> {
    state.replication_group_of(volume)?.spec.volumes.get(volume)
}

/// The size of a volume. The only one of its group that grows has all that the others do not state.
fn current_size(state: &State, volume: &str) -> Option<u64> {
    let spec = &state.replication_group_of(volume)?.spec;
    let own = spec.volumes.get(volume)?;
    let others = || {
        let is_other = |name: &str| name != volume && types::image_volume::parse(name).is_none();
        spec.volumes.iter().filter(move |(name, _)| is_other(name)).map(|(_, member)| member)
    };

    if !own.grows || others().any(|member| member.grows) {
        return Some(own.size);
    }
    Some(spec.size.saturating_sub(others().map(|member| member.size).sum()))
}

/// Refuses an update that asks for a smaller size. A rollback skips this, and keeps the size.
pub(crate) fn check_size(state: &State, old: &types::Service, spec: &ServiceSpec) -> Result<()> {
    let task = first_task(Some(old.id), spec);
    let is_new = |mount: &Mount| {
        !volume_claims::named_volumes(&old.spec).any(|earlier| {
            earlier.source == mount.source && earlier.replication() == mount.replication()
        })
    };

    for used in uses(state, &task).iter().filter(|used| is_new(used.mount)) {
        if let Some(current) = current_size(state, &used.volume).map(Replication::Size)
            && let Some(wanted) = used.mount.replication()
            && wanted != Replication::Off
            && wanted < current
        {
            return refuse(
                &format!(
                    "replicated volume {:?} cannot shrink from {current} to {wanted}",
                    used.volume
                ),
                "keep its size; or set x-replicated: false, deploy, and then replicate it again",
            );
        }
    }
    Ok(())
}

/// Warns where the labels of a task's volumes do less than they seem to.
pub(in crate::volume) fn warnings(state: &State, volumes: &[VolumeUse<'_>]) -> Vec<String> {
    let grows = grows(volumes);
    let warning = |used: &VolumeUse<'_>| {
        let name = used.mount.host_path().unwrap_or(&used.volume);
        if grows && stays_local(state, used) {
            return Some(format!(
                "the service cannot fail over, because {name:?} is not replicated; set x-copies: \
                 per-node for data that may be lost"
            ));
        }

        match used.mount.replication() {
            Some(size @ Replication::Size(_)) if grows => Some(format!(
                "volume {name:?} shares its file system with a volume that grows, so its size of \
                 {size} does not limit it; give every volume of the service a size"
            )),
            None if state.replication_group_of(&used.volume).is_some() => Some(format!(
                "volume {name:?} stays replicated; to convert it back, set x-replicated: false"
            )),
            _ => None,
        }
    };

    volumes.iter().filter(|used| !used.is_image()).filter_map(warning).collect()
}

/// Refuses to remove the primary of a volume, or a standby that is up.
pub(in crate::volume) fn check_node_removal(state: &State, node: &Node) -> Result<()> {
    let needed = state
        .replication_groups()
        .iter()
        .map(|group| &group.spec)
        .filter(|spec| spec.phase != GroupPhase::Deleting)
        .find(|spec| {
            spec.primary == node.id || (spec.involves(node.id) && !state.is_node_lost(node.id))
        });

    match needed.and_then(|spec| spec.volumes.keys().next()) {
        Some(volume) => refuse(
            &format!("the node holds a copy of replicated volume {volume:?}"),
            "drain the node and wait until the copy has moved, or use --force",
        ),
        None => Ok(()),
    }
}
