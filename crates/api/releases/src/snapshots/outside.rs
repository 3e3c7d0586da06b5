//! Takes the snapshot for an image that reaches the data of a stack without a release: through a
//! one-off command, `service update`, `service rollback` or the Engine API.
//!
//! The release keeper shows each changed service to [`start`]. The allocator holds the new task
//! back until the capture, while the old one keeps running. The snapshot is listed with the
//! stack's newest release, and a rollback with data to that release restores it.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Action, State, Step};
use control_base::lookup::service_named;
use types::one_off::OneOff;
use types::release::{Member, MemberAction, MemberState, Release};
use types::{
    Entropy, Service, ServiceId, ServiceMode, ServiceSpec, TaskState, Timestamp, UpdateOrigin,
};
use volume_claims::co_writers::newest_release;
use volume_claims::writers;
use volume_operations::snapshots::Snapshot;

use super::{Occasion, choice};
use crate::stack::{current_members, new_member};
use crate::{data, image_of};

/// Returns the services that a new leader must look at, with the latest times at which their specs
/// can have changed. It leaves out those that already have a snapshot of their data's last image,
/// and a task that waits for it.
pub(crate) fn unseen_changes(state: &State) -> BTreeMap<ServiceId, Timestamp> {
    let mut snapshots = Snapshot::all(state);
    snapshots.retain(Snapshot::is_outside_release);

    let is_seen = |service: &Service| {
        let spec = &*service.spec;
        let is_of_data = |snapshot: &Snapshot<'_>| {
            let image = snapshot.images.get(writers::service_name(spec));
            snapshot.predates(spec)
                && writers::last(state, spec).is_none_or(|writer| Some(&writer.image) == image)
        };
        let mut tasks = state.tasks().of_service(service.id);
        snapshots.iter().any(is_of_data)
            && tasks.any(|task| task.spec_version == Some(service.spec_version))
    };

    state
        .services()
        .iter()
        .filter(|service| !is_seen(service))
        .map(|service| (service.id, service.meta.updated_at))
        .collect()
}

/// Returns the step that starts the snapshot for a service, if it needs one. Its spec was changed
/// at `changed_at`.
pub(crate) fn start(
    state: &State,
    service: &Service,
    changed_at: Timestamp,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    let newest = newest_release(state, &service.spec)?;
    if is_work_of(newest, &service.spec, changed_at) || !is_about_to_start(state, service) {
        return None;
    }

    let member = changed_member(state, service)?;
    let has_snapshot = Snapshot::all(state).iter().any(|snapshot| {
        let is_new = snapshot.parts.iter().any(|part| part.operation.meta.created_at >= changed_at);
        snapshot.predates(&service.spec) && (is_new || snapshot.is_pending())
    });
    if has_snapshot {
        return None;
    }

    // The rules for a release apply, to one that would change only this service.
    let mut members = current_members(state, newest.stack());
    members.insert(member.name.clone(), member);
    let release = Release { members: members.into_values().collect(), ..newest.clone() };

    let mut operations = super::operations(state, &release, Occasion::OutsideRelease, entropy);
    operations.retain(|operation| {
        operation.as_snapshot().is_some_and(|work| {
            let earlier = work.images.get(writers::service_name(&service.spec));
            earlier.is_some_and(|image| image != image_of(&service.spec))
        })
    });
    (!operations.is_empty())
        .then(|| Step::together(operations.into_iter().map(|new| Action::Create(new.into()))))
}

/// Whether the newest release of its stack has given a service the spec that it has had since
/// `changed_at`, or has left it alone as a job. A later change to the release's image is not its
/// work: the data may have had another one in between.
fn is_work_of(release: &Release, spec: &ServiceSpec, changed_at: Timestamp) -> bool {
    let Some(member) = release.member(&spec.annotations.name) else {
        return false;
    };
    if !release.is_active() && changed_at > release.finished_at {
        return false;
    }

    let has_image_of = |other: &Arc<ServiceSpec>| image_of(other) == image_of(spec);
    match member.state {
        MemberState::KeptJob => true,
        MemberState::Waiting | MemberState::RollingBack | MemberState::RolledBack => {
            member.before.iter().any(has_image_of)
        }
        _ => member.spec.iter().any(has_image_of),
    }
}

/// Whether a service is to run an image, and has no task of it that is past the allocator.
fn is_about_to_start(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let is_one_off = OneOff::of(spec).is_some();
    let origin = service.update_status.as_ref().and_then(|status| status.stated_origin);

    let is_idle = spec.options.stopped.is_some()
        || matches!(spec.mode, ServiceMode::Replicated { replicas: 0 });
    let is_automatic_rollback = origin == Some(UpdateOrigin::Failure);
    let has_begun = data::tasks_on_image(state, service).any(|task| match task.status.state {
        TaskState::New => false,
        TaskState::Running => true,
        _ => is_one_off || task.is_runnable(),
    });

    !is_idle && !is_automatic_rollback && !has_begun
}

/// Returns the change as the member of a release, if its image follows another one on the data.
fn changed_member(state: &State, service: &Service) -> Option<Member> {
    let name = writers::service_name(&service.spec);

    let (spec, before) = if OneOff::of(&service.spec).is_none() {
        let tasks = state.tasks().of_service(service.id);
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let newest = running.max_by_key(|task| task.meta.created_at);
        (service.spec.clone(), newest.map(|task| task.service_spec.clone()))
    } else if let Some(origin) = writers::sibling(state, &service.spec, name) {
        let mut spec = origin.clone();
        image_of(&service.spec).clone_into(&mut spec.task.container_mut()?.image);
        spec.options.snapshot = service.spec.options.snapshot.or(origin.options.snapshot);
        (Arc::new(spec), Some(Arc::new(origin.clone())))
    } else if service.spec.annotations.name != name && service_named(state, name).is_some() {
        // The label names a service of another stack.
        return None;
    } else {
        // The service of the command has been removed.
        (service.spec.clone(), None)
    };

    // A second command of the same image finds the data as the first has left it.
    let written_by = match writers::last(state, &spec) {
        Some(writer) => writer.image.as_str(),
        None => image_of(before.as_deref()?),
    };
    if written_by == image_of(&spec) || !writers::required::wants_snapshots(&spec) {
        return None;
    }

    Some(Member {
        spec: Some(spec),
        before,
        action: MemberAction::Update,
        state: MemberState::Waiting,
        ..new_member(name)
    })
}

/// Whether a snapshot was taken after a release, and a rollback to that release would restore it.
pub(crate) fn follows(state: &State, release: &Release) -> bool {
    Snapshot::of_release(state, release.id)
        .iter()
        .any(|snapshot| snapshot.is_outside_release() && choice::has_images_of(snapshot, release))
}
