//! Starts the scheduled checks of repositories.

use cluster_state::{Action, Plan, State, Step};
use types::backup::CHECK_PARTS;
use types::operation::{OperationKind, OperationOutcome, Phase, Verify};
use types::{Entropy, Meta, Operation, OperationId, Timestamp};

use crate::controller::has_passed;
use crate::due::RETRY_PAUSE;
use crate::history::{History, Latest, Repository};
use crate::schedule::{calendar, choose_manager, next_due};

/// Starts the check that has been due the longest, unless one is running. Checks run on a manager,
/// which needs neither the volume nor its node.
pub(crate) fn start_next(
    view: &State,
    history: &History<'_>,
    now: Timestamp,
    entropy: &mut dyn Entropy,
    plan: &mut Plan,
) {
    let is_checking =
        history.background.values().any(|operation| checked_part(operation).is_some());
    if is_checking {
        return;
    }

    let due_checks = history.latest.iter().filter_map(|(repository, latest)| {
        let due_at = next_check(view, repository, *latest)?;
        let can_start =
            has_passed(due_at, now, plan) && history.working_on(&repository.subject).is_none();
        can_start.then_some((due_at, repository, latest))
    });
    let Some((_, repository, latest)) = due_checks.min_by_key(|(due_at, ..)| *due_at) else {
        return;
    };
    let Some(node) = choose_manager(view, latest.failed_check.map(|failed| failed.node)) else {
        return;
    };

    // Each check reads the next part of the data.
    let part = latest.check.and_then(checked_part).unwrap_or(0) % CHECK_PARTS + 1;
    let (volume, slot) = &repository.subject;
    let operation = Operation {
        id: OperationId::random(entropy),
        meta: Meta::default(),
        volume: volume.clone(),
        slot: *slot,
        node,
        target: repository.target.clone(),
        work: OperationKind::Verify(Verify::Repository { part }),
        phase: Phase::Assigned,
        outcome: OperationOutcome::default(),
    };
    plan.push(Step::unguarded(Action::Create(operation.into())));
}

fn checked_part(operation: &Operation) -> Option<u32> {
    match operation.work {
        OperationKind::Verify(Verify::Repository { part }) => Some(part),
        _ => None,
    }
}

/// Returns when a repository is checked next, or `None` if it is not checked. Another cluster may
/// prune a read-only target at any time, which a check would mistake for damage.
pub(crate) fn next_check(
    view: &State,
    repository: &Repository,
    latest: Latest<'_>,
) -> Option<Timestamp> {
    let target = view.target(&repository.target)?;
    if target.is_read_only || latest.success.is_none() {
        return None;
    }

    let calendar = calendar(target.check_schedule()?, &target.time_zone).ok()?;
    if let Some(failed) = latest.failed_check.map(|failed| failed.meta.updated_at) {
        let retry = failed.plus(RETRY_PAUSE);
        let scheduled = next_due(view, &calendar, failed);
        return Some(scheduled.map_or(retry, |scheduled| scheduled.min(retry)));
    }

    let (volume, slot) = &repository.subject;
    let claimed_at = view.claim(volume, *slot).map(|claim| claim.meta.created_at);
    // Count from the end of the last check, so that a long one leaves a gap for backups.
    let checked_at = latest.check.map(|check| check.meta.updated_at);
    let since = checked_at.max(claimed_at).max(Some(target.meta.created_at));
    next_due(view, &calendar, since?)
}
