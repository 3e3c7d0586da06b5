//! Passes a volume from one service to another, under the rule of [`writers`].
//!
//! Normally the release removes or updates the old writer, and the new one waits for its tasks to
//! end. If the change of the old writer waits too, as when two services swap their volumes, the old
//! writer is stopped until its turn.

use std::collections::BTreeSet;

use admission::writers;
use admission::writers::Conflict;
use cluster_state::State;
use control_base::error::ControlError;
use control_base::release_record::write_same_place;
use types::release::{Member, MemberAction, MemberState, Origin, Release};
use volume_claims::continuity::{Place, writes, written_places};

use super::Result;
use super::editor::{Edit, Editor};

/// Refuses a release that would add a second writer to a volume, beside one that it leaves there.
pub(super) fn check(state: &State, release: &Release) -> Result<()> {
    let is_lasting = |conflict: &Conflict| {
        let spec = release.member(&conflict.writer).and_then(|writer| writer.spec.as_deref());
        !conflict.is_stopping && spec.is_some_and(|spec| writes(spec, &conflict.place))
    };

    for member in &release.members {
        if let Some(conflict) = conflicts_of(state, release, member).into_iter().find(is_lasting) {
            return Err(ControlError::Precondition(format!(
                "service {}: {conflict}\nhint: remove service {} first; its volumes stay",
                member.name, conflict.writer
            )));
        }
    }
    check_repeated_rename(state, release)
}

/// Refuses a deploy that repeats a rename, and does not mention the old service. The rollback may
/// have created that service again after the client had looked for orphans.
fn check_repeated_rename(state: &State, release: &Release) -> Result<()> {
    if release.origin != Origin::Deploy {
        return Ok(());
    }

    let history = state.releases_of(release.stack());
    let last_action = |member: &Member| Some(history.first()?.member(&member.name)?.action);
    let has_returned = |member: &&Member| {
        member.state == MemberState::Unchanged && last_action(member) == Some(MemberAction::Remove)
    };
    let is_created_again = |member: &&Member| {
        member.action == MemberAction::Create && last_action(member) == Some(MemberAction::Create)
    };

    for old in release.members.iter().filter(has_returned) {
        let mut created = release.members.iter().filter(is_created_again);
        if let Some(new) = created.find(|new| write_same_place(old, new)) {
            return Err(ControlError::Precondition(format!(
                "a rollback has restored service {}, which writes to the data of service {}\n\
                 hint: deploy again with --remove-orphans or --prune",
                old.name, new.name
            )));
        }
    }
    Ok(())
}

/// Returns the writers that a member waits for before it gets its spec.
pub(super) fn conflicts_of(state: &State, release: &Release, member: &Member) -> Vec<Conflict> {
    match &member.spec {
        Some(spec) if member.state == MemberState::Waiting => {
            writers::conflicts(state, release, spec)
        }
        _ => Vec::new(),
    }
}

/// Returns whether a release takes a volume from a member that another member writes to afterwards.
pub(super) fn gives_up_data(release: &Release, member: &Member) -> bool {
    let has_place = |member: &Member, place: &Place| {
        member.spec.as_deref().is_some_and(|spec| writes(spec, place))
    };
    member.before.iter().flat_map(|before| written_places(before)).any(|place| {
        !has_place(member, &place) && release.members.iter().any(|other| has_place(other, &place))
    })
}

/// Stops the writers in `conflicts` whose own changes must wait. `held` has the indexes of the
/// members whose changes wait.
pub(super) fn stop_held_writers(
    editor: &mut Editor<'_>,
    release: &Release,
    conflicts: &[Conflict],
    held: &BTreeSet<usize>,
) {
    let is_in_the_way = |index: &usize| {
        let name = &release.members[*index].name;
        conflicts.iter().any(|conflict| !conflict.is_stopping && conflict.writer == *name)
    };
    let stops = held.iter().copied().filter(is_in_the_way).map(|index| (index, Edit::Stop));

    // If a stop is rejected, the new writer keeps waiting until the release's deadline.
    editor.apply_all(release, stops.collect());
}
