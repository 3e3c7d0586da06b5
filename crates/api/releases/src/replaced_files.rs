//! The configs in which `swarmctl` keeps the files that a release has replaced in a volume.
//!
//! Only that client can put them back, so the leader asks the users of other clients for consent.
//! See `design/decisions/0531-send-edits-into-volumes.md`.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::release::{Release, ReleaseState};

/// Config label: the number of the release that has replaced the files.
pub const RELEASE_LABEL: &str = "swarmctl.replaced-by";

/// Config label: the volume that had the files.
pub const VOLUME_LABEL: &str = "swarmctl.replaced-in";

/// Returns the volumes of a stack with files that one of these releases has replaced.
fn volumes<'a>(
    state: &'a State,
    stack: &str,
    releases: impl RangeBounds<u64>,
) -> BTreeSet<&'a String> {
    state
        .configs()
        .iter()
        .map(|config| &config.spec.annotations.labels)
        .filter(|labels| labels.get(STACK_LABEL).is_some_and(|label| label == stack))
        .filter_map(|labels| {
            let number: u64 = labels.get(RELEASE_LABEL)?.parse().ok()?;
            releases.contains(&number).then_some(labels.get(VOLUME_LABEL)?)
        })
        .collect()
}

/// Returns the note on the newest release, if it was rolled back while no command followed it.
pub(super) fn note(state: &State, release: &Release) -> Option<String> {
    let stack = release.stack();
    let number = release.number;
    let keeps_files = release.state == ReleaseState::RolledBack
        && state.releases_of(stack).first()?.number == number
        && !volumes(state, stack, number..=number).is_empty();

    keeps_files.then(|| {
        format!(
            "the files that it has sent are still in their volumes; to restore the earlier ones, \
             run `swarmctl compose -p {stack} rollback`"
        )
    })
}

/// Returns a sentence for each volume with files that were replaced after a release.
pub(super) fn harms(state: &State, target: &Release) -> Vec<String> {
    let volumes = volumes(state, target.stack(), target.number + 1..);
    let to_sentence = |volume: &String| {
        format!(
            "volume {} keeps the files that later deploys have sent; only `swarmctl compose \
             rollback` restores the earlier ones",
            super::start::printable(volume)
        )
    };
    volumes.into_iter().map(to_sentence).collect()
}
