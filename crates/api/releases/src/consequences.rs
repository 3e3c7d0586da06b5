//! Passes releases through the admission check, and keeps its answer in the history.

use admission::returned_data::{regained, take_over_protection};
use admission::{Author, Data, Effect, Review};
use cluster_state::{Draft, State};
use control_base::lookup::service_named;
use types::ServiceSpec;
use types::release::{MemberState, Release};

use super::stack::current_members;

/// The number of sentences that a release stores, including those of its rollback.
const STORED_MAX: usize = 80;

/// Adds sentences to the history.
pub(super) fn store(release: &mut Release, sentences: &[String]) {
    release.consequences.extend_from_slice(sentences);
    release.consequences.truncate(STORED_MAX);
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

    let mut consequences = review.finish(draft);
    consequences.retain(|consequence| match &consequence.effect {
        Effect::DataLeft { data, successor: None, .. } | Effect::ProtectionEnded(data, _) => {
            !returns_in_later_step(draft.state(), release, data)
        }
        // The rollback has found that the earlier image may return.
        effect => !effect.is_about_image(),
    });

    let sentences: Vec<_> = admission::sentences(&consequences)
        .iter()
        .map(|sentence| format!("in the rollback of {sentence}"))
        .collect();
    store(release, &sentences);
}

/// Returns whether an automatic rollback has yet to give data back to a service. That service waits
/// for the last writer to stop, so nobody mounts the data in between.
fn returns_in_later_step(state: &State, release: &Release, data: &Data) -> bool {
    let mut members =
        release.members.iter().filter(|member| member.state != MemberState::RollbackFailed);
    members.any(|member| {
        let current = service_named(state, &member.name).map(|service| &*service.spec);
        let mut mounts = member.before.iter().flat_map(|before| regained(current, before));
        mounts.any(|mount| Data::of(&mount) == *data)
    })
}

/// Returns the spec that a service gets when its stack returns to `target`, where it had `wanted`.
pub(super) fn admit_restored(state: &State, target: &Release, wanted: &ServiceSpec) -> ServiceSpec {
    let current_spec = |name: &str| service_named(state, name).map(|service| &*service.spec);
    let name = &wanted.annotations.name;

    let restored_stack: Vec<_> =
        target.members.iter().filter_map(|member| member.spec.as_deref()).collect();
    let mut wanted = wanted.clone();
    for member in current_members(state, target.stack()).values() {
        if let Some(holder) = &member.spec
            && !privileges::escalation::gains_privilege(state, holder, &wanted)
        {
            take_over_protection(state, holder, &mut wanted, &restored_stack);
        }
    }

    let Some(current) = current_spec(name) else {
        return wanted;
    };
    let returned: Vec<_> = target
        .members
        .iter()
        .filter_map(|member| Some(regained(current_spec(&member.name), member.spec.as_deref()?)))
        .flatten()
        .collect();

    admission::complete_spec(state, current, wanted, Author::Rollback { returned: &returned })
}
