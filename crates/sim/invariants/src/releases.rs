//! Invariants of releases: their outcome is true (D1), they do not interleave (D2), and a rollback
//! runs no job (D3).

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Change, Commit, Diff, State};
use types::id::ReleaseId;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use types::{Service, ServiceSpec};

use crate::slots::workload_differs;
use crate::{Verdict, must};

/// The services that something other than a release has changed while that release was under way.
#[derive(Debug, Clone, Default)]
pub(crate) struct Interference(BTreeSet<(ReleaseId, String)>);

/// Returns whether a release has made a transaction.
pub(crate) fn is_of_release(commit: &Commit) -> bool {
    let mut changes = commit.changes.iter();
    changes.any(|change| matches!(change, Change::Release(_)))
}

fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    state.services().by_name(name).next()
}

fn runs(state: &State, name: &str, spec: Option<&ServiceSpec>) -> bool {
    match (named(state, name), spec) {
        (Some(service), Some(spec)) => !workload_differs(&service.spec, spec),
        (service, spec) => service.is_none() && spec.is_none(),
    }
}

/// Returns whether a service runs its earlier spec, with the mounts that the release had added. It
/// may also keep its placement, so that its tasks can reach that data.
fn is_restored_with_new_mounts(state: &State, member: &Member) -> bool {
    let (Some(service), Some(before)) = (named(state, &member.name), &member.before) else {
        return false;
    };
    let mut expected = ServiceSpec::clone(before);
    let released = member.spec.as_ref().and_then(|spec| spec.task.container());
    let (Some(restored), Some(released)) = (expected.task.container_mut(), released) else {
        return false;
    };

    let mut added = released.mounts.clone();
    added.retain(|mount| restored.mounts.iter().all(|old| old.target != mount.target));
    if added.is_empty() {
        return false;
    }

    restored.mounts.extend(added);
    expected.task.placement.clone_from(&service.spec.task.placement);
    !workload_differs(&service.spec, &expected)
}

impl Interference {
    /// Checks one transaction.
    pub(crate) fn check(&mut self, (before, after): (&State, &State), commit: &Commit) -> Verdict {
        for change in &commit.changes {
            match change {
                Change::Service(diff) if !is_of_release(commit) => self.record(after, diff),
                Change::Release(diff) => {
                    let (old, Some(new)) = (&diff.old, &diff.new) else {
                        continue;
                    };
                    is_alone(after, new)?;
                    if let Some(old) = old {
                        runs_no_job((before, after), old)?;
                        self.outcome_is_true(after, old, new)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn record(&mut self, after: &State, diff: &Diff<Service>) {
        let both = diff.old.as_ref().zip(diff.new.as_ref());
        if both.is_none_or(|(old, new)| workload_differs(&old.spec, &new.spec)) {
            let name = &diff.latest().spec.annotations.name;
            let active = after.releases().iter().filter(|r| r.is_active());
            self.0.extend(active.map(|release| (release.id, name.clone())));
        }
    }

    /// D1: a release ends with all its services on it or all as they were before, or says which are
    /// not, and why.
    fn outcome_is_true(&self, after: &State, old: &Release, new: &Release) -> Verdict {
        if new.is_active() {
            return Ok(());
        }
        let (stack, number) = (new.stack(), new.number);
        must!(old.is_active(), "D1", "release {number} of {stack} changes after its end");
        let has_cause = |m: &Member| !m.error.is_empty() || m.state == MemberState::RollbackFailed;
        must!(
            new.state == ReleaseState::Deployed
                || !new.message.is_empty()
                || new.members.iter().any(has_cause),
            "D1",
            "release {number} of {stack} is {:?} without a reason",
            new.state
        );
        for (had, member) in old.members.iter().zip(&new.members) {
            let name = &member.name;
            let has_volume = |spec: &Arc<ServiceSpec>| {
                (spec.task.container()).is_some_and(|container| !container.mounts.is_empty())
            };
            let holds = match (new.state, member.state) {
                _ if member.action == MemberAction::Keep => true,
                (_, MemberState::KeptJob) => member.runs_once,
                (ReleaseState::RolledBack, MemberState::KeptForData) if has_cause(member) => false,
                (_, MemberState::KeptForData) => {
                    member.spec.as_ref().is_some_and(has_volume) || is_needed_by_kept(new, name)
                }
                _ if self.0.contains(&(new.id, name.clone())) => true,
                (ReleaseState::Deployed, _) => runs(after, name, member.spec.as_deref()),
                (ReleaseState::RolledBack, MemberState::Waiting) if member.runs_once => true,
                (ReleaseState::RolledBack, _) => {
                    runs(after, name, had.before.as_deref())
                        || is_restored_with_new_mounts(after, had)
                }
                _ => true,
            };
            must!(
                holds,
                "D1",
                "release {number} of {stack} is {:?}, but service {name} ({:?}) is not",
                new.state,
                member.state
            );
        }
        Ok(())
    }
}

fn is_needed_by_kept(release: &Release, name: &str) -> bool {
    release
        .members
        .iter()
        .filter(|member| member.state == MemberState::KeptForData)
        .flat_map(|member| &member.spec)
        .any(|spec| spec.options.depends_on.iter().any(|dependency| dependency.service == name))
}

/// D2: only the newest release of a stack is under way.
fn is_alone(after: &State, release: &Release) -> Verdict {
    let stack = release.stack();
    let releases = after.releases_of(stack);
    must!(
        !releases.iter().skip(1).any(|older| older.is_active()),
        "D2",
        "two releases of {stack} are under way"
    );
    Ok(())
}

/// D3: a rollback starts no run of a job. A job that it leaves stopped gets no tasks.
fn runs_no_job((before, after): (&State, &State), old: &Release) -> Verdict {
    let is_rollback =
        old.state == ReleaseState::RollingBack || matches!(old.origin, Origin::Rollback(_));
    for member in &old.members {
        let run = |state| Some(named(state, &member.name)?.job_status?.iteration);
        let is_deployed_now = !is_rollback && member.state == MemberState::Waiting;
        let is_cancelled =
            named(after, &member.name).is_some_and(|job| job.spec.options.stopped.is_some());
        must!(
            is_deployed_now || is_cancelled || run(after).is_none() || run(after) == run(before),
            "D3",
            "release {} of {} runs job {} again",
            old.number,
            old.stack(),
            member.name
        );
    }
    Ok(())
}
