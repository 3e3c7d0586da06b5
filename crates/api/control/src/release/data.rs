//! The services that a rollback must not touch: jobs, and those whose data a new image has written.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::container::MountKind;
use types::mirror::MemberStage;
use types::release::{Member, Release};
use types::task::RestartCondition;
use types::{Service, ServiceSpec, Task, TaskState, Timestamp, defaults, host_path, image};

use super::image_of;

/// Returns whether each update of a service with this spec runs its tasks to completion.
pub(super) fn is_one_time_job(spec: &ServiceSpec) -> bool {
    spec.mode.is_job() && spec.options.schedule.is_none()
}

/// Like [`is_one_time_job`], but also true for a service whose tasks have all completed. Many
/// compose files declare their migration as such a service.
pub(super) fn runs_once(state: &State, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return is_one_time_job(&service.spec);
    }
    let tasks = || state.tasks().of_service(service.id);
    let restart = service.spec.task.restart.as_ref();
    restart.is_some_and(|restart| restart.condition != RestartCondition::Any)
        && service.spec.options.stopped.is_none()
        && tasks().any(|task| task.status.has_finished())
        && !tasks().any(|task| task.is_runnable() && !task.status.state.is_terminal())
}

/// Returns whether a task of the service has ever been given to a node.
pub(super) fn has_begun(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks().of_service(service.id);
    tasks.any(|task| task.status.state > TaskState::Pending)
}

/// Returns the volumes and host paths that the tasks of a spec write to.
fn written(spec: &ServiceSpec) -> BTreeSet<&str> {
    let mounts = spec.task.container().into_iter().flat_map(|c| &c.mounts);
    let writable = mounts.filter(|mount| !mount.readonly && !mount.source.is_empty());
    let places = writable.filter_map(|mount| match (mount.kind, mount.host_path()) {
        (MountKind::Bind, _) => Some(mount.source.as_str()),
        (MountKind::Volume, path) => Some(path.unwrap_or(mount.source.as_str())),
        _ => None,
    });
    places.filter(|place| !place.starts_with('/') || !host_path::is_system(place)).collect()
}

/// Returns whether a volume of the service is being copied to or from its replicated form, which
/// takes as long as its size requires.
pub(super) fn is_being_copied(state: &State, service: &Service) -> bool {
    volume_claims::named_volumes(&service.spec).any(|mount| {
        let mirror = state.mirror_of(&mount.source);
        let member = mirror.and_then(|mirror| mirror.spec.volumes.get(&mount.source));
        member.is_some_and(|m| matches!(m.stage, MemberStage::Importing | MemberStage::Exporting))
    })
}

/// Returns whether the tasks of a spec write data that outlives them.
pub(super) fn has_data(state: &State, spec: &ServiceSpec) -> bool {
    !written(spec).is_empty() || volume_claims::has_image_volumes(state, spec)
}

/// Returns whether a service has data that the rest of the application does not write too.
///
/// The project's own code may share a volume, such as one for uploads, and is rolled back together.
/// So are services with the same image if one of them has failed. A backup container that mounts
/// the volume of a database does not make that volume shared.
pub(super) fn has_own_data(state: &State, release: &Release, member: &Member) -> bool {
    let Some(spec) = &member.spec else {
        return false;
    };
    let own = image_of(spec);
    let is_partner = |other: &&Member| {
        let image = other.spec.as_deref().map_or("", image_of);
        let are_built = image::is_stored(own) && image::is_stored(image);
        let has_failed_alike = !other.error.is_empty() && image == own;
        other.name != member.name && !other.runs_once && (are_built || has_failed_alike)
    };
    let partners = release.members.iter().filter(is_partner);
    let specs = partners.filter_map(|other| other.spec.as_deref());
    let shared: BTreeSet<_> = specs.flat_map(written).collect();
    !written(spec).is_subset(&shared) || volume_claims::has_image_volumes(state, spec)
}

/// Returns the tasks that have the service's current image.
fn tasks_on_image<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = state.tasks().of_service(service.id);
    tasks.filter(|task| image_of(&task.service_spec) == image_of(&service.spec))
}

/// Returns whether a node may have started a task with the service's current image.
pub(super) fn may_have_started(state: &State, service: &Service) -> bool {
    let mut tasks = tasks_on_image(state, service);
    tasks.any(|task| task.node_id.is_some() && task.desired_state >= TaskState::Running)
}

/// Returns whether a task with the service's current image has run for the monitor period.
pub(super) fn has_run_steadily(state: &State, service: &Service, now: Timestamp) -> bool {
    let monitor = service.spec.update.and_then(|policy| policy.monitor);
    let since = now.minus(monitor.unwrap_or(defaults::UPDATE_MONITOR));
    let mut tasks = tasks_on_image(state, service);
    tasks.any(|task| task.status.state == TaskState::Running && task.meta.updated_at <= since)
}

/// Returns whether a service runs a different image from that of `earlier` on its data.
pub(super) fn may_have_upgraded(
    state: &State,
    service: &Service,
    earlier: Option<&ServiceSpec>,
) -> bool {
    earlier.map(image_of) != Some(image_of(&service.spec))
        && has_data(state, &service.spec)
        && tasks_on_image(state, service).any(|task| task.status.state == TaskState::Running)
}
