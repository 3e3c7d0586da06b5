//! Keeps tasks off a replicated volume while its replication group cannot serve them.

use std::sync::Arc;

use cluster_state::State;
use types::replication::{GroupPhase, MemberStage, ReplicationGroup};
use types::{Claim, Service, ServiceSpec, TaskState, Timestamp};

use crate::copies::FIRST_COPY;
use crate::mounts::{VolumeUse, named_volumes, uses};

/// Whether no task may be placed with this volume now. A mount that asks for replication never gets
/// a volume without it, unless that [`is_recovered`].
pub(crate) fn is_held(view: &State, used: &VolumeUse<'_>) -> bool {
    if stage_of(view, &used.volume) == Some(MemberStage::Precopying) {
        // The local data still counts, for the tasks that do not ask for anything else.
        used.mount.is_replicated() && !is_recovered(view, &used.volume)
    } else if view.replication_group_of(&used.volume).is_some() {
        used.slot == Some(FIRST_COPY) && hold_reason(view, &used.volume).is_some()
    } else {
        used.mount.is_replicated() && !is_recovered(view, &used.volume)
    }
}

fn stage_of(view: &State, volume: &str) -> Option<MemberStage> {
    Some(view.replication_group_of(volume)?.spec.volumes.get(volume)?.stage)
}

/// Whether tasks may still write to the local data of a volume.
fn is_local(view: &State, volume: &str) -> bool {
    matches!(stage_of(view, volume), None | Some(MemberStage::Precopying))
}

/// Whether the update of a service must leave its tasks running, because it replicates their data,
/// and most of that has yet to be copied. Their successors could not start.
pub fn awaits_precopy(view: &State, service: &Service) -> bool {
    if !named_volumes(&service.spec).any(|mount| mount.is_replicated()) {
        return false;
    }

    // The snapshot before an upgrade waits for the tasks to stop, and the conversion waits for it.
    let awaits_stop = |volume: &str| {
        let mut active = view.operations().iter().filter(|operation| operation.is_active());
        active.any(|operation| operation.as_snapshot().is_some() && operation.concerns(volume))
    };
    // A task that already runs on one copy instead of two has a successor that can do the same.
    let lacks_its_copy =
        |used: &VolumeUse<'_>| used.mount.is_replicated() && is_recovered(view, &used.volume);
    let is_being_converted = |used: &VolumeUse<'_>| {
        named_volumes(&service.spec)
            .any(|mount| mount.is_replicated() && mount.source == used.mount.source)
            && used.slot == Some(FIRST_COPY)
            && is_local(view, &used.volume)
            && !awaits_stop(&used.volume)
            && !lacks_its_copy(used)
    };
    view.tasks()
        .of_service(service.id)
        .filter(|task| task.is_runnable() && task.status.state == TaskState::Running)
        .any(|task| uses(view, task).iter().any(is_being_converted))
}

/// What a volume's group is doing that keeps tasks off it, as the end of a sentence.
pub(crate) fn hold_reason(view: &State, volume: &str) -> Option<&'static str> {
    let Some(group) = view.replication_group_of(volume) else {
        return Some("is waiting for two nodes that can replicate it");
    };
    let stage = group.spec.volumes.get(volume)?.stage;
    if group.epoch != view.epoch() {
        return Some("has not been confirmed since the cluster was recovered");
    }

    match stage {
        MemberStage::Precopying | MemberStage::Joining | MemberStage::Importing => {
            Some("is being replicated")
        }
        MemberStage::Leaving | MemberStage::Exporting | MemberStage::Exported => {
            Some("is being converted to a local volume")
        }
        MemberStage::Removing => Some("is being removed from its two copies"),
        MemberStage::Active => active_hold_reason(view, group, volume),
    }
}

/// Why the primary cannot serve a volume yet, although the group has its data.
fn active_hold_reason(
    view: &State,
    group: &ReplicationGroup,
    volume: &str,
) -> Option<&'static str> {
    let primary = group.spec.primary;
    let is_claimed = view.claim(volume, FIRST_COPY).is_some_and(|claim| claim.node == primary);
    if group.spec.phase == GroupPhase::Switching || !is_claimed {
        return Some("is being moved to its standby");
    }

    // Until the volume is bound, the node may still offer the local data from before a conversion.
    let is_bound = view.replicated_copy(group.id, primary).is_some_and(|copy| {
        let stage = copy.spec.volumes.get(volume).map(|member| member.stage);
        stage == Some(MemberStage::Active) && copy.finished.contains(volume)
    });
    if !is_bound && !view.is_node_lost(primary) {
        return Some("is not mounted on its primary yet");
    }

    None
}

/// Whether a local volume has data that a user has chosen, in a cluster that was itself recovered.
/// Such a cluster may have only one machine, or a second one that is too small for the data, and
/// its site must not wait for another.
/// The tasks run on one copy, which is a problem until the volume has been converted.
pub fn is_recovered(view: &State, volume: &str) -> bool {
    let is_chosen = |claim: &Arc<Claim>| {
        // The restore of a volume's own backup keeps the origin of its data.
        let is_restored = claim.history.chosen_at != Timestamp::ZERO;
        claim.generation.epoch == view.epoch()
            && (is_restored || !claim.generation.origin.is_empty())
    };

    view.recoveries() > 0
        && is_local(view, volume)
        && view.claim(volume, FIRST_COPY).is_some_and(is_chosen)
}

/// Returns the sources of the mounts that ask for replication, and whose volumes [`is_recovered`].
pub fn recovered_mounts<'a>(view: &State, spec: &'a ServiceSpec) -> Vec<&'a str> {
    if view.recoveries() == 0 {
        return Vec::new();
    }

    let replicated = crate::named_volumes(spec).filter(|mount| mount.is_replicated());
    let sources = replicated.map(|mount| mount.source.as_str());
    sources.filter(|volume| is_recovered(view, volume)).collect()
}
