//! Decides when a volume that only an image declares is replicated.
//!
//! It has no mount that could ask for that, and no size of its own. Inside a mount, it follows that
//! mount. Elsewhere, it follows its project.
//!
//! A project's `x-replicated` converts it at any time, because its task runs while it is copied.
//! Without that key, the user expects no pause, so it joins only while it is empty, or when the
//! user converts the volume around it. See
//! `design/decisions/0517-replicate-image-volumes-as-members-of-the-group-around-them.md`.

use cluster_state::State;
use types::replication::project::Coverage;
use types::replication::{GroupPhase, MemberStage, Replication, ReplicationGroup};
use types::{ServiceSpec, Task, TaskState};
use volume_claims::{FIRST_COPY, ImageData, VolumeUse};

use crate::commit::active_users;

/// Returns what its service asks for an image volume. `siblings` are all volumes of its task.
pub(crate) fn demand(
    view: &State,
    volume: &str,
    siblings: &[VolumeUse<'_>],
) -> Option<Replication> {
    let claim = view.claim(volume, FIRST_COPY)?;
    // A conversion would find none of its files.
    if volume_claims::is_unnamed(view, claim) {
        return None;
    }

    let data = ImageData::of(view, claim)?;
    let wanted = match data.outer {
        Some(outer) => outer.replication()?,
        None => outside_mounts(data.spec)?,
    };
    let inherited = match wanted {
        Replication::Size(_) => Replication::Size(0),
        other => other,
    };

    if view.replication_group_of(volume).is_some() {
        return Some(inherited);
    }
    if inherited == Replication::Off {
        return None;
    }
    if inherited == Replication::Auto || Coverage::of(data.spec) == Some(Coverage::On) {
        return Some(inherited);
    }
    let outer_mount = data.outer?;

    // The conversion of the outer volume stops the task anyway.
    let outer = siblings.iter().find(|used| used.mount.source == outer_mount.source)?;
    let Some(group) = view.replication_group_of(&outer.volume) else {
        return Some(inherited);
    };
    let can_join = match group.spec.volumes.get(&outer.volume)?.stage {
        stage if stage.is_incoming() => true,
        MemberStage::Active => !data.holds_files && is_before_first_start(view, group, volume),
        _ => false,
    };
    can_join.then_some(inherited)
}

/// Returns what a spec asks for the image volumes outside its mounts. They share the group of its
/// replicated mounts, and so their limit.
fn outside_mounts(spec: &ServiceSpec) -> Option<Replication> {
    let of_mounts =
        volume_claims::named_volumes(spec).filter_map(|mount| mount.replication()).max();
    match (Coverage::of(spec), of_mounts) {
        (Some(Coverage::Off), _) | (_, Some(Replication::Off)) => Some(Replication::Off),
        (Some(Coverage::On), _) => of_mounts.or(Some(Replication::Auto)),
        (Some(Coverage::Postponed) | None, _) => None,
    }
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
