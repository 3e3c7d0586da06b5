//! Finds the volumes of which a change keeps fewer backups.

use cluster_state::State;
use types::backup::{Retention, label};
use types::container::Mount;
use types::{ServiceSpec, image_volume};

use super::data::{data_mounts, image_volumes};
use super::{Data, Effect, ServiceChange};

/// Returns the retentions that a change shortens, unless the target's floor makes up for that.
pub(super) fn shortened(before: &State, after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let effect = |data: Data, old: &Mount, new: &Mount| {
        let from = retention(before, old)?;
        let to = retention(after, new)?;
        let is_same_target = old.volume_label(label::TARGET) == new.volume_label(label::TARGET);
        (is_same_target && !to.covers(from)).then_some(Effect::RetentionShortened {
            data,
            from,
            to,
        })
    };

    let mut effects = Vec::new();
    for old in data_mounts(change.old) {
        let same_volume = data_mounts(change.new).filter(|new| new.source == old.source);
        effects.extend(same_volume.filter_map(|new| effect(Data::of(old), old, new)));
    }

    let of_project = |spec: Option<&ServiceSpec>| {
        volume_claims::project_backup(spec.filter(|spec| image_volume::are_kept(spec))?)
    };
    if let (Some(old), Some(new)) = (of_project(change.old), of_project(change.new)) {
        let volumes = image_volumes(before, change.new).into_iter();
        effects.extend(volumes.filter_map(|one| effect(Data::whole_volume(&one.name), &old, &new)));
    }
    effects
}

/// Returns what is kept of the backups of a mount, with the floor of its target.
fn retention(state: &State, mount: &Mount) -> Option<Retention> {
    let target = state.target(mount.volume_label(label::TARGET)?.trim())?;
    let own = match mount.volume_label(label::KEEP) {
        Some(text) => text.parse().ok()?,
        None => target.retention,
    };
    Some(own.at_least(target.floor))
}
