//! Warns if a release other than its own may have changed the data that a snapshot has.
//!
//! The leader cannot tell what such a release has written. An older snapshot would lack what the
//! application has stored meanwhile, so the undo keeps its choice, and the user decides.

use std::cmp::Ordering;

use cluster_state::State;
use types::release::{Release, ReleaseState};
use volume_operations::snapshots::Snapshot;

/// Returns the warning for a snapshot that a rollback to `target` restores.
pub(super) fn warning(state: &State, snapshot: &Snapshot<'_>, target: &Release) -> Option<String> {
    let own = state.releases().get(snapshot.release)?;
    let captured_at = snapshot.parts.iter().filter_map(|part| part.work.captured_at).max()?;

    let may_have_changed_data = |other: &Release| match other.number.cmp(&own.number) {
        Ordering::Less => is_unfinished_upgrade(state, other, snapshot),
        Ordering::Equal => false,
        Ordering::Greater => other.meta.created_at < captured_at,
    };

    let oldest_first = state.releases_of(target.stack()).into_iter().rev();
    let mut undone = oldest_first.filter(|other| other.number > target.number);
    let number = undone.find(|other| may_have_changed_data(other))?.number;

    let volumes = Vec::from_iter(snapshot.volumes()).join(", ");
    Some(format!(
        "the snapshot of {volumes} was taken after release {number} had begun; if release {number} \
         has damaged the data, restore an earlier backup instead"
    ))
}

/// Whether a release has tried to upgrade some of the same data, and was not rolled back.
fn is_unfinished_upgrade(state: &State, release: &Release, snapshot: &Snapshot<'_>) -> bool {
    let shares_volumes =
        |earlier: &Snapshot<'_>| !earlier.volumes().is_disjoint(&snapshot.volumes());

    matches!(release.state, ReleaseState::Failed | ReleaseState::Interrupted)
        && Snapshot::of_release(state, release.id).iter().any(shares_volumes)
}
