//! How long a new task may fail its checks before its release is undone.

use std::time::Duration;

use crate::ServiceSpec;
use crate::release::{Member, MemberAction, MemberState, Release};
use crate::service::FailureAction;

/// How long checks may fail after the start period.
pub const FAILING_TIME_MAX: Duration = Duration::from_secs(2 * 60);

/// Returns whether the spec, and not only its image, declares a health check.
pub fn has_command(spec: &ServiceSpec) -> bool {
    let check = spec.task.container().and_then(|container| container.healthcheck.as_ref());
    check.and_then(|check| check.test.first()).is_some_and(|kind| kind != "NONE")
}

/// Returns how long after its start a task of this spec may fail its checks.
pub fn time_allowed(spec: &ServiceSpec) -> Duration {
    let Some(check) = spec.task.container().and_then(|container| container.healthcheck.as_ref())
    else {
        return FAILING_TIME_MAX;
    };

    // A check with a long interval gets the time for two attempts.
    let attempt =
        check.interval.unwrap_or_default().saturating_add(check.timeout.unwrap_or_default());
    let failing_time = FAILING_TIME_MAX.max(attempt.saturating_mul(2));
    check.start_period.unwrap_or_default().saturating_add(failing_time)
}

/// Failing checks end a release early only if it is then undone, and the user has set no deadline.
/// `spec` is the member's current spec.
pub fn end_release(release: &Release, member: &Member, spec: &ServiceSpec) -> bool {
    let failure_action = spec.update.map(|policy| policy.failure_action);
    release.policy.rolls_back
        && member.state == MemberState::Deploying
        && member.action != MemberAction::Keep
        && !member.keeps_failure
        && failure_action != Some(FailureAction::Continue)
        && !spec.mode.is_job()
        && spec.options.progress_deadline.is_none()
}
