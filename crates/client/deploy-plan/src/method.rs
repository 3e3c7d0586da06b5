//! Decides whether a deploy is a release. See `design/releases.md`.

use types::project_settings::ProjectSettings;
use types::release::RELEASE_BYTES_MAX;
use wire::api::ServiceSpec;
use wire::api::update_status::UpdateState;
use wire::encoded_bytes;
use wire::swarm::v1::{ListReleasesResponse, Release, ReleaseServiceState, ReleaseState};

use crate::planner::Draft;
use crate::spec::{container, normalized};
use crate::{Action, Error, Method, Notes, Result, Step};

/// The size of the old and new specs of a release. The cluster adds logins, and may restore other
/// specs than the current ones.
const SPEC_BYTES_MAX: usize = RELEASE_BYTES_MAX * 3 / 4;

/// Fails if the deploy of a Git source cannot be a release.
pub(crate) fn choose(
    draft: &Draft<'_>,
    steps: &[Step],
    history: &ListReleasesResponse,
    notes: &mut Notes,
) -> Result<Method> {
    let is_git_source = draft.request.rendered.is_some();
    let is_settled = history.releases.first().is_none_or(|newest| {
        [ReleaseState::Deployed, ReleaseState::RolledBack].contains(&newest.state())
    });
    if is_settled && !has_changes(draft, steps, history.settings_checksum) {
        return Ok(if is_git_source { Method::Nothing } else { Method::OneByOne });
    }

    let Some(why) = obstacle(draft, steps) else {
        for step in steps {
            warn_of_failed_image(step, &history.releases, notes);
        }
        return Ok(Method::Release);
    };
    if is_git_source {
        return Err(Error::Refused(format!(
            "this deploy cannot be a release, because {why}\nhint: deploy it by hand"
        )));
    }

    notes.warn(format!(
        "this deploy is not recorded as a release, and is not rolled back if it fails: {why}"
    ));
    Ok(Method::OneByOne)
}

/// Returns whether the deploy does anything that a release must record.
fn has_changes(draft: &Draft<'_>, steps: &[Step], settings_checksum: Option<u32>) -> bool {
    draft.request.options.force
        || draft.request.sends_files
        || draft.removed().next().is_some()
        || steps.iter().any(is_change)
        || settings_checksum.is_some_and(|in_effect| changes_settings(draft, steps, in_effect))
}

/// Returns whether a step is more than a new run of a job, a restart or a new login.
fn is_change(step: &Step) -> bool {
    let Some(before) = &step.before else {
        return true;
    };
    if step.action == Action::Keep {
        return false;
    }

    let is_over = before.update_status.as_ref().is_none_or(|update| {
        [UpdateState::Completed, UpdateState::RollbackCompleted].contains(&update.state())
    });
    let specs = before.spec.as_ref().and_then(normalized).zip(normalized(&step.spec));
    !(is_over && specs.is_some_and(|(old, new)| releases::is_same(&old, &new)))
}

/// Returns whether the selected services already have the settings of the files, such as `x-drill`,
/// while the project has others from a deploy of other services. `in_effect` is their checksum.
fn changes_settings(draft: &Draft<'_>, steps: &[Step], in_effect: u32) -> bool {
    let wanted = settings_of(draft.stack.services.iter().map(|service| &service.spec));

    // The leader takes the settings from the services.
    let deployed = settings_of(steps.iter().filter_map(|step| step.before.as_ref()?.spec.as_ref()));
    deployed == wanted && wanted.checksum() != in_effect
}

fn settings_of<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> ProjectSettings {
    ProjectSettings::from_services(
        specs.filter_map(|spec| Some(&spec.annotations.as_ref()?.labels)),
    )
}

/// Returns why the deploy cannot be a release.
fn obstacle(draft: &Draft<'_>, steps: &[Step]) -> Option<String> {
    // The volumes must get their names right before the update, and the old spec would not mount
    // them afterwards.
    if let Some(step) = steps.iter().find(|step| !step.unnamed.is_empty()) {
        return Some(format!("the volumes of service {} get names first", step.name));
    }

    let sent = steps.iter().filter(|step| step.is_sent()).map(|step| &step.spec);
    let deployed = draft.existing.services.values().chain(draft.existing.replaced.values());
    let specs = sent.chain(deployed.flat_map(|service| &service.spec));
    let bytes: usize = specs.filter_map(normalized).map(|spec| encoded_bytes(&spec)).sum();
    (bytes > SPEC_BYTES_MAX).then(|| "its specs are too large".to_owned())
}

/// Warns if a service gets an image again that the stack has been rolled back from.
fn warn_of_failed_image(step: &Step, history: &[Release], notes: &mut Notes) {
    let image = step.image();
    let before = step.before.as_ref().and_then(|before| container(before.spec.as_ref()?));
    if before.is_some_and(|before| before.image == image) {
        return;
    }

    let has_deployed_it = |release: &&Release| {
        release.services.iter().any(|service| {
            service.name == step.name
                && service.image == image
                && service.state() != ReleaseServiceState::Waiting
        })
    };
    let Some(last) = history.iter().find(has_deployed_it) else {
        return;
    };

    let number = last.number;
    let reverts_it =
        |later: &Release| later.number > number && (1..number).contains(&later.rollback_to);
    if last.state() == ReleaseState::RolledBack || history.iter().any(reverts_it) {
        notes.warn(format!(
            "service {} gets image {image} again, which it had in release {number}; that release \
             was rolled back",
            step.name
        ));
    }
}
