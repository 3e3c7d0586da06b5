//! Advances a release that is being deployed.

use std::collections::BTreeSet;

use cluster_state::State;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use types::{Service, UpdateOrigin};

use super::editor::{Edit, Editor, MemberEdit};
use super::monitor::Verdict;
use super::watch::Verdicts;
use super::{close, data, order, service_named, tags};

/// Returns the change that a waiting member needs.
pub(super) fn edit(release: &Release, at: usize) -> Option<MemberEdit> {
    let member = &release.members[at];
    let edit = match (member.spec.clone(), release.origin) {
        _ if member.state != MemberState::Waiting => return None,
        (None, _) => Edit::Remove,
        (Some(spec), Origin::Rollback(_)) => Edit::Restore(spec, UpdateOrigin::Asked),
        (Some(spec), Origin::Deploy | Origin::Baseline) => Edit::Deploy(spec),
    };
    Some((at, edit))
}

/// Records the verdicts, makes the changes that are due, and ends the release if it is over.
pub(super) fn advance(editor: &mut Editor<'_>, release: &mut Release, verdicts: &Verdicts) {
    let (state, now) = (editor.draft.state().clone(), editor.draft.state().time());
    if let Some(why) = interference(&state, release) {
        release.message = why;
        return close(release, ReleaseState::Interrupted, now);
    }
    let is_new = release.meta.created_at == release.meta.updated_at;
    if is_new && matches!(release.origin, Origin::Rollback(_)) {
        let specs = release.members.iter().filter_map(|m| m.spec.as_deref());
        tags::restore(editor, release, specs.collect(), &[]);
    }
    let ready = record_verdicts(&state, release, verdicts);
    if after_failures(release) == ReleaseState::Deploying {
        send(editor, release, &ready);
    }
    let has = |release: &Release, state| release.members.iter().any(|m| m.state == state);
    match after_failures(release) {
        ReleaseState::RollingBack => release.state = ReleaseState::RollingBack,
        ReleaseState::Deploying if has(release, MemberState::Deploying) => {}
        ReleaseState::Deploying if !has(release, MemberState::Failed) => {
            if !has(release, MemberState::Waiting) {
                succeed(editor.draft.state(), release);
            }
        }
        _ => close(release, ReleaseState::Failed, now),
    }
}

/// Returns what somebody else has done to a service that the release is changing.
fn interference(state: &State, release: &Release) -> Option<String> {
    release.members.iter().find_map(|member| {
        let is_sent = matches!(member.state, MemberState::Deploying | MemberState::Deployed);
        let what = match (service_named(state, &member.name), &member.spec) {
            (None, Some(_)) if is_sent => "removed",
            (None, _) if member.state == MemberState::Waiting => {
                (member.action != MemberAction::Create).then_some("removed")?
            }
            (Some(service), Some(spec))
                if is_sent
                    && member.action != MemberAction::Keep
                    && orchestrator::replaces_tasks(spec, &service.spec)
                    && !has_rolled_itself_back(release, service) =>
            {
                "changed"
            }
            (Some(service), _) if was_stopped(member, service) => "stopped",
            _ => return None,
        };
        Some(format!("service {} was {what} meanwhile", member.name))
    })
}

/// Returns whether somebody has stopped a service that the release or its rollback would start.
fn was_stopped(member: &Member, service: &Service) -> bool {
    let known = match member.state {
        MemberState::Waiting => &member.before,
        _ => &member.spec,
    };
    member.action != MemberAction::Keep
        && service.spec.options.stopped.is_some()
        && known.iter().any(|spec| spec.options.stopped.is_none())
}

/// Returns whether the service's own failure action has rolled it back during the release.
fn has_rolled_itself_back(release: &Release, service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        status.origin() == Some(UpdateOrigin::Failure)
            && status.started_at > release.meta.created_at
    })
}

/// Records the verdicts, and returns the members whose tasks all run.
fn record_verdicts(state: &State, release: &mut Release, verdicts: &Verdicts) -> BTreeSet<usize> {
    let mut ready = BTreeSet::new();
    for at in 0..release.members.len() {
        let service = service_named(state, &release.members[at].name);
        let is_undone = service.is_some_and(|service| has_rolled_itself_back(release, service));
        let member = &mut release.members[at];
        match verdicts.get(&at) {
            Some(Verdict::Failed(why)) => fail(member, why.clone()),
            Some(Verdict::Converged) if member.action == MemberAction::Keep => {
                member.state = MemberState::Unchanged;
            }
            Some(Verdict::Converged) => member.state = MemberState::Deployed,
            Some(Verdict::Ready) => _ = ready.insert(at),
            // A canary that was held has been rolled back. The next verdict gives the reason.
            None if is_undone && member.state == MemberState::Deployed => {
                member.state = MemberState::Deploying;
            }
            Some(Verdict::Starting) | None => {}
        }
    }
    ready
}

fn fail(member: &mut Member, why: String) {
    (member.state, member.error) = (MemberState::Failed, why);
}

/// Returns the state that the failures so far lead to.
///
/// A service that the release does not change may have been broken before. Its failure undoes the
/// release only if another service needs it, because otherwise no deploy could succeed in fixing
/// anything else.
fn after_failures(release: &mut Release) -> ReleaseState {
    let all = 0..release.members.len();
    let failed = all.filter(|at| release.members[*at].state == MemberState::Failed);
    let failed: Vec<_> = failed.collect();
    let is_blocked = failed.iter().any(|at| order::is_needed(release, *at));
    let members = || failed.iter().map(|at| &release.members[*at]);
    let is_caused = is_blocked || members().any(|m| m.action != MemberAction::Keep);
    let kept = members().find(|m| m.keeps_failure).map(|m| m.name.clone());
    if let Some(name) = kept.filter(|_| release.policy.rolls_back) {
        release.policy.rolls_back = false;
        release.message = format!("the failure_action of service {name} says not to");
    }
    match (release.policy.rolls_back && is_caused, is_blocked) {
        (true, _) => ReleaseState::RollingBack,
        (false, true) => ReleaseState::Failed,
        (false, false) => ReleaseState::Deploying,
    }
}

/// Makes the changes that wait for nothing.
fn send(editor: &mut Editor<'_>, release: &mut Release, ready: &BTreeSet<usize>) {
    if !(release.members.iter()).any(|member| member.state == MemberState::Waiting) {
        return;
    }
    let held = order::held(release, ready);
    let due = (0..release.members.len()).filter(|at| !held.contains(at));
    let edits: Vec<_> = due.filter_map(|at| edit(release, at)).collect();
    for (at, edit) in &edits {
        release.members[*at].state = match edit {
            Edit::Remove => MemberState::Deployed,
            Edit::Deploy(_) | Edit::Restore(..) => MemberState::Deploying,
        };
    }
    for (edit, _) in editor.apply_all(release, edits) {
        let why = editor.explain(release, &edit);
        fail(&mut release.members[edit.0], why);
    }
}

fn succeed(state: &State, release: &mut Release) {
    for member in &mut release.members {
        if let Some(service) = service_named(state, &member.name)
            && member.state != MemberState::KeptJob
        {
            member.runs_once = data::runs_once(state, service);
        }
    }
    close(release, ReleaseState::Deployed, state.time());
}
