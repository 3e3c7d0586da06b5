//! Finds the release that has preceded a failure, and offers to roll it back.

use std::time::Duration;

use types::Timestamp;
use wire::swarm::v1::{self as pb, ReleaseState};

use super::{Snapshot, releases};
use crate::view::{Cell, Part, Problem, tone};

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

/// Returns the recent release of a failing service's stack, if an earlier one has worked.
pub(super) fn of(snapshot: &Snapshot, service: &pb::ServiceSummary) -> Option<Suspect> {
    let kept = snapshot.releases_of_failing.get(&service.stack)?;
    let latest = releases::applied(kept).filter(|release| release.rollback_to == 0)?;
    if snapshot.now.since(Timestamp(latest.started_at_ns)) > AGE_MAX {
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

/// Returns the notice for the page of a stack or a service.
pub(super) fn notice(snapshot: &Snapshot, services: &[&pb::ServiceSummary]) -> Option<Part> {
    let service = services.iter().find(|service| snapshot.is_failing(service))?;
    let Suspect { text, button } = of(snapshot, service)?;
    Some(Part::Problems(vec![Problem {
        tone: tone::BAD,
        subject: Cell::styled("strong", format!("service {} is failing", service.name)),
        hint: text,
        buttons: Vec::from_iter(button),
        consequences: Vec::new(),
    }]))
}
