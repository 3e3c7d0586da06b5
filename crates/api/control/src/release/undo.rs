//! Undoes a release that has failed.

use cluster_state::State;
use types::release::{Member, MemberAction, MemberState, Release, ReleaseState};
use types::{Service, UpdateOrigin};

use super::editor::{Edit, Editor};
use super::monitor::Verdict;
use super::watch::Verdicts;
use super::{close, data, image_of, service_named, tags};

/// What the rollback does with a service.
enum Decision {
    /// Nothing, or nothing yet.
    Leave,
    Mark(MemberState),
    Undo(Edit),
}

/// Records the verdicts, restores the services that are due, and ends the release if it is over.
pub(super) fn advance(editor: &mut Editor<'_>, release: &mut Release, verdicts: &Verdicts) {
    let (state, now) = (editor.draft.state().clone(), editor.draft.state().time());
    let had: Vec<_> = release.members.iter().map(|member| member.state).collect();
    for (at, member) in release.members.iter_mut().enumerate() {
        record_verdict(&state, member, verdicts.get(&at));
    }
    let mut edits = Vec::new();
    for at in 0..release.members.len() {
        let next = match decide(&state, release, &release.members[at]) {
            Decision::Leave => continue,
            Decision::Mark(next) => next,
            Decision::Undo(edit) => {
                let is_removal = matches!(edit, Edit::Remove);
                edits.push((at, edit));
                if is_removal { MemberState::RolledBack } else { MemberState::RollingBack }
            }
        };
        release.members[at].state = next;
    }
    for (edit, _) in editor.apply_all(release, edits) {
        let why = editor.explain(release, &edit);
        fail(&mut release.members[edit.0], &why);
    }
    let is_decided = |state| matches!(state, MemberState::Deploying | MemberState::Deployed);
    let mut states = had.iter().zip(&release.members);
    if states.any(|(had, m)| *had != m.state && (*had == MemberState::Failed || is_decided(*had))) {
        restore_tags(editor, release);
    }
    let has = |state| release.members.iter().any(|member| member.state == state);
    if !has(MemberState::Deploying) && !has(MemberState::RollingBack) {
        let end = if has(MemberState::RollbackFailed) {
            ReleaseState::Failed
        } else {
            ReleaseState::RolledBack
        };
        close(release, end, now);
    }
}

fn record_verdict(state: &State, member: &mut Member, verdict: Option<&Verdict>) {
    let is_gone = service_named(state, &member.name).is_none();
    let is_restored = || {
        let service = service_named(state, &member.name);
        // After its own failure action, a service reports the failure of the update.
        let update = service.and_then(|service| service.update_status.as_ref());
        service.is_some_and(|service| service.previous_spec.is_none())
            && update.is_some_and(|status| status.state.is_over())
    };
    match (member.state, verdict) {
        (MemberState::Deploying, Some(Verdict::Converged)) => member.state = MemberState::Deployed,
        (MemberState::Deploying, Some(Verdict::Failed(why))) => {
            (member.state, member.error) = (MemberState::Failed, why.clone());
        }
        (MemberState::RollingBack, _) if is_gone => fail(member, "the service was removed"),
        (MemberState::RollingBack, Some(Verdict::Failed(why))) if !is_restored() => {
            fail(member, why);
        }
        (MemberState::RollingBack, Some(Verdict::Converged | Verdict::Failed(_))) => {
            member.state = MemberState::RolledBack;
        }
        _ => {}
    }
}

fn fail(member: &mut Member, why: &str) {
    let separator = if member.error.is_empty() { "" } else { "; " };
    member.error = format!("{}{separator}its rollback failed: {why}", member.error);
    member.state = MemberState::RollbackFailed;
}

fn decide(state: &State, release: &Release, member: &Member) -> Decision {
    use MemberState::{Deployed, Deploying, Failed, Waiting};
    if !matches!(member.state, Waiting | Deploying | Deployed | Failed) {
        return Decision::Leave;
    }
    if member.action == MemberAction::Keep {
        return Decision::Mark(MemberState::Unchanged);
    }
    let is_sent = member.state != Waiting;
    let restore = |spec| Decision::Undo(Edit::Restore(spec, UpdateOrigin::Failure));
    match (service_named(state, &member.name), member.before.clone()) {
        _ if member.runs_once && !is_sent => Decision::Leave,
        (Some(new), None) if member.runs_once && !data::has_begun(state, new) => {
            Decision::Undo(Edit::Remove)
        }
        (Some(_), _) | (_, Some(_)) if member.runs_once => Decision::Mark(MemberState::KeptJob),
        (None, Some(before)) if member.action == MemberAction::Remove => restore(before),
        (None, Some(_)) if is_sent => Decision::Mark(MemberState::RollbackFailed),
        (None, None) if is_sent => Decision::Mark(MemberState::RolledBack),
        (None, _) => Decision::Leave,
        // Somebody else has created a service of that name.
        (Some(_), None) if !is_sent && member.action == MemberAction::Create => Decision::Leave,
        (Some(service), Some(before))
            if !is_sent && !orchestrator::replaces_tasks(&before, &service.spec) =>
        {
            Decision::Leave
        }
        (Some(service), Some(before)) if service.spec == before && !is_paused(service) => {
            Decision::Mark(MemberState::RollingBack)
        }
        (Some(service), before) => protect_data(state, release, member, service)
            .unwrap_or_else(|| before.map_or(Decision::Undo(Edit::Remove), restore)),
    }
}

fn is_paused(service: &Service) -> bool {
    let update = service.update_status.as_ref();
    update.is_some_and(|status| status.state == types::service::UpdateState::Paused)
}

/// Leaves a service alone if a new image has run on its own data. One that is still starting may be
/// converting that data, so it is not stopped before its verdict.
fn protect_data(
    state: &State,
    release: &Release,
    member: &Member,
    service: &Service,
) -> Option<Decision> {
    let is_new_image = member.before.as_deref().map(image_of) != Some(image_of(&service.spec));
    if !is_new_image || !data::has_own_data(state, release, member) {
        return None;
    }
    if member.state == MemberState::Deployed || data::has_run_steadily(state, service, state.time())
    {
        return Some(Decision::Mark(MemberState::KeptForData));
    }
    let is_starting = member.state == MemberState::Deploying;
    (is_starting && data::may_have_started(state, service)).then_some(Decision::Leave)
}

/// Points the tags of the release's images back, except those that a remaining service needs.
fn restore_tags(editor: &mut Editor<'_>, release: &Release) {
    let stays = |m: &&Member| matches!(m.state, MemberState::KeptForData | MemberState::Deploying);
    let (kept, undone): (Vec<_>, Vec<_>) = release.members.iter().partition(stays);
    let kept: Vec<_> = kept.iter().filter_map(|m| m.spec.as_deref()).collect();
    let wanted = undone.iter().filter_map(|member| member.before.as_deref());
    tags::restore(editor, release, wanted.collect(), &kept);
}
