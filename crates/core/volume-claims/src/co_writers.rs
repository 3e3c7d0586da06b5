//! Finds the services that write to one volume on purpose, because one release had both.
//!
//! The release keeper lets only those overlap. The dispatcher names them to the node, so that a web
//! server does not wait for a worker that is finishing its job. See `design/releases.md`.

use cluster_state::State;
use types::ServiceSpec;
use types::assignment::CoWriter;
use types::naming::STACK_LABEL;
use types::release::{Member, MemberAction, Origin, Release, ReleaseState};

use crate::continuity::{Place, holds_data, mounts_of, writes};

/// Returns the other services that the newest release of its stack lets write beside a spec.
pub fn of<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<CoWriter<'a>> {
    let mut written = mounts_of(spec)
        .iter()
        .enumerate()
        .filter(|(_, mount)| !mount.readonly && holds_data(mount))
        .peekable();
    if written.peek().is_none() {
        return Vec::new();
    }
    let Some(release) = newest_release(view, spec) else {
        return Vec::new();
    };

    let name = spec.annotations.name.as_str();
    let mut found = Vec::new();
    for (mount_index, mount) in written {
        let place = Place::of(mount);
        for other in release.members.iter().filter(|other| other.name != name) {
            if one_release_had_both(view, release, [name, &other.name], &place) {
                found.push(CoWriter { mount_index, service: &other.name });
            }
        }
    }
    found
}

/// Returns the newest release of the stack that a spec belongs to.
pub fn newest_release<'a>(view: &'a State, spec: &ServiceSpec) -> Option<&'a Release> {
    let stack = spec.annotations.labels.get(STACK_LABEL)?;
    view.releases_of(stack).into_iter().next().map(|release| &**release)
}

/// Returns whether the user has asked for two services to write to a place together. A stopped
/// service does not count: it may be what remains of a rename.
pub fn one_release_had_both(
    state: &State,
    current: &Release,
    names: [&str; 2],
    place: &Place,
) -> bool {
    let has_both = |release: &Release, spec_of: fn(&Member) -> Option<&ServiceSpec>| {
        names.iter().all(|name| {
            let spec = release.member(name).and_then(spec_of);
            spec.is_some_and(|spec| spec.options.stopped.is_none() && writes(spec, place))
        })
    };

    if current.origin == Origin::Deploy {
        return has_both(current, spec_after) || has_both(current, spec_before);
    }

    // The members of a manual rollback include services that its target did not have.
    let history = state.releases_of(current.stack());
    has_both(current, spec_after)
        && history
            .iter()
            .any(|release| release.state == ReleaseState::Deployed && has_both(release, spec_after))
}

fn spec_after(member: &Member) -> Option<&ServiceSpec> {
    member.spec.as_deref()
}

/// Returns the spec that a member had before its release, while that is under way.
pub fn spec_before(member: &Member) -> Option<&ServiceSpec> {
    if member.action == MemberAction::Keep { spec_after(member) } else { member.before.as_deref() }
}
