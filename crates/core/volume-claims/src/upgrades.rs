//! Recognizes an upgrade: another image that starts on a service's own data.
//!
//! The dispatcher asks the node to be patient with the first start, and a rollback does not undo an
//! upgrade that has happened. See `design/releases.md`.

use std::cmp::Ordering;

use cluster_state::State;
use types::naming::STACK_LABEL;
use types::release::{Member, MemberAction, MemberState, Release};
use types::service::UpdateState;
use types::{Service, ServiceSpec, Task, TaskId, TaskReason, TaskState, first_start, image};

use crate::continuity::written_mounts;
pub use crate::continuity::{Place, writes, written_places};
use crate::image::has_written_image_volumes;
use crate::writers::Trail;
use crate::{applications, has_image_volumes};

const COMMIT_CHARS_MIN: usize = 7;

/// Returns the image of a spec, or an empty string if it describes no container.
pub fn image_of(spec: &ServiceSpec) -> &str {
    spec.task.container().map_or("", |container| &container.image)
}

/// Compares two images by the numbers with which their tags begin. Returns `None` if those do not
/// tell which is older, as for different repositories, `latest`, or `16` and `16.2`.
pub fn compare_versions(left: &str, right: &str) -> Option<Ordering> {
    if !is_same_repository(left, right) {
        return None;
    }

    let pairs = version_of(left)?.into_iter().zip(version_of(right)?);
    pairs.map(|(left, right)| left.cmp(&right)).find(|order| order.is_ne())
}

/// Returns whether the tag of an image names an earlier version than that of `other`.
pub fn is_older_version(image: &str, other: &str) -> bool {
    compare_versions(image, other) == Some(Ordering::Less)
}

/// Returns whether two images differ at most in their tags and digests.
pub fn is_same_repository(left: &str, right: &str) -> bool {
    left == right
        || image::repository(&image::short_name(left))
            == image::repository(&image::short_name(right))
}

/// Reads a tag such as `v10.11-alpine` as `[10, 11]`.
fn version_of(reference: &str) -> Option<Vec<u64>> {
    let tag = reference.strip_prefix(image::repository(reference))?.strip_prefix(':')?;
    let numbers = tag.trim_start_matches('v').split(['-', '_', '@']).next()?;

    // The short hash of a commit may consist of digits.
    if numbers.len() >= COMMIT_CHARS_MIN && !numbers.contains('.') {
        return None;
    }
    numbers.split('.').map(|number| number.parse().ok()).collect()
}

/// Returns the places that a spec writes to, except those that the project's own code shares, such
/// as a volume for uploads. A backup container does not make the volume of a database shared.
pub(crate) fn own_places(view: &State, spec: &ServiceSpec) -> Vec<Place> {
    let mut places = written_places(spec);
    if places.is_empty() || !image::is_stored(image_of(spec)) {
        return places;
    }

    // The user has said that two versions of the project's code can use such a volume together.
    if applications::is_built(spec) {
        let own_mounts = written_mounts(spec).filter(|mount| !mount.is_multi_writer());
        places = own_mounts.map(Place::of).collect();
    }

    for other in view.services().iter().map(|service| &service.spec) {
        let is_migration = other.mode.is_job() && other.options.schedule.is_none();
        let is_partner = other.annotations.name != spec.annotations.name
            && image::is_stored(image_of(other))
            && !is_migration;
        if is_partner {
            places.retain(|place| !writes(other, place));
        }
    }
    places
}

/// Returns whether `new` runs another image on data of its own that `old` has written.
pub fn changes_image_on_data(view: &State, old: &ServiceSpec, new: &ServiceSpec) -> bool {
    if image_of(old) == image_of(new) {
        return false;
    }

    let is_same_service = old.annotations.name == new.annotations.name;
    (is_same_service && has_written_image_volumes(view, new))
        || own_places(view, new).iter().any(|place| writes(old, place))
}

/// Returns whether a release starts another image on the data of a member. That data may come from
/// a service that the release removes, as in a rename.
pub fn is_upgrade(view: &State, release: &Release, member: &Member) -> bool {
    let Some(spec) = &member.spec else {
        return false;
    };
    if let Some(before) = &member.before {
        return changes_image_on_data(view, before, spec);
    }

    let predecessors = || {
        let removed = release.members.iter().filter(|other| other.spec.is_none());
        removed
            .filter_map(|other| other.before.as_deref())
            .filter(|old| written_places(spec).iter().any(|place| writes(old, place)))
    };
    predecessors().all(|old| image_of(old) != image_of(spec))
        && predecessors().any(|old| changes_image_on_data(view, old, spec))
}

/// Returns whether a spec runs another version of the image that a removed service has run on its
/// data, as after `compose down`.
pub fn upgrades_data_of_removed_service(view: &State, spec: &ServiceSpec) -> bool {
    let image = image_of(spec);
    let first_task = Task { slot: 1, ..Task::new(TaskId::MIN, spec.clone()) };

    crate::uses_under(view, &first_task, spec.mode)
        .iter()
        .filter(|used| used.is_image() || own_places(view, spec).contains(&Place::of(used.mount)))
        .filter_map(|used| used.claim(view))
        .flat_map(|claim| &claim.former_writers)
        .any(|writer| writer.image != image && is_same_repository(&writer.image, image))
}

/// Returns whether the service's current image was killed as unhealthy or at its memory limit, and
/// no task runs it now. Unlike an image that exits by itself, it may have been converting its data.
/// A node that has seen that the data is unchanged reports a plain failure instead of `Unhealthy`.
pub fn was_killed(view: &State, service: &Service) -> bool {
    let tasks_on_image = || {
        let tasks = view.tasks().of_service(service.id);
        tasks.filter(|task| image_of(&task.service_spec) == image_of(&service.spec))
    };
    tasks_on_image().any(|task| {
        matches!(task.status.reason(), Some(TaskReason::Unhealthy | TaskReason::OutOfMemory))
            && !task.status.has_kept_files()
    }) && tasks_on_image().all(|task| task.status.state != TaskState::Running)
}

/// Returns whether the tasks that a service starts now may have to convert its data.
pub fn is_first_start(view: &State, service: &Service) -> bool {
    let spec = &service.spec;
    if spec.mode.is_job() || first_start::deadline(spec).is_zero() {
        return false;
    }
    if written_places(spec).is_empty() && !has_image_volumes(view, spec) {
        return false;
    }

    let update = service.update_status.as_ref().map(|status| status.state);
    let trails = Trail::of_own_data(view, spec);
    let mut ran_before = trails.iter().filter_map(Trail::last_that_ran).peekable();
    if ran_before.peek().is_some() {
        let is_rollback =
            matches!(update, Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused));
        return !is_rollback && ran_before.any(|writer| writer.image != image_of(spec));
    }

    // The data has no record, so only the specs can tell.
    let is_updating = matches!(update, Some(UpdateState::Updating | UpdateState::Paused));
    let previous = service.previous_spec.as_deref();
    if is_updating && previous.is_some_and(|old| changes_image_on_data(view, old, spec)) {
        return true;
    }
    has_unfinished_upgrade(view, spec)
}

/// Returns whether a release has begun an upgrade to this spec's image that has not worked yet.
/// This covers a renamed service, and another attempt after a failure.
fn has_unfinished_upgrade(view: &State, spec: &ServiceSpec) -> bool {
    let Some(stack) = spec.annotations.labels.get(STACK_LABEL) else {
        return false;
    };

    for release in view.releases_of(stack) {
        let Some(member) = release.member(&spec.annotations.name) else {
            return false;
        };
        if member.spec.as_deref().map(image_of) != Some(image_of(spec)) {
            return false;
        }

        match member.state {
            MemberState::Deploying if is_upgrade(view, release, member) => return true,
            MemberState::Deploying if member.action == MemberAction::Create => {
                return upgrades_data_of_removed_service(view, spec);
            }
            MemberState::KeptForData => return !member.error.is_empty(),
            MemberState::Deployed | MemberState::Unchanged => return false,
            _ => {}
        }
    }
    false
}
