//! Undoes a release that has failed.
//!
//! Each step plans the rest of the rollback from the current state (see [`plan`]), and makes the
//! changes that are due in the order of a deploy. The release ends as `RolledBack` only if the old
//! version can work. See `design/releases.md`.

mod plan;
mod split;

use std::collections::BTreeSet;

use cluster_state::State;
use control_base::lookup::service_named;
use types::release::{Member, MemberState, Release, ReleaseState};
use types::{Service, UpdateOrigin};

use self::plan::{Fate, Plan};
use super::editor::{Edit, Editor};
use super::forward::finish;
use super::monitor::Verdict;
use super::order::{self, Transition};
use super::watch::Verdicts;
use super::{handover, has_member, image_of, tags};

/// Records the verdicts, restores the services that are due, and ends the release if it is over.
pub(super) fn advance(editor: &mut Editor<'_>, release: &mut Release, verdicts: &Verdicts) {
    let state = editor.draft.state().clone();
    for (index, member) in release.members.iter_mut().enumerate() {
        record_verdict(&state, member, verdicts.of(index));
    }

    let plan = Plan::new(&state, release, verdicts);
    let held = held_members(&state, release, &plan, verdicts);
    let is_undecided = plan.fates.iter().any(|fate| matches!(fate, Fate::Undecided));

    restore_tags(editor, release, &plan);
    handover::stop_held_writers(editor, release, &plan.conflicts.concat(), &held);
    carry_out(editor, release, plan.fates, &held);

    if held.is_empty() && !is_undecided && !has_member(release, MemberState::RollingBack) {
        let mut outcome = outcome(release);
        if let Some(why) = split::describe(release) {
            release.message = why;
            outcome = ReleaseState::Failed;
        }
        finish(editor, release, outcome);
    }
}

fn outcome(release: &Release) -> ReleaseState {
    let is_broken = |member: &Member| match member.state {
        MemberState::RollbackFailed => true,
        MemberState::KeptForData => !member.error.is_empty(),
        _ => false,
    };
    if release.members.iter().any(is_broken) {
        ReleaseState::Failed
    } else {
        ReleaseState::RolledBack
    }
}

fn record_verdict(state: &State, member: &mut Member, verdict: Option<&Verdict>) {
    let Some(service) = service_named(state, &member.name) else {
        if member.state == MemberState::RollingBack {
            fail(member, "the service was removed");
        }
        return;
    };

    match (member.state, verdict) {
        (MemberState::Deploying, Some(Verdict::Converged)) => member.state = MemberState::Deployed,
        (MemberState::Deploying, Some(Verdict::Failed(why))) => {
            member.state = MemberState::Failed;
            member.error.clone_from(why);
        }
        (MemberState::RollingBack, Some(Verdict::Failed(why))) if !has_restored_itself(service) => {
            fail(member, why);
        }
        (MemberState::RollingBack, Some(Verdict::Converged | Verdict::Failed(_))) => {
            member.state = if has_new_image(member, service) {
                MemberState::KeptForData
            } else {
                MemberState::RolledBack
            };
        }
        _ => {}
    }
}

/// Whether a service was rolled back by its own failure action. It then still reports the failure
/// of the update, which must not be taken for a failure of the rollback.
fn has_restored_itself(service: &Service) -> bool {
    service.previous_spec.is_none()
        && service.update_status.as_ref().is_some_and(|status| status.state.is_over())
}

/// Whether the release changes a service's image, and the service has the new one now.
fn has_new_image(member: &Member, service: &Service) -> bool {
    let image = Some(image_of(&service.spec));
    member.spec.as_deref().map(image_of) == image && member.before.as_deref().map(image_of) != image
}

fn fail(member: &mut Member, why: &str) {
    let separator = if member.error.is_empty() { "" } else { "; " };
    member.error = format!("{}{separator}its rollback failed: {why}", member.error);
    member.state = MemberState::RollbackFailed;
}

/// Returns the members that get their spec in a later step.
fn held_members(
    state: &State,
    release: &Release,
    plan: &Plan,
    verdicts: &Verdicts,
) -> BTreeSet<usize> {
    let mut transitions = Vec::new();
    for (index, (member, fate)) in release.members.iter().zip(&plan.fates).enumerate() {
        let current = service_named(state, &member.name).map(|service| &*service.spec);
        let is_undecided = matches!(fate, Fate::Undecided);
        let is_starting = (member.state == MemberState::RollingBack || is_undecided)
            && verdicts.of(index) == Some(&Verdict::Starting);

        transitions.push(Transition {
            name: &member.name,
            from: current,
            to: match fate {
                Fate::Remove | Fate::Undecided => member.before.as_deref(),
                _ => fate.spec().or(current),
            },
            is_pending: fate.spec().is_some(),
            is_new: current.is_none(),
            is_blocked: !plan.conflicts[index].is_empty(),
            counts_as_healthy: fate.spec().is_none() && !is_starting,
            counts_as_completed: true,
        });
    }

    // A member that is undecided still has the ports and routes that it has taken from others.
    let is_undecided = |index: &usize| matches!(plan.fates[*index], Fate::Undecided);
    let undecided: Vec<_> = (0..transitions.len()).filter(is_undecided).collect();
    for (index, fate) in plan.fates.iter().enumerate() {
        let Some(spec) = fate.spec() else { continue };
        transitions[index].is_blocked |=
            undecided.iter().any(|other| transitions[*other].frees_address_for(spec));
    }

    let mut held = order::held(&transitions);
    held.retain(|index| transitions[*index].is_pending);

    // Changes that wait only for each other are made together.
    let can_advance = transitions.iter().enumerate().any(|(index, transition)| {
        transition.is_blocked || (!transition.counts_as_healthy && !held.contains(&index))
    });
    if can_advance { held } else { BTreeSet::new() }
}

fn carry_out(
    editor: &mut Editor<'_>,
    release: &mut Release,
    fates: Vec<Fate>,
    held: &BTreeSet<usize>,
) {
    let mut edits = Vec::new();
    for (index, fate) in fates.into_iter().enumerate().filter(|(index, _)| !held.contains(index)) {
        let member = &mut release.members[index];
        match fate {
            Fate::Settled | Fate::Undecided => {}
            Fate::Mark(state) => member.state = state,
            Fate::Keep(None) => member.state = MemberState::KeptForData,
            Fate::Impossible(why) => fail(member, &why),
            Fate::Remove => {
                edits.push((index, Edit::Remove));
                member.state = MemberState::RolledBack;
            }
            Fate::Restore(spec) | Fate::Keep(Some(spec)) => {
                edits.push((index, Edit::Restore(spec, UpdateOrigin::Failure)));
                member.state = MemberState::RollingBack;
            }
            Fate::CancelJob(edit, state) => {
                edits.push((index, edit));
                member.state = state;
            }
        }
    }

    for (edit, _) in editor.apply_all(release, edits) {
        let why = editor.explain(release, &edit);
        fail(&mut release.members[edit.0], &why);
    }
}

/// Points the tags of the release's images back, except those that a remaining service needs.
fn restore_tags(editor: &mut Editor<'_>, release: &Release, plan: &Plan) {
    if plan.fates.iter().all(|fate| matches!(fate, Fate::Settled | Fate::Undecided)) {
        return;
    }

    let mut wanted = Vec::new();
    let mut kept = Vec::new();
    for (member, fate) in release.members.iter().zip(&plan.fates) {
        let service = service_named(editor.draft.state(), &member.name);
        let is_kept = matches!(member.state, MemberState::KeptForData | MemberState::RollingBack)
            && service.is_some_and(|service| has_new_image(member, service));

        if is_kept || matches!(fate, Fate::Keep(_) | Fate::Undecided) {
            kept.extend(member.spec.as_deref());
        } else {
            wanted.extend(member.before.as_deref());
        }
    }
    tags::restore(editor, release, wanted, &kept);
}
