//! Recognizes an upgrade: another image that starts on a service's own data.
//!
//! The dispatcher asks the node to be patient with the first start, and a rollback does not undo an
//! upgrade that has happened. See `design/releases.md`.

use std::collections::BTreeSet;

use cluster_state::State;
use types::container::MountKind;
use types::naming::STACK_LABEL;
use types::release::{Member, MemberState, Release};
use types::service::UpdateState;
use types::{Service, ServiceSpec, TaskReason, TaskState, first_start, host_path, image};

use crate::has_image_volumes;

/// Returns the names of the volumes and the host paths that the tasks of a spec write to.
pub fn written_places(spec: &ServiceSpec) -> BTreeSet<&str> {
    let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
    mounts
        .filter(|mount| !mount.readonly && !mount.source.is_empty())
        .filter_map(|mount| match mount.kind {
            MountKind::Bind => Some(mount.source.as_str()),
            MountKind::Volume => Some(mount.host_path().unwrap_or(mount.source.as_str())),
            _ => None,
        })
        .filter(|place| !place.starts_with('/') || !host_path::is_system(place))
        .collect()
}

/// Returns whether a spec writes to a volume or a host path. Nested paths count as the same place.
pub fn writes(spec: &ServiceSpec, place: &str) -> bool {
    written_places(spec).into_iter().any(|written| {
        let are_paths = written.starts_with('/') && place.starts_with('/');
        written == place || (are_paths && host_path::overlaps(written, place))
    })
}

fn image_of(spec: &ServiceSpec) -> &str {
    spec.task.container().map_or("", |container| &container.image)
}

/// Returns the places that a spec writes to, except those that the project's own code shares, such
/// as a volume for uploads. A backup container does not make the volume of a database shared.
fn own_places<'a>(view: &State, spec: &'a ServiceSpec) -> BTreeSet<&'a str> {
    let mut places = written_places(spec);
    if places.is_empty() || !image::is_stored(image_of(spec)) {
        return places;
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
    (is_same_service && has_image_volumes(view, new))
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

/// Returns whether a node has stopped the service's current image as unhealthy, and no task runs it
/// now. In a first start, a node gives that reason unless it has seen that the data is unchanged.
pub fn was_stopped_as_unhealthy(view: &State, service: &Service) -> bool {
    let tasks_on_image = || {
        let tasks = view.tasks().of_service(service.id);
        tasks.filter(|task| image_of(&task.service_spec) == image_of(&service.spec))
    };
    tasks_on_image().any(|task| task.status.reason() == Some(TaskReason::Unhealthy))
        && tasks_on_image().all(|task| task.status.state != TaskState::Running)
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
            MemberState::KeptForData => return !member.error.is_empty(),
            MemberState::Deployed | MemberState::Unchanged => return false,
            _ => {}
        }
    }
    false
}
