//! Decides which settings of its project a release stores. See `design/releases.md`.

use cluster_state::State;
use control_base::project_settings;
use types::project_settings::ProjectSettings;
use types::release::{Member, MemberAction, Release};
use wire::swarm::v1 as pb;

/// Returns the checksum of a project's settings.
pub fn checksum(state: &State, stack: &str) -> u32 {
    project_settings::of(state, stack).checksum()
}

/// Returns whether a project has releases, and all of them have stored its settings.
pub fn are_in_all_releases(state: &State, stack: &str) -> bool {
    let releases = state.releases_of(stack);
    !releases.is_empty() && releases.iter().all(|release| release.settings.is_some())
}

/// Returns the settings of a deploy. Every client labels the services that it deploys with them.
pub(super) fn of_deploy(
    state: &State,
    request: &pb::StartReleaseRequest,
    members: &[Member],
) -> ProjectSettings {
    // A deploy can keep a service that differs from its file, so the specs that it sends decide.
    // They are the first members.
    let mut deployed: Vec<_> = members.iter().take(request.services.len()).collect();
    if deployed.is_empty() {
        deployed.extend(members.iter().filter(|member| request.unchanged.contains(&member.name)));
    }

    if deployed.is_empty() {
        return project_settings::of(state, &request.stack);
    }
    from_members(deployed)
}

/// Returns the settings of a rollback to `target`.
pub(super) fn of_rollback(target: &Release) -> ProjectSettings {
    // Stored by 0.6.0 or earlier, a release has them only in the services that it has changed.
    let from_labels = || {
        let is_changed =
            |member: &&Member| matches!(member.action, MemberAction::Create | MemberAction::Update);
        let mut deployed: Vec<_> = target.members.iter().filter(is_changed).collect();
        if deployed.is_empty() {
            deployed.extend(&target.members);
        }
        from_members(deployed)
    };
    target.settings.clone().unwrap_or_else(from_labels)
}

fn from_members(members: Vec<&Member>) -> ProjectSettings {
    let specs = members.into_iter().filter_map(|member| member.spec.as_deref());
    ProjectSettings::from_services(specs.map(|spec| &spec.annotations.labels))
}
