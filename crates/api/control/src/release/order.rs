//! The order in which the services of a release are changed.
//!
//! The allocator enforces dependencies only for the first tasks of a service. An update that
//! depends on a job, such as a migration, must therefore be held back until the job has completed.

use std::collections::BTreeSet;

use types::options::DependencyCondition;
use types::release::{Member, MemberAction, MemberState, Origin, Release};

/// Returns the services of the release that a member depends on, by their indexes.
fn dependencies<'a>(
    release: &'a Release,
    member: &'a Member,
) -> impl Iterator<Item = (usize, DependencyCondition)> {
    let wanted = member.spec.iter().flat_map(|spec| &spec.options.depends_on);
    wanted.filter_map(|wanted| {
        let mut members = release.members.iter();
        let at = members.position(|other| other.name == wanted.service)?;
        Some((at, wanted.condition))
    })
}

/// Returns the members whose change must wait. `ready` has those whose new tasks all run. They need
/// not have passed their monitor period, so that the periods of a release overlap.
pub(super) fn held(release: &Release, ready: &BTreeSet<usize>) -> BTreeSet<usize> {
    let mut held = BTreeSet::new();
    if release.origin != Origin::Deploy {
        return held;
    }
    let is_gate = |member: &Member, (at, condition): (usize, DependencyCondition)| {
        let other = &release.members[at];
        let is_done = matches!(other.state, MemberState::Unchanged | MemberState::Deployed);
        // If both services are new, the allocator enforces the dependency.
        let are_new = member.action == MemberAction::Create && other.action == MemberAction::Create;
        let is_awaited = match condition {
            DependencyCondition::Completed => true,
            DependencyCondition::Healthy => {
                release.policy.waits_for_health
                    && other.action != MemberAction::Keep
                    && !ready.contains(&at)
            }
            DependencyCondition::Started => false,
        };
        member.state == MemberState::Waiting && is_awaited && !is_done && !are_new
    };
    loop {
        let must_wait = |at: &usize| {
            let member = &release.members[*at];
            let mut edges = dependencies(release, member);
            edges.any(|edge| is_gate(member, edge) || held.contains(&edge.0))
        };
        let found: BTreeSet<_> = (0..release.members.len()).filter(must_wait).collect();
        if found == held {
            return held;
        }
        held = found;
    }
}

/// Returns whether a service that has not converged needs the one at index `at` to work.
pub(super) fn is_needed(release: &Release, at: usize) -> bool {
    let is_open = |m: &&Member| matches!(m.state, MemberState::Waiting | MemberState::Deploying);
    let open = release.members.iter().filter(is_open);
    open.flat_map(|member| dependencies(release, member))
        .any(|edge| edge.0 == at && edge.1 != DependencyCondition::Started)
}
