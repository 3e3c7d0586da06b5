//! Passes releases through the admission check, and keeps its answer in the history.

use cluster_state::{Draft, State};
use types::ServiceSpec;
use types::container::Mount;
use types::naming::STACK_LABEL;
use types::release::{MemberState, Release};
use volume_claims::continuity::{is_same_data, keep_protection, mounts_of};

use super::{active, service_named};
use crate::admission::{self, Author, Review};

/// The number of sentences that a release stores, including those of its rollback.
const STORED_MAX: usize = 80;

/// Adds sentences to the history, if the feature level allows that.
pub(super) fn store(state: &State, release: &mut Release, sentences: &[String]) {
    if state.feature_level() >= types::level::ADMISSION {
        release.consequences.extend_from_slice(sentences);
        release.consequences.truncate(STORED_MAX);
    }
}

/// Stores what one step of an automatic rollback does. The step leads from `view` to `draft`, and
/// from the record `old` to `release`.
pub(super) fn store_undone(view: &State, draft: &Draft, old: &Release, release: &mut Release) {
    let mut review = Review::begin(&Draft::new(view, view.time()));
    for (earlier, member) in old.members.iter().zip(&release.members) {
        let is_restored_now =
            member.state == MemberState::RollingBack && earlier.state != member.state;
        if is_restored_now && let Some(wanted) = &earlier.before {
            review.note_wanted(wanted);
        }
    }

    let sentences: Vec<_> = admission::sentences(&review.finish(draft))
        .iter()
        .map(|sentence| format!("in the rollback of {sentence}"))
        .collect();
    store(view, release, &sentences);
}

/// Returns the mounts that an automatic rollback of the stack of `spec` gives back to services from
/// which the failed release has taken them.
pub(crate) fn returned_mounts(state: &State, spec: &ServiceSpec) -> Vec<Mount> {
    let release = spec.annotations.labels.get(STACK_LABEL).and_then(|stack| active(state, stack));

    release
        .iter()
        .flat_map(|release| &release.members)
        .filter_map(|member| Some(regained(member.spec.as_deref(), member.before.as_deref()?)))
        .flatten()
        .collect()
}

/// Returns the spec that a service gets when its stack returns to `target`, where it had `wanted`.
pub(super) fn admit_restored(state: &State, target: &Release, wanted: &ServiceSpec) -> ServiceSpec {
    let current_spec = |name: &str| service_named(state, name).map(|service| &*service.spec);

    let Some(current) = current_spec(&wanted.annotations.name) else {
        return with_protection_of_successors(state, target, wanted.clone());
    };
    let returned: Vec<_> = target
        .members
        .iter()
        .filter_map(|member| Some(regained(current_spec(&member.name), member.spec.as_deref()?)))
        .flatten()
        .collect();

    admission::admit(state, current, wanted.clone(), Author::Rollback { returned: &returned })
}

/// Lets a service that returns under its earlier name keep the protection that its data has now.
fn with_protection_of_successors(
    state: &State,
    target: &Release,
    mut spec: ServiceSpec,
) -> ServiceSpec {
    for (name, member) in super::start::current_members(state, target.stack()) {
        if target.member(&name).is_none()
            && let Some(successor) = &member.spec
            && !crate::access::gains_privilege(state, successor, &spec)
        {
            keep_protection(successor, &mut spec, Author::ROLLBACK);
        }
    }

    spec
}

/// Returns the writable mounts of `restored` whose data `current` does not write to.
fn regained(current: Option<&ServiceSpec>, restored: &ServiceSpec) -> Vec<Mount> {
    let is_written = |mount: &Mount| {
        let mut current_mounts = current.into_iter().flat_map(mounts_of);
        current_mounts.any(|other| !other.readonly && is_same_data(other, mount))
    };

    mounts_of(restored)
        .iter()
        .filter(|mount| !mount.readonly && !is_written(mount))
        .cloned()
        .collect()
}
