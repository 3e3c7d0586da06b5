//! Finds the change that has preceded a failure, and offers to undo it if that can help.

use std::time::Duration;

use types::Timestamp;
use wire::swarm::v1::{self as pb, ReleaseAction, ReleaseState};

use super::{Snapshot, is_job, releases};
use crate::view::{Cell, Part, Problem, path, tone};

/// An older release has worked for long enough that it is an unlikely cause.
const AGE_MAX: Duration = Duration::from_secs(24 * 3_600);

pub(super) struct Suspect {
    pub(super) text: String,
    pub(super) button: Option<Cell>,
}

/// Whether a later rollback has gone back past a release. That is how a release fails whose tasks
/// run but do not work.
pub(crate) fn was_undone(kept: &[pb::Release], release: &pb::Release) -> bool {
    let settings_of = if release.rollback_to == 0 { release.number } else { release.rollback_to };
    kept.iter()
        .any(|later| later.number > release.number && (1..settings_of).contains(&later.rollback_to))
}

/// Returns the last change of a failing service: one by hand, or a recent release of its stack.
pub(super) fn of(snapshot: &Snapshot, service: &pb::ServiceSummary) -> Option<Suspect> {
    let mut tasks = snapshot.overview.tasks.iter();
    if tasks.any(|task| task.service == service.name && task.lost) {
        return None;
    }

    let kept = snapshot.releases_of_failing.get(&service.stack)?;
    let latest = releases::applied(kept)?;
    if !service.is_changed_by_hand {
        return of_release(snapshot, kept, latest, service);
    }

    let object = (service.name.as_str(), service.id.as_str());
    let button = snapshot.button("Roll back this service", "service/rollback", object);
    Some(Suspect {
        text: format!("Service {} was changed after release {}.", service.name, latest.number),
        button: if service.can_roll_back { button } else { None },
    })
}

/// Whether a release has changed a service itself, or a service that it may depend on.
fn may_have_broken(
    snapshot: &Snapshot,
    release: &pb::Release,
    service: &pb::ServiceSummary,
) -> bool {
    let mut changed = release.services.iter().filter(|one| one.action() != ReleaseAction::Keep);
    // No rollback undoes what a job has done.
    changed.any(|one| one.name == service.name || !snapshot.service(&one.name).is_some_and(is_job))
}

/// Blames the latest release if it is recent, and an earlier one has worked.
fn of_release(
    snapshot: &Snapshot,
    kept: &[pb::Release],
    latest: &pb::Release,
    service: &pb::ServiceSummary,
) -> Option<Suspect> {
    // A release that is under way is rolled back by itself if it fails.
    let is_active = matches!(latest.state(), ReleaseState::Deploying | ReleaseState::RollingBack);
    let is_old = snapshot.now.since(Timestamp(latest.started_at_ns)) > AGE_MAX;
    if is_active || is_old || latest.rollback_to != 0 || !may_have_broken(snapshot, latest, service)
    {
        return None;
    }

    let has_worked = |release: &&pb::Release| {
        release.number < latest.number
            && release.state() == ReleaseState::Deployed
            && !was_undone(kept, release)
    };
    let target = kept.iter().find(has_worked)?;
    let button = releases::rollback_button(snapshot, target, false);
    let age = snapshot.ago(latest.started_at_ns).text;
    Some(Suspect {
        text: format!("Release {} of {} was deployed {age}.", latest.number, latest.stack),
        button: button.map(|button| Cell {
            text: format!("Roll back to release {}", target.number),
            ..button
        }),
    })
}

/// Returns the notice for the page of a stack or a service. An outage comes before a failed job.
pub(super) fn notice(snapshot: &Snapshot, services: &[&pb::ServiceSummary]) -> Option<Part> {
    let failing = services.iter().filter(|service| snapshot.is_failing(service));
    let service = failing.min_by_key(|service| is_job(service))?;
    let Suspect { text, button } = of(snapshot, service)?;

    let (tone, message) = if is_job(service) {
        (tone::WARN, format!("the last run of job {} has failed", service.name))
    } else {
        (tone::BAD, format!("service {} is failing", service.name))
    };

    // The service's own page already shows its tasks and logs.
    let mut buttons = Vec::new();
    if services.len() > 1 {
        buttons.push(Cell::styled("button", "See why").to(path("service", &service.id)));
    }
    buttons.extend(button);
    Some(Part::Problems(vec![Problem {
        tone,
        subject: Cell::styled("strong", message),
        hint: text,
        buttons,
        consequences: Vec::new(),
    }]))
}
