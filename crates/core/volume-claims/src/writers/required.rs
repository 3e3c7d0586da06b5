//! Which starts must wait for a complete snapshot.
//!
//! That applies to every image that is new to the data. It never keeps a service from running again
//! as it last did: a restart, an automatic rollback and the start after a restore need no snapshot.

use std::time::Duration;

use cluster_state::State;
use types::one_off::OneOff;
use types::operation::{OperationKind, Phase};
use types::{Claim, ServiceSpec, Timestamp, UpdateOrigin, image};

use super::{Trail, covered_claims, declared, service_name, sibling};
use crate::co_writers::newest_release;
use crate::upgrades::{image_of, upgrades_data_of_removed_service};

/// How long after its start a backup takes the place of a snapshot.
const BACKUP_FRESHNESS: Duration = Duration::from_secs(3_600);

/// Returns whether a spec gets a snapshot before its image follows another one.
pub fn wants_snapshots(spec: &ServiceSpec) -> bool {
    spec.options.snapshot.unwrap_or(!image::is_stored(image_of(spec)))
}

/// Returns whether a new image of a spec depends on a snapshot. `is_required` is the snapshot's own
/// mark, which `x-snapshot: required` overrides.
pub fn depends_on_snapshot(spec: &ServiceSpec, is_required: bool) -> bool {
    spec.options.requires_snapshot || (is_required && wants_snapshots(spec))
}

/// Returns whether a copy of a volume has a backup that can take the place of a snapshot. It must
/// be of the present data, as its last image has written it.
pub fn has_fresh_backup(view: &State, volume: &str, slot: u64) -> bool {
    let Some(claim) = view.claim(volume, slot) else {
        return false;
    };
    let starts = claim.writers.iter().map(|writer| writer.started_at);
    let present_since = starts.fold(claim.meta.created_at, Timestamp::max);

    view.operations().iter().any(|operation| {
        matches!(operation.work, OperationKind::Backup { .. })
            && operation.phase == Phase::Done
            && operation.volume == volume
            && operation.slot == slot
            && operation.meta.created_at >= present_since
            && view.time() <= operation.meta.created_at.plus(BACKUP_FRESHNESS)
    })
}

/// Returns whether the node of a claim has its data.
pub fn has_data(view: &State, claim: &Claim) -> bool {
    let inventory = view.inventories().get(claim.node);
    inventory.is_some_and(|inventory| claim.created || inventory.contains(&claim.volume))
        && !crate::is_plain_bind(view, claim)
}

/// Returns whether a spec has the image with which its service has last come up on all its data.
pub fn has_last_working_image(view: &State, spec: &ServiceSpec) -> bool {
    let trails = Trail::all(view, spec);
    let has_worked = |trail: &Trail<'_>| {
        trail.last_that_ran().is_some_and(|writer| writer.image == image_of(spec))
    };
    !trails.is_empty() && trails.iter().all(has_worked)
}

/// Returns whether some data of a spec has yet to meet its image, or `None` if it has no record.
pub fn is_new_to_data(view: &State, spec: &ServiceSpec) -> Option<bool> {
    let trails = Trail::all(view, spec);
    let is_new = |trail: &Trail<'_>| {
        let mut latest = [trail.last(), trail.last_that_ran()].into_iter().flatten();
        latest.all(|writer| writer.image != image_of(spec))
    };
    (!trails.is_empty()).then(|| trails.iter().any(is_new))
}

/// Returns whether a task of a spec must not start without the snapshot that began at this time,
/// and has this mark.
pub(super) fn binds(
    view: &State,
    spec: &ServiceSpec,
    begun_at: Timestamp,
    is_required: bool,
) -> bool {
    // The setting can change without a new task. A rollback may remove it before it has stopped the
    // task of the new image, so it ends the wait only for the image that the service still has.
    let current = sibling(view, spec, service_name(spec)).unwrap_or(spec);
    let is_current = OneOff::of(spec).is_none() && image_of(current) == image_of(spec);
    let depends = |spec| depends_on_snapshot(spec, is_required);
    if !depends(current) && (is_current || !depends(spec)) {
        return false;
    }

    let is_automatic_rollback = is_current
        && view.services().by_name(&spec.annotations.name).any(|service| {
            let origin = service.update_status.as_ref().and_then(|update| update.stated_origin);
            origin == Some(UpdateOrigin::Failure)
        });
    let is_restored_since = Trail::all(view, spec)
        .iter()
        .flat_map(|trail| &trail.writers)
        .any(|writer| writer.task_created_at == Timestamp::ZERO && writer.started_at > begun_at);

    !is_automatic_rollback && !is_restored_since && is_new_to_data(view, spec) != Some(false)
}

/// Returns why a spec would bring a new image for which no snapshot could even begin, although it
/// requires one. `old` is the spec that it replaces.
pub fn obstacle(
    view: &State,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Option<&'static str> {
    let name = service_name(spec);
    let is_set = spec.options.requires_snapshot || declared(view, spec).options.requires_snapshot;
    if !is_set || old.is_some_and(|old| image_of(old) == image_of(spec)) {
        return None;
    }

    let current = old.or_else(|| sibling(view, spec, name));
    let is_new = is_new_to_data(view, spec).unwrap_or_else(|| match current {
        Some(current) => image_of(current) != image_of(spec),
        None => upgrades_data_of_removed_service(view, spec),
    });
    if !is_new {
        return None;
    }

    if newest_release(view, spec).is_none() {
        return Some("it belongs to no project with a release to return to");
    }

    // A snapshot names the earlier image by its service, and a command waits for it by that name.
    let is_named = match super::last(view, spec) {
        Some(writer) => writer.service == name || OneOff::of(spec).is_none(),
        None => false,
    };
    if current.is_none() && !is_named {
        return Some("the data has no record of its last image");
    }

    let exists = |claim: &&Claim| has_data(view, claim);
    let has_local_data = covered_claims(view, declared(view, spec)).iter().any(exists);
    (!has_local_data).then_some("neither it nor its dependencies have a local volume")
}
