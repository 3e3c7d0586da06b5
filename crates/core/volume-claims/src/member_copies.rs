//! Keeps a member of a set off a copy that is being replaced, or that another member uses.
//!
//! Replicas use the same volume name, so two claims on one node name the same files.

use cluster_state::State;
use types::Task;
use types::members::is_member;

use crate::mounts::VolumeUse;

/// Whether a restore or a move keeps a member off its copy. One that works on another member's copy
/// does not, because it may be waiting for this member to return.
pub(crate) fn is_held(view: &State, volume: &str, slot: u64) -> bool {
    let mut operations = view.operations_replacing(volume);
    let Some(claim) = view.claim(volume, slot) else {
        // The member would join its set without data while the backup is still downloading.
        return operations.any(|operation| operation.concerns_copy(volume, slot));
    };

    operations
        .filter(|operation| operation.holds_volume())
        .any(|operation| operation.concerns_copy(volume, slot) || operation.node == claim.node)
}

/// Whether a member must leave its claimed copy to another: one that is using it, or has a lower
/// slot. Claims can be older than their set, so the rules for placement alone do not prevent this.
pub(crate) fn is_taken(view: &State, task: &Task, used: &VolumeUse<'_>) -> bool {
    if !used.waits || !is_member(&task.service_spec) {
        return false;
    }
    let (Some(own), Some(service)) = (used.claim(view), task.service_id) else {
        return false;
    };

    let is_in_use_by = |slot| {
        let mut tasks = view.tasks().of_slot(service, slot);
        tasks.any(|other| other.is_active() && other.node_id == Some(own.node))
    };
    view.claims_of(&used.volume)
        .filter(|other| other.node == own.node && other.slot != own.slot)
        .any(|other| other.slot < own.slot || is_in_use_by(other.slot))
}
