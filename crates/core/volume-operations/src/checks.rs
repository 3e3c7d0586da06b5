//! Starts the scheduled checks of repositories.

use cluster_state::{Action, Plan, State, Step};
use types::backup::CHECK_PARTS;
use types::level::BACKUP_CHECKS;
use types::operation::{OperationKind, OperationOutcome, Phase, Verify};
use types::{Entropy, Meta, Operation, OperationId, Timestamp};

use crate::controller::has_passed;
use crate::due::RETRY_PAUSE;
use crate::history::{History, Latest};
use crate::schedule::{Subject, calendar, manager};

/// Starts the check that has been due the longest, unless one is running. Checks run on a manager,
/// which needs neither the volume nor its node, and supports them at this feature level.
pub(crate) fn start_next(
    view: &State,
    history: &History<'_>,
    now: Timestamp,
    entropy: &mut dyn Entropy,
    plan: &mut Plan,
) {
    let is_checking = history.background.values().any(|one| part(one).is_some());
    if is_checking || view.feature_level() < BACKUP_CHECKS {
        return;
    }
    let due = history.latest.iter().filter_map(|(key, latest)| {
        let at = next_check(view, key, *latest).filter(|at| has_passed(*at, now, plan))?;
        let is_idle = history.working_on(&key.0).is_none();
        is_idle.then_some((at, key, latest))
    });
    let Some((_, ((volume, slot), target), latest)) = due.min_by_key(|(at, ..)| *at) else {
        return;
    };
    let Some(node) = manager(view, latest.failed_check.map(|failed| failed.node)) else {
        return;
    };
    let part = latest.check.and_then(part).unwrap_or(0) % CHECK_PARTS + 1;
    let operation = Operation {
        id: OperationId::random(entropy),
        meta: Meta::default(),
        volume: volume.clone(),
        slot: *slot,
        node,
        target: target.clone(),
        work: OperationKind::Verify(Verify::Repository { part }),
        phase: Phase::Assigned,
        outcome: OperationOutcome::default(),
    };
    plan.push(Step::unguarded(Action::Create(operation.into())));
}

fn part(operation: &Operation) -> Option<u32> {
    match operation.work {
        OperationKind::Verify(Verify::Repository { part }) => Some(part),
        _ => None,
    }
}

/// Returns when a repository is checked next, or `None` if it is not checked. Another cluster may
/// prune a read-only target at any time, which a check would mistake for damage.
pub(crate) fn next_check(
    view: &State,
    ((volume, slot), target): &(Subject, String),
    latest: Latest<'_>,
) -> Option<Timestamp> {
    let target = view.target(target);
    let target = target.filter(|target| !target.is_read_only && latest.success.is_some())?;
    let calendar = calendar(target.check_schedule()?, &target.time_zone).ok()?;
    if let Some(failed) = latest.failed_check.map(|failed| failed.meta.updated_at) {
        let retry = failed.plus(RETRY_PAUSE);
        return Some(calendar.next_after(failed).map_or(retry, |at| at.min(retry)));
    }
    let claimed = view.claim(volume, *slot).map(|claim| claim.meta.created_at);
    // The time at which a check ended, so that a long one leaves a gap for backups.
    let checked = latest.check.map(|check| check.meta.updated_at);
    let since = checked.max(claimed).max(Some(target.meta.created_at));
    calendar.next_after(since?)
}
