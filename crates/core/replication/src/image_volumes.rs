//! Decides when an image volume inside a replicated mount joins that mount's replication group.
//!
//! It has no size of its own, because its files lie within what the user has sized. A conversion
//! stops the volume's task, which could interrupt the creation or the migration of a database. So a
//! volume joins only while no task has started on it, at a moment that the user has caused. See
//! `design/decisions/0517-replicate-image-volumes-as-members-of-the-group-around-them.md`.

use cluster_state::State;
use types::level::INNER_VOLUMES;
use types::replication::{GroupPhase, Replication};
use types::service::UpdateState;
use types::{Service, TaskState};
use volume_claims::{FIRST_COPY, ImageData, VolumeUse};

use crate::commit::active_users;

/// Returns what the mount around an image volume asks for it. `siblings` are all volumes of its
/// task.
pub(crate) fn demand(
    view: &State,
    service: &Service,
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

    let has_started = active_users(view, claim.node, volume)
        .any(|task| task.is_runnable() && task.status.state >= TaskState::Starting);
    let is_updating =
        service.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Updating);

    // Without a standby, the task would have to wait for one.
    let can_join = group.spec.phase == GroupPhase::Paired && !has_started;
    (can_join && (is_updating || !data.holds_files)).then_some(inherited)
}
