//! What the overview says about the releases of stacks.

use std::collections::BTreeSet;

use cluster_state::State;
use types::release::{Release, ReleaseState};
use types::{ServiceId, ServiceSpec};
use wire::swarm::v1 as pb;

/// Summarizes the stacks of these services.
pub(super) fn of(state: &State, services: &[pb::ServiceSummary]) -> Vec<pb::StackSummary> {
    let names: BTreeSet<_> = services.iter().map(|service| service.stack.as_str()).collect();
    let summary = |name: &str| {
        let kept = state.releases_of(name);
        let current = kept.iter().find(|release| release.state == ReleaseState::Deployed);
        let preview = state.stack(name).and_then(|stack| stack.preview());
        Some(pb::StackSummary {
            preview_of: preview.map(|preview| preview.parent.clone()).unwrap_or_default(),
            name: name.to_owned(),
            newest: Some(release_summary(state, kept.first()?)),
            current: current.map(|release| release_summary(state, release)),
        })
    };
    names.into_iter().filter_map(summary).collect()
}

fn release_summary(state: &State, release: &Release) -> pb::ReleaseSummary {
    pb::ReleaseSummary {
        number: release.number,
        state: pb::ReleaseState::from(release.state).into(),
        revision: release.revision.clone(),
        started_at_ns: state.wall_time(release.meta.created_at).0,
    }
}

/// Finds the services whose tasks differ from those of the release that their stack runs. After a
/// release that is unfinished or has failed, it is unknown what a stack should run.
pub(super) fn changed_by_hand(state: &State) -> BTreeSet<ServiceId> {
    let stacks: BTreeSet<_> = state.releases().iter().map(|release| release.stack()).collect();
    let mut changed = BTreeSet::new();

    for stack in stacks {
        let kept = state.releases_of(stack);
        let applied = kept.iter().find(|release| release.state != ReleaseState::RolledBack);
        let Some(applied) = applied.filter(|release| release.state == ReleaseState::Deployed)
        else {
            continue;
        };

        // A rollback leaves a migration as it is.
        for member in applied.members.iter().filter(|member| !member.runs_once) {
            if let Some(service) = state.services().by_name(&member.name).next()
                && let Some(released) = &member.spec
                && differs(released, &service.spec)
            {
                changed.insert(service.id);
            }
        }
    }
    changed
}

fn differs(released: &ServiceSpec, running: &ServiceSpec) -> bool {
    if released == running {
        return false;
    }

    // A restart changes nothing that a rollback could undo.
    let mut released = released.clone();
    released.task.force_update = running.task.force_update;
    spec_diff::replaces_tasks(&released, running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_not_a_change_by_hand_but_a_new_variable_is() {
        let released = ServiceSpec::default();
        let mut running = released.clone();
        running.task.force_update += 1;
        assert!(!differs(&released, &running));

        running.task.container_mut().unwrap().env.push("A=1".to_owned());
        assert!(differs(&released, &running));
    }
}
