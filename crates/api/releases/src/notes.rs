//! Tells the user what a rollback has left, and what to do about it.

use types::release::{Member, MemberAction, MemberState, Release};

use super::order;

/// Returns the note on a member that is not where the outcome of its release suggests.
pub(super) fn of_member(release: &Release, member: &Member) -> Option<String> {
    let name = &member.name;
    Some(match member.state {
        MemberState::KeptForData => of_kept_service(release, member),
        MemberState::KeptJob if member.action == MemberAction::Remove => {
            format!("job {name} stays removed, because creating it would run it")
        }
        MemberState::KeptJob if !member.error.is_empty() => format!(
            "job {name} has failed, and is stopped until the next deploy; what it did, such as a \
             part of a migration, is not undone"
        ),
        MemberState::KeptJob => format!(
            "job {name} has run in its later version; what it did, such as a migration, is not \
             undone, and it is not run again"
        ),
        MemberState::RollbackFailed => format!(
            "service {name} could not be rolled back, so the earlier version may not work; correct \
             the release, and deploy it again"
        ),
        _ => return None,
    })
}

fn of_kept_service(release: &Release, member: &Member) -> String {
    let name = &member.name;
    let is_kept_dependent = |other: &&Member| {
        other.state == MemberState::KeptForData
            && other.spec.iter().any(|spec| !order::conditions_on(spec, name).is_empty())
    };
    if member.action == MemberAction::Create
        && let Some(dependent) = release.members.iter().find(is_kept_dependent)
    {
        return format!("service {name} was not removed: service {} needs it", dependent.name);
    }

    let advice = if member.error.is_empty() {
        "keep the new image in your compose file"
    } else {
        "read its logs, and then correct the release or restore a backup"
    };
    format!(
        "service {name} was not rolled back: its new image has started on its data, which the \
         earlier image may not be able to read; {advice}"
    )
}
