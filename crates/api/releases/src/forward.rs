//! Advances a release that is being deployed. A manual rollback is such a release too.
//!
//! Each member goes from `Waiting` through `Deploying` to `Deployed` or `Failed`. A deployed member
//! can still fail until the release ends.

use std::collections::BTreeSet;

use admission::writers::Conflict;
use cluster_state::State;
use control_base::lookup::service_named;
use control_base::release_record::close;
use types::message::CHANGE_REJECTED;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use types::{Service, UpdateOrigin};

use super::editor::{Edit, Editor, MemberEdit};
use super::monitor::Verdict;
use super::order::{self, Transition};
use super::snapshots::{self, restore};
use super::watch::Verdicts;
use super::{data, handover, has_member, jobs, routes, tags};

/// Returns the change that a waiting member needs.
pub(super) fn edit(release: &Release, index: usize) -> Option<MemberEdit> {
    let member = &release.members[index];
    if member.state != MemberState::Waiting {
        return None;
    }

    let edit = match (member.spec.clone(), release.origin) {
        (None, _) => Edit::Remove,
        (Some(spec), Origin::Rollback(_)) => Edit::Restore(spec, UpdateOrigin::Asked),
        (Some(spec), Origin::Deploy | Origin::Baseline) => Edit::Deploy(spec),
    };
    Some((index, edit))
}

/// Records the verdicts, makes the changes that are due, and ends the release if it is over.
pub(super) fn advance(editor: &mut Editor<'_>, release: &mut Release, verdicts: &Verdicts) {
    let state = editor.draft.state().clone();
    if let Some(why) = interference(&state, release) {
        release.message = why;
        return finish(editor, release, ReleaseState::Interrupted);
    }

    let mut awaits_job = false;
    if matches!(release.origin, Origin::Rollback(_)) {
        if release.meta.created_at == release.meta.updated_at {
            let specs = release.members.iter().filter_map(|member| member.spec.as_deref());
            tags::restore(editor, release, specs.collect(), &[]);
        }
        awaits_job = jobs::cancel_unfinished(editor, release) && !verdicts.is_overdue;
    }

    match restore::advance(editor, release) {
        restore::Progress::InPlace => {}
        restore::Progress::Restoring => return,
        restore::Progress::Failed => return finish(editor, release, ReleaseState::Failed),
    }

    record_verdicts(&state, release, verdicts);
    if snapshots::required::fail_members(&state, release) && !release.policy.rolls_back {
        return finish(editor, release, ReleaseState::Failed);
    }
    if state_after_failures(release) == ReleaseState::Deploying {
        make_due_changes(editor, release, verdicts);
    }

    let is_under_way = awaits_job
        || snapshots::are_under_way(&state, release)
        || verdicts.is_any_converging()
        || has_member(release, MemberState::Deploying)
        || has_member(release, MemberState::Waiting);
    match state_after_failures(release) {
        ReleaseState::RollingBack => release.state = ReleaseState::RollingBack,
        ReleaseState::Deploying if is_under_way => {}
        ReleaseState::Deploying if !has_member(release, MemberState::Failed) => {
            record_migrations(editor.draft.state(), release);
            finish(editor, release, ReleaseState::Deployed);
        }
        _ => finish(editor, release, ReleaseState::Failed),
    }
}

/// Ends a release with this outcome.
pub(super) fn finish(editor: &mut Editor<'_>, release: &mut Release, outcome: ReleaseState) {
    routes::settle(editor, release);
    close(release, outcome, editor.draft.state().time());
}

/// Returns what somebody else has done to a service that the release is changing.
fn interference(state: &State, release: &Release) -> Option<String> {
    release.members.iter().find_map(|member| {
        let what = match service_named(state, &member.name) {
            None if should_exist(member) => "removed",
            Some(service) if was_changed(release, member, service) => "changed",
            Some(service) if was_stopped(state, release, member, service) => "stopped",
            _ => return None,
        };
        Some(format!("service {} was {what} meanwhile", member.name))
    })
}

fn should_exist(member: &Member) -> bool {
    match member.state {
        MemberState::Deploying | MemberState::Deployed => member.spec.is_some(),
        MemberState::Waiting => member.action != MemberAction::Create,
        _ => false,
    }
}

fn was_changed(release: &Release, member: &Member, service: &Service) -> bool {
    matches!(member.state, MemberState::Deploying | MemberState::Deployed)
        && member.action != MemberAction::Keep
        && member.spec.iter().any(|spec| orchestrator::replaces_tasks(spec, &service.spec))
        && !has_rolled_itself_back(release, service)
}

/// Returns whether somebody has stopped a service that the release or its rollback would start.
fn was_stopped(state: &State, release: &Release, member: &Member, service: &Service) -> bool {
    if member.action == MemberAction::Keep || service.spec.options.stopped.is_none() {
        return false;
    }

    let expected = match member.state {
        // The release itself may have stopped it.
        MemberState::Waiting if handover::gives_up_data(release, member) => return false,
        MemberState::Waiting if restore::is_with_data(state, release) => return false,
        MemberState::Waiting => &member.before,
        _ => &member.spec,
    };
    expected.iter().any(|spec| spec.options.stopped.is_none())
}

/// Returns whether the service's own failure action has rolled it back during the release.
fn has_rolled_itself_back(release: &Release, service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        // Unlike `origin()`, the stated origin remains after the rollback has ended.
        status.stated_origin == Some(UpdateOrigin::Failure)
            && status.started_at > release.meta.created_at
    })
}

fn record_verdicts(state: &State, release: &mut Release, verdicts: &Verdicts) {
    for index in 0..release.members.len() {
        let service = service_named(state, &release.members[index].name);
        let is_undone = service.is_some_and(|service| has_rolled_itself_back(release, service));
        let member = &mut release.members[index];

        // A canary that was held has been rolled back. The next verdict gives the reason.
        if is_undone && member.state == MemberState::Deployed {
            member.state = MemberState::Deploying;
            continue;
        }

        match verdicts.of(index) {
            Some(Verdict::Failed(why) | Verdict::Relapsed(why)) => fail(member, why.clone()),
            Some(Verdict::Converged) if member.action == MemberAction::Keep => {
                member.state = MemberState::Unchanged;
            }
            Some(Verdict::Converged) => member.state = MemberState::Deployed,
            Some(Verdict::Starting | Verdict::Ready) | None => {}
        }
    }
}

fn fail(member: &mut Member, why: String) {
    member.state = MemberState::Failed;
    member.error = why;
}

/// Returns the state that the failures so far lead to, and turns off the rollback if a failed
/// service asks for that.
///
/// A service that the release does not change may have been broken before. Its failure undoes the
/// release only if another service needs it, because otherwise no deploy could succeed in fixing
/// anything else.
fn state_after_failures(release: &mut Release) -> ReleaseState {
    let failed = || release.members.iter().filter(|member| member.state == MemberState::Failed);
    let is_blocked = failed().any(|member| order::is_needed(release, &member.name));
    let is_at_fault = is_blocked || failed().any(|member| member.action != MemberAction::Keep);

    if release.policy.rolls_back
        && let Some(member) = failed().find(|member| member.keeps_failure)
    {
        release.message = format!("the failure_action of service {} says not to", member.name);
        release.policy.rolls_back = false;
    }

    if release.policy.rolls_back && is_at_fault {
        ReleaseState::RollingBack
    } else if is_blocked {
        ReleaseState::Failed
    } else {
        ReleaseState::Deploying
    }
}

/// Makes the changes that wait for nothing.
fn make_due_changes(editor: &mut Editor<'_>, release: &mut Release, verdicts: &Verdicts) {
    if !has_member(release, MemberState::Waiting)
        && !snapshots::are_under_way(editor.draft.state(), release)
    {
        return;
    }

    let state = editor.draft.state().clone();
    let members = release.members.iter();
    let conflicts: Vec<_> =
        members.map(|member| handover::conflicts_of(&state, release, member)).collect();
    let mut held = order::held(&transitions(&state, release, verdicts, &conflicts));
    held.retain(|index| release.members[*index].state == MemberState::Waiting);

    if let Some(first_members) = snapshots::advance(&mut editor.draft, release, &held) {
        let edits = first_members.into_iter().filter_map(|index| edit(release, index)).collect();
        return apply(editor, release, edits, verdicts);
    }

    let due = (0..release.members.len()).filter(|index| !held.contains(index));
    let edits = due.filter_map(|index| edit(release, index)).collect();
    apply(editor, release, edits, verdicts);

    if verdicts.is_overdue {
        for index in held {
            let why = conflicts[index].first().map(Conflict::to_string);
            let why = why.as_deref().unwrap_or("the services that it waits for were not changed");
            fail(&mut release.members[index], format!("{CHANGE_REJECTED}: {why}"));
        }
    } else if !has_member(release, MemberState::Deploying) {
        handover::stop_held_writers(editor, release, &conflicts.concat(), &held);
    }
}

fn transitions<'a>(
    state: &'a State,
    release: &'a Release,
    verdicts: &Verdicts,
    conflicts: &[Vec<Conflict>],
) -> Vec<Transition<'a>> {
    let is_rollback = matches!(release.origin, Origin::Rollback(_));
    let waits_for_health = release.policy.waits_for_health || is_rollback;

    let mut transitions = Vec::new();
    for (index, member) in release.members.iter().enumerate() {
        let is_done = matches!(
            member.state,
            MemberState::Unchanged | MemberState::Deployed | MemberState::KeptJob
        );
        // A dependency need not have passed its monitor period, so that the periods overlap.
        let is_up = is_done
            || member.action == MemberAction::Keep
            || verdicts.of(index) == Some(&Verdict::Ready);

        transitions.push(Transition {
            name: &member.name,
            from: service_named(state, &member.name).map(|service| &*service.spec),
            to: member.spec.as_deref(),
            is_pending: member.state == MemberState::Waiting,
            is_new: member.action == MemberAction::Create,
            is_blocked: !conflicts[index].is_empty(),
            counts_as_healthy: is_up || !waits_for_health,
            counts_as_completed: is_done || is_rollback,
        });
    }
    transitions
}

/// Applies edits so that the old routes keep working. If that is rejected, for example by a quota,
/// applies them as the user wrote them.
fn apply(
    editor: &mut Editor<'_>,
    release: &mut Release,
    edits: Vec<MemberEdit>,
    verdicts: &Verdicts,
) {
    let staying = deferred_removals(release, verdicts);
    let first_edits = edits.iter().filter(|(index, _)| !staying.contains(index)).cloned();
    let interim =
        routes::with_interim_routes(editor.draft.state(), release, first_edits.collect(), &staying);
    let is_interim_applied = editor.apply_all_or_none(release, interim);

    for (index, edit) in &edits {
        release.members[*index].state = match edit {
            Edit::Remove if is_interim_applied && staying.contains(index) => MemberState::Waiting,
            Edit::Remove => MemberState::Deployed,
            _ => MemberState::Deploying,
        };
    }
    if is_interim_applied {
        return;
    }

    for (edit, _) in editor.apply_all(release, edits) {
        let why = editor.explain(release, &edit);
        fail(&mut release.members[edit.0], why);
    }
}

/// Returns the members that are removed only after the others have converged.
fn deferred_removals(release: &Release, verdicts: &Verdicts) -> BTreeSet<usize> {
    let is_unproven = |member: &Member| {
        member.spec.is_some()
            && matches!(member.state, MemberState::Waiting | MemberState::Deploying)
    };
    if !verdicts.is_any_converging() && !release.members.iter().any(is_unproven) {
        return BTreeSet::new();
    }

    let indexes = 0..release.members.len();
    indexes.filter(|index| routes::is_removed_last(release, &release.members[*index])).collect()
}

/// Records which services have run to completion, so that a rollback does not run them again.
fn record_migrations(state: &State, release: &mut Release) {
    for member in &mut release.members {
        if let Some(service) = service_named(state, &member.name)
            && member.state != MemberState::KeptJob
        {
            let is_cancelled = member.runs_once && service.spec.options.stopped.is_some();
            member.runs_once = is_cancelled || data::runs_once(state, service);
        }
    }
}
