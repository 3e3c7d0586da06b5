//! The configs in which `swarmctl` keeps the files that a release has replaced in a volume.
//!
//! Only that client can put them back, so the leader asks the users of other clients for consent.
//! See `design/decisions/0531-send-edits-into-volumes.md`.

use std::collections::BTreeSet;

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::release::Release;

/// Config label: the number of the release that has replaced the files.
pub const RELEASE_LABEL: &str = "swarmctl.replaced-by";

/// Config label: the volume that had the files.
pub const VOLUME_LABEL: &str = "swarmctl.replaced-in";

/// Returns a sentence for each volume with files that were replaced after a release.
pub(super) fn harms(state: &State, target: &Release) -> Vec<String> {
    let volumes: BTreeSet<_> = state
        .configs()
        .iter()
        .map(|config| &config.spec.annotations.labels)
        .filter(|labels| labels.get(STACK_LABEL).is_some_and(|stack| stack == target.stack()))
        .filter_map(|labels| {
            let number: u64 = labels.get(RELEASE_LABEL)?.parse().ok()?;
            (number > target.number).then_some(labels.get(VOLUME_LABEL)?)
        })
        .collect();

    let to_sentence = |volume: &String| {
        format!(
            "volume {} keeps the files that later deploys have sent; only `swarmctl compose \
             rollback` restores the earlier ones",
            super::start::printable(volume)
        )
    };
    volumes.into_iter().map(to_sentence).collect()
}
