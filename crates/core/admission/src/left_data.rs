//! Marks the claims of data that a changed mount has left behind, so that a problem can outlast the
//! warning of the deploy. Removing a service marks nothing, because volumes should outlive it.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::error::ControlError;
use types::container::{Mount, MountKind};
use types::one_off::OneOff;
use types::{Claim, ServiceSpec, host_path};

use super::data::{data_mounts, image_volumes, left_image_volumes, left_mounts};
use super::{ServiceChange, former_writers};

/// Updates the marks after a service was created, updated or removed in the draft.
pub fn record(
    draft: &mut Draft,
    old: Option<&ServiceSpec>,
    new: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    // Looking at the data with a one-off command does not put it back to use.
    let Some(spec) = new.or(old).filter(|spec| OneOff::of(spec).is_none()) else {
        return Ok(());
    };

    let change = ServiceChange { name: &spec.annotations.name, old, wanted: None, new };
    for claim in changed_claims(draft.state(), &change) {
        crud::run(draft, Action::Update(claim.into()))?;
    }
    for claim in former_writers::changed_claims(draft.state(), &change) {
        crud::run(draft, Action::Update(claim.into()))?;
    }
    Ok(())
}

fn changed_claims(state: &State, change: &ServiceChange<'_>) -> Vec<Claim> {
    let used_before = written_volumes(state, change.old);
    let used_after = written_volumes(state, change.new);
    let left = left_volumes(state, change);

    let mut changed = Vec::new();
    for claim in used_before.union(&used_after).flat_map(|volume| state.claims_of(volume)) {
        let volume = &claim.volume;
        let is_left = claim.created && left.contains(volume) && !used_after.contains(volume);
        let is_used_again =
            !used_before.contains(volume) || claim.left_by.as_deref() == Some(change.name);

        let left_by = is_left.then(|| change.name.to_owned());
        if (is_left || is_used_again) && claim.left_by != left_by {
            changed.push(Claim { left_by, ..Claim::clone(claim) });
        }
    }

    changed
}

/// Returns the names of the volumes that the tasks of a spec write to.
pub fn written_volumes(state: &State, spec: Option<&ServiceSpec>) -> BTreeSet<String> {
    data_mounts(spec)
        .filter(|mount| !mount.readonly)
        .flat_map(|mount| volume_names(state, mount))
        .chain(image_volumes(state, spec).into_iter().map(|volume| volume.name))
        .collect()
}

fn left_volumes(state: &State, change: &ServiceChange<'_>) -> BTreeSet<String> {
    if change.new.is_none() {
        return BTreeSet::new();
    }

    left_mounts(state, change)
        .into_iter()
        .flat_map(|mount| volume_names(state, mount))
        .chain(left_image_volumes(state, change).into_iter().map(|volume| volume.name))
        .collect()
}

/// Returns the names under which the data of a mount can be claimed, for all slots.
pub(super) fn volume_names(state: &State, mount: &Mount) -> Vec<String> {
    if mount.kind == MountKind::Bind {
        return vec![host_path::volume_name(&mount.source)];
    }
    let Some((prefix, suffix)) = mount.source.split_once("{{.Task.Slot}}") else {
        return vec![mount.source.clone()];
    };

    let slot_of = |name: &str| name.strip_prefix(prefix)?.strip_suffix(suffix)?.parse::<u64>().ok();
    state
        .claims_with_prefix(prefix)
        .filter(|claim| slot_of(&claim.volume).is_some())
        .map(|claim| claim.volume.clone())
        .collect()
}
