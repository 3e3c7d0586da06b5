//! Keeps tasks off a replicated volume while its mirror cannot serve them.

use cluster_state::State;
use types::mirror::{MemberStage, MirrorPhase};

use crate::mounts::VolumeUse;

/// Whether no task may be placed with this volume now. A mount that asks for replication never gets
/// a volume without it.
pub(crate) fn is_held(view: &State, one: &VolumeUse<'_>) -> bool {
    match view.mirror_of(&one.volume) {
        Some(_) => one.slot == Some(1) && hold(view, &one.volume).is_some(),
        None => {
            one.mount.is_replicated() && view.feature_level() >= types::level::REPLICATED_VOLUMES
        }
    }
}

/// What a volume's mirror is doing that keeps tasks off it, as the end of a sentence.
pub(crate) fn hold(view: &State, volume: &str) -> Option<&'static str> {
    let Some(mirror) = view.mirror_of(volume) else {
        return Some("is waiting for two nodes that can replicate it");
    };
    let is_claimed = (view.claim(volume, 1)).is_some_and(|c| c.node == mirror.spec.primary);
    let is_bound = view.mirror_copy(mirror.id, mirror.spec.primary).is_some_and(|copy| {
        let stage = copy.spec.volumes.get(volume).map(|member| member.stage);
        stage == Some(MemberStage::Active) && copy.finished.contains(volume)
    });
    Some(match mirror.spec.volumes.get(volume)?.stage {
        _ if mirror.epoch != view.epoch() => {
            "has not been confirmed since the cluster was recovered"
        }
        MemberStage::Joining | MemberStage::Importing => "is being replicated",
        MemberStage::Leaving | MemberStage::Exporting | MemberStage::Exported => {
            "is being converted to a local volume"
        }
        MemberStage::Removing => "is being removed from its two copies",
        MemberStage::Active if mirror.spec.phase == MirrorPhase::Switching || !is_claimed => {
            "is being moved to its standby"
        }
        // Until then, the node may still offer the local data from before a conversion.
        MemberStage::Active if !is_bound && !view.is_node_lost(mirror.spec.primary) => {
            "is not mounted on its primary yet"
        }
        MemberStage::Active => return None,
    })
}
