//! Finds the release that is under way, and ends it. Other features interrupt releases too.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Draft, State};
use types::Timestamp;
use types::release::{Member, Release, ReleaseState};
use volume_claims::continuity::{writes, written_places};

use crate::{Result, crud, registry_login};

/// Returns the release of a stack that is under way. Only the newest one can be.
pub fn active<'a>(state: &'a State, stack: &str) -> Option<&'a Arc<Release>> {
    let newest = state.releases_of(stack).first().copied();
    newest.filter(|release| release.is_active())
}

/// Ends a release. The history keeps neither registry logins nor the specs from before.
pub fn close(release: &mut Release, state: ReleaseState, now: Timestamp) {
    (release.state, release.finished_at) = (state, now);
    let sharing = sharing_writers(release);

    for Member { name, spec, before, .. } in &mut release.members {
        (*spec, *before) = (spec.as_ref().map(registry_login::hidden), None);

        // A stop by hand is not part of a release, unless it kept a second writer from a volume.
        if let Some(spec) = spec
            && spec.options.stopped.is_some()
            && !sharing.contains(name)
        {
            Arc::make_mut(spec).options.stopped = None;
        }
    }
}

/// Ends the release of a stack that is under way, and leaves its services as they are.
pub fn interrupt(draft: &mut Draft, stack: &str, why: &str) -> Result<()> {
    let Some(active) = active(draft.state(), stack) else {
        return Ok(());
    };
    let mut release = Release::clone(active);
    why.clone_into(&mut release.message);
    close(&mut release, ReleaseState::Interrupted, draft.state().time());
    crud::run(draft, Action::Update(release.into()))
}

/// Returns the names of the members, except migrations, that write to a volume of another member.
pub fn sharing_writers(release: &Release) -> BTreeSet<String> {
    let shares_data = |member: &&Member| {
        release
            .members
            .iter()
            .any(|other| other.name != member.name && write_same_place(member, other))
    };

    let services = release.members.iter().filter(|member| !member.runs_once);
    services.filter(shares_data).map(|member| member.name.clone()).collect()
}

/// Returns whether the specs that a release gives two services write to the same data.
pub fn write_same_place(left: &Member, right: &Member) -> bool {
    let mut places = left.spec.iter().flat_map(|spec| written_places(spec));
    places.any(|place| right.spec.as_deref().is_some_and(|spec| writes(spec, &place)))
}
