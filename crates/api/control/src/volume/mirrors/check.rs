//! Refuses specs whose volumes could not be replicated, and removals of nodes that have copies.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::Copies;
use types::container::Mount;
use types::level::REPLICATED_VOLUMES;
use types::mirror::{MANAGERS_MIN, MirrorPhase, REPLICATED_LABEL, Replication, SIZE_MAX};
use types::{Node, NodeRole, ServiceId, ServiceSpec, Task};
use volume_claims::{Groups, VolumeUse};

use super::super::check::{first_task, uses};
use super::{Result, refuse, refused};
use crate::crud;
use crate::error::ControlError;

/// Checks a spec whose mounts are new or have changed.
pub(in crate::volume) fn check(state: &State, task: &Task) -> Result<()> {
    let spec = &task.service_spec;
    volume_claims::named_volumes(spec).try_for_each(|mount| check_mount(state, spec, mount))?;
    let all = uses(state, task);
    all.iter().try_for_each(|one| check_use(state, one))?;
    let Some(first) = all.iter().find(|one| one.mount.is_replicated()) else {
        return Ok(());
    };
    let mirrors = all.iter().filter_map(|one| state.mirror_of(&one.volume));
    if mirrors.map(|m| m.id).collect::<BTreeSet<_>>().len() > 1 {
        return refuse(
            "the service mounts replicated volumes that were created apart, and could fail over \
             to different nodes",
            "set x-replicated: false for one of them, deploy, and then replicate it again",
        );
    }
    let is_local = |one: &&VolumeUse<'_>| match one.mount.replication() {
        Some(wanted) => wanted == Replication::Off,
        None => one.waits && !one.is_image() && state.mirror_of(&one.volume).is_none(),
    };
    if let Some(local) = all.iter().find(is_local) {
        let (replicated, local) = (&first.volume, local.mount.host_path().unwrap_or(&local.volume));
        return refuse(
            &format!(
                "volume {replicated:?} could not fail over, because {local:?} is not replicated"
            ),
            "make both replicated volumes, or set x-copies: per-node for data that may be lost",
        );
    }
    check_cluster(state, task, &all)
}

fn check_mount(state: &State, spec: &ServiceSpec, mount: &Mount) -> Result<()> {
    let Some(text) = mount.volume_label(REPLICATED_LABEL) else {
        return Ok(());
    };
    let name = &mount.source;
    let wanted: Replication = text.parse().map_err(|why| {
        let label = REPLICATED_LABEL;
        ControlError::Argument(format!("label {label} of volume {name:?} is {text:?}: {why}"))
    })?;
    crud::require_level(state, REPLICATED_VOLUMES, "a replicated volume")?;
    let driver = mount.volume.as_ref().and_then(|v| v.driver.as_ref());
    let why = match driver {
        _ if wanted == Replication::Off => return Ok(()),
        _ if spec.mode.is_global() => "a global service mounts it",
        Some(d) if !matches!(d.name.as_str(), "" | "local") || !d.options.is_empty() => {
            "it has a driver or driver options"
        }
        _ if mount.volume_flag(types::claim::EXTERNAL_LABEL) == Some(true) => "it is external",
        _ if mount.volume_flag(types::claim::PIN_LABEL) == Some(false) => "it is not pinned",
        _ if mount.copies() != Some(Copies::One) => "its mount asks for several copies",
        // The name of such a volume would change with each task or node.
        _ if !types::claim::is_volume_name(name) && !name.contains(".Task.Slot") => {
            "its name is not fixed"
        }
        _ => return Ok(()),
    };
    refuse(
        &format!("volume {name:?} cannot be replicated, because {why}"),
        "replicate only plain named volumes of replicated services",
    )
}

/// Refuses a mount that would use a replicated volume's name on other nodes too.
fn check_use(state: &State, one: &VolumeUse<'_>) -> Result<()> {
    if one.mount.is_replicated() && one.slot.is_none() {
        let cause = format!("volume {:?} exists with a driver or with options", one.volume);
        return refuse(&cause, "give the replicated volume another name");
    }
    if state.mirror_of(&one.volume).is_some() && !one.waits {
        refuse(
            &format!("volume {:?} is replicated, but this mount does not follow it", one.volume),
            "set x-replicated or x-copies: one for the volume",
        )
    } else {
        Ok(())
    }
}

/// Refuses new replicated volumes, and larger ones, for which the cluster has no nodes.
fn check_cluster(state: &State, task: &Task, all: &[VolumeUse<'_>]) -> Result<()> {
    let growth = |one: &VolumeUse<'_>| {
        let Replication::Size(size) = one.mount.replication()? else {
            return None;
        };
        Some(size.saturating_sub(current_size(state, &one.volume).unwrap_or(0)))
    };
    let growth: u64 = all.iter().filter_map(growth).sum();
    // A dry run without a cluster has no nodes.
    if growth == 0 || state.nodes().is_empty() {
        return Ok(());
    }
    let mirror = all.iter().find_map(|one| state.mirror_of(&one.volume));
    if mirror.map_or(0, |mirror| mirror.spec.size) + growth > SIZE_MAX {
        let cause = "volumes that fail over together can have at most 4T in all";
        return refuse(cause, "reduce their sizes");
    }
    let Some(mirror) = mirror else {
        check_managers(state)?;
        let (service, mut groups) = (task.service_id.unwrap_or(ServiceId::MAX), Groups::of(state));
        groups.put(state, service, &task.service_spec);
        let pair = mirrors::choose_pair(state, &groups.of_service(service), growth);
        return pair.map(drop).map_err(refused);
    };
    let nodes = mirror.spec.standby.into_iter().chain([mirror.spec.primary]);
    for node in nodes.filter(|node| !state.is_node_lost(*node)) {
        if let Some(why) = mirrors::lacks_space(state, node, growth) {
            let cause = format!("the copy on node {} cannot grow: {why}", state.node_name(node));
            return refuse(&cause, "free space on that node, or choose a smaller size");
        }
    }
    Ok(())
}

fn check_managers(state: &State) -> Result<()> {
    let managers = state.nodes().iter().filter(|n| n.role == NodeRole::Manager);
    match managers.count() {
        count @ ..MANAGERS_MIN => refuse(
            &format!(
                "a replicated volume needs {MANAGERS_MIN} managers, and the cluster has {count}"
            ),
            "add or promote managers, so that a quorum survives the loss of a machine",
        ),
        _ if !state.pins_volumes() => refuse(
            "a replicated volume needs volume pinning",
            "run `swarmctl cluster update --volumes pin`",
        ),
        _ => Ok(()),
    }
}

fn current_size(state: &State, volume: &str) -> Option<u64> {
    Some(state.mirror_of(volume)?.spec.volumes.get(volume)?.size)
}

/// Refuses an update that asks for a smaller size. A rollback skips this, and keeps the size.
pub(crate) fn check_size(state: &State, old: &types::Service, spec: &ServiceSpec) -> Result<()> {
    let task = first_task(Some(old.id), spec);
    let is_new = |mount: &Mount| {
        let mut before = volume_claims::named_volumes(&old.spec);
        !before.any(|m| m.source == mount.source && m.replication() == mount.replication())
    };
    for one in uses(state, &task).iter().filter(|one| is_new(one.mount)) {
        let current = current_size(state, &one.volume).map(Replication::Size);
        if let Some((wanted, current)) = one.mount.replication().zip(current)
            && wanted != Replication::Off
            && wanted < current
        {
            return refuse(
                &format!(
                    "replicated volume {:?} cannot shrink from {current} to {wanted}",
                    one.volume
                ),
                "keep its size; or set x-replicated: false, deploy, and then replicate it again",
            );
        }
    }
    Ok(())
}

/// Tells users that removing the label changes nothing.
pub(in crate::volume) fn warnings(state: &State, all: &[VolumeUse<'_>]) -> Vec<String> {
    let unlabeled = all.iter().filter(|one| one.mount.replication().is_none());
    let kept = unlabeled.filter(|one| state.mirror_of(&one.volume).is_some());
    let warning = |one: &VolumeUse<'_>| {
        let name = &one.volume;
        format!("volume {name:?} stays replicated; to convert it back, set x-replicated: false")
    };
    kept.map(warning).collect()
}

/// Refuses to remove a node that is up, and is the primary or the standby of a volume.
pub(in crate::volume) fn check_node_removal(state: &State, node: &Node) -> Result<()> {
    let live = state.mirrors().iter().map(|mirror| &mirror.spec);
    let mut live = live.filter(|spec| spec.phase != MirrorPhase::Deleting);
    let needed = live.find(|spec| {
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
