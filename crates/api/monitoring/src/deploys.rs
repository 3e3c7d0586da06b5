//! Reports failed releases and updates, which nobody sees if they were started with `--detach`.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use control::hint;
use types::naming::STACK_LABEL;
use types::release::ReleaseState;
use types::service::UpdateState;
use types::{Service, Timestamp, UpdateOrigin};
use wire::swarm::v1::Problem;

use super::problem::problem;

/// For how long a failure is reported, unless a later deploy succeeds. What it leaves broken is a
/// problem of its own.
const REPORT_TIME: Duration = Duration::from_secs(24 * 3_600);

pub(super) fn problems(state: &State, now: Timestamp) -> Vec<Problem> {
    let stacks: BTreeSet<_> = state.releases().iter().map(|release| release.stack()).collect();
    let mut problems: Vec<_> =
        stacks.into_iter().filter_map(|stack| failed_release(state, stack, now)).collect();

    problems
        .extend(state.services().iter().filter_map(|service| failed_update(state, service, now)));
    problems
}

fn failed_release(state: &State, stack: &str, now: Timestamp) -> Option<Problem> {
    let release = state
        .releases_of(stack)
        .into_iter()
        .find(|release| !release.is_active() && release.state != ReleaseState::Interrupted)
        .filter(|release| now.since(release.finished_at) < REPORT_TIME)?;
    let outcome = match release.state {
        ReleaseState::RolledBack => "was rolled back".to_owned(),
        ReleaseState::Failed if release.message.is_empty() => "was not rolled back".to_owned(),
        ReleaseState::Failed => format!("was not rolled back: {}", release.message),
        _ => return None,
    };

    let number = release.number;
    let text = format!(
        "release {number} of stack {stack} has failed, and {outcome}\n\
         hint: `swarmctl compose -p {stack} history {number}` shows the cause"
    );
    Some(problem("release-failed", false, ("stack", stack), &text))
}

/// Reports an update that has rolled itself back, unless a release of its stack has ended since.
fn failed_update(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    let update = service.update_status.as_ref().filter(|update| {
        update.state == UpdateState::RollbackCompleted
            && update.stated_origin == Some(UpdateOrigin::Failure)
            && now.since(update.completed_at) < REPORT_TIME
    })?;

    let stack = service.spec.annotations.labels.get(STACK_LABEL);
    let mut releases = stack.into_iter().flat_map(|stack| state.releases_of(stack));
    if releases.any(|release| release.is_active() || release.finished_at >= update.started_at) {
        return None;
    }

    let name = &service.spec.annotations.name;
    let text = format!(
        "an update of service {name} has failed, and was rolled back\nhint: {}",
        hint::logs(name)
    );
    Some(problem("update-failed", false, ("service", name), &text))
}
