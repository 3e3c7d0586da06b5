//! Decides when an image volume inside a replicated mount joins that mount's replication group.
//!
//! It has no size of its own, because its files lie within what the user has sized. A conversion
//! stops the volume's task for as long as the copy takes, and for good if the files do not fit. So
//! a volume joins only while it is empty, or when the user converts the volume around it. See
//! `design/decisions/0517-replicate-image-volumes-as-members-of-the-group-around-them.md`.

use cluster_state::State;
use types::level::INNER_VOLUMES;
use types::replication::{GroupPhase, MemberStage, Replication, ReplicationGroup};
use types::{Task, TaskState};
use volume_claims::{FIRST_COPY, ImageData, VolumeUse};

use crate::commit::active_users;

/// Returns what the mount around an image volume asks for it. `siblings` are all volumes of its
/// task.
pub(crate) fn demand(
    view: &State,
    volume: &str,
    siblings: &[VolumeUse<'_>],
) -> Option<Replication> {
    let claim = view.claim(volume, FIRST_COPY)?;
    let data = ImageData::of(view, claim)?;
    let outer_mount = data.outer?;
    let inherited = match outer_mount.replication()? {
        Replication::Size(_) => Replication::Size(0),
        Replication::Off => Replication::Off,
    };

    if view.replication_group_of(volume).is_some() {
        return Some(inherited);
    }
    if inherited == Replication::Off || view.feature_level() < INNER_VOLUMES {
        return None;
    }

    // The conversion of the outer volume stops the task anyway.
    let outer = siblings.iter().find(|used| used.mount.source == outer_mount.source)?;
    let Some(group) = view.replication_group_of(&outer.volume) else {
        return Some(inherited);
    };
    let can_join = match group.spec.volumes.get(&outer.volume)?.stage {
        MemberStage::Joining | MemberStage::Importing => true,
        MemberStage::Active => !data.holds_files && is_before_first_start(view, group, volume),
        _ => false,
    };
    can_join.then_some(inherited)
}

/// Whether a task on the primary is being prepared for a volume, and the group could take it at
/// once. A volume that is joining holds back its task, and the failover of the whole group.
fn is_before_first_start(view: &State, group: &ReplicationGroup, volume: &str) -> bool {
    let primary = group.spec.primary;
    if group.spec.phase != GroupPhase::Paired || view.is_node_lost(primary) {
        return false;
    }

    // A node starts a task that is ready without waiting for the leader to hear of that.
    let may_have_started = |task: &Task| match task.status.state {
        TaskState::Ready => task.desired_state == TaskState::Running,
        state => state >= TaskState::Starting,
    };
    let users: Vec<_> =
        active_users(view, primary, volume).filter(|task| task.is_runnable()).collect();
    !users.is_empty() && !users.into_iter().any(may_have_started)
}
