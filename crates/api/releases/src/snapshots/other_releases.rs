//! Warns if other releases cast doubt on the snapshot that an undo restores.
//!
//! The leader cannot tell what a release has written. A newer snapshot may have damaged data, and
//! an older one lacks what the application has stored meanwhile, so the user decides.

use std::cmp::Ordering;

use cluster_state::State;
use types::image::short_name;
use types::release::{Release, ReleaseState};
use volume_operations::snapshots::Snapshot;

use super::choice::{has_images_of, is_obsolete};

/// Returns the warnings for a snapshot that a rollback to `target` restores.
pub(super) fn warnings(state: &State, snapshot: &Snapshot<'_>, target: &Release) -> Vec<String> {
    let volumes = Vec::from_iter(snapshot.volumes()).join(", ");
    let mut warnings = Vec::new();

    if !has_images_of(snapshot, target) {
        let images: Vec<_> = snapshot.images.values().map(|image| short_name(image)).collect();
        warnings.push(format!(
            "the snapshot of {volumes} was last written by {}, which release {} does not run",
            images.join(", "),
            target.number
        ));
    }
    if let Some(number) = included_release(state, snapshot, target) {
        warnings.push(format!(
            "the snapshot of {volumes} was taken after release {number} had begun; if release \
             {number} has damaged the data, select an earlier snapshot with --snapshot"
        ));
    }
    if let Some(number) = later_attempt(state, snapshot, target) {
        warnings.push(format!(
            "the snapshot of {volumes} is from an earlier attempt than release {number}; if the \
             application has stored data between the attempts, select the later snapshot \
             with --snapshot"
        ));
    }
    warnings
}

/// Returns the number of the first other release whose changes a snapshot may include.
fn included_release(state: &State, snapshot: &Snapshot<'_>, target: &Release) -> Option<u64> {
    let own = state.releases().get(snapshot.release)?;
    let captured_at = snapshot.parts.iter().filter_map(|part| part.work.captured_at).max()?;

    let may_have_changed_data = |other: &Release| match other.number.cmp(&own.number) {
        Ordering::Less => is_unfinished_upgrade(state, other, snapshot),
        Ordering::Equal => false,
        Ordering::Greater => other.meta.created_at < captured_at,
    };

    let oldest_first = state.releases_of(target.stack()).into_iter().rev();
    let mut undone = oldest_first.filter(|other| other.number > target.number);
    undone.find(|other| may_have_changed_data(other)).map(|other| other.number)
}

/// Whether a release has tried to upgrade some of the same data, and was not rolled back.
fn is_unfinished_upgrade(state: &State, release: &Release, snapshot: &Snapshot<'_>) -> bool {
    matches!(release.state, ReleaseState::Failed | ReleaseState::Interrupted)
        && !unused_snapshots(state, release, snapshot).is_empty()
}

/// Returns the number of the last release that has tried again to upgrade the data of a snapshot.
fn later_attempt(state: &State, snapshot: &Snapshot<'_>, target: &Release) -> Option<u64> {
    let own = state.releases().get(snapshot.release)?;
    let upgrades_from_target = |other: &Release| {
        unused_snapshots(state, other, snapshot).iter().any(|newer| has_images_of(newer, target))
    };

    let newest_first = state.releases_of(target.stack()).into_iter();
    let mut later = newest_first.filter(|other| other.number > own.number);
    later.find(|other| upgrades_from_target(other)).map(|other| other.number)
}

/// Returns the snapshots of a release that share a volume with `chosen`, and are not obsolete.
fn unused_snapshots<'a>(
    state: &'a State,
    release: &Release,
    chosen: &Snapshot<'_>,
) -> Vec<Snapshot<'a>> {
    let mut snapshots = Snapshot::of_release(state, release.id);
    snapshots.retain(|other| other.shares_volume_with(chosen) && !is_obsolete(state, other));
    snapshots
}
