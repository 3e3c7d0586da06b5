//! Tells an application with uploads from a database.
//!
//! An image that the project builds rarely converts its data, but it may keep SQLite there. So its
//! node compares the files with those from before the first start, and only a change of an existing
//! file keeps the image from being rolled back. If the project also routes to the image, a wait
//! means that the site is down, and the start gets the ordinary deadline. See
//! `design/decisions/0525-judge-a-built-image-by-the-files-that-it-changes.md`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::members::is_member;
use types::naming::STACK_LABEL;
use types::release::{Member, MemberState};
use types::service::UpdateState;
use types::{Service, ServiceSpec, Task, TaskState, failing_checks, image};

use crate::co_writers::newest_release;
use crate::databases::is_database;
use crate::upgrades::{changes_image_on_data, image_of, is_first_start, is_upgrade};
use crate::writers::Trail;

/// Returns whether a spec is judged by the files that it changes: it has a stored image, is not a
/// member of a set, and sets no deadline for its first start.
pub fn is_built(spec: &ServiceSpec) -> bool {
    image::is_stored(image_of(spec))
        && !is_member(spec)
        && spec.options.first_start_deadline.is_none()
}

fn is_application(spec: &ServiceSpec) -> bool {
    is_built(spec) && !spec.options.routes.is_empty() && !is_database(spec)
}

/// Returns the deadline of a first start, if it is that of a service without data. A release that
/// would not be undone gains nothing from a shorter one.
pub fn ordinary_deadline(view: &State, spec: &ServiceSpec) -> Option<Duration> {
    if !is_application(spec) {
        return None;
    }
    let release = newest_release(view, spec).filter(|release| release.is_active())?;
    let member = release.member(&spec.annotations.name)?;

    // An application cannot be expected to work while its database converts its data.
    let upgrades_database = |other: &Member| {
        !other.runs_once
            && other.spec.as_deref().is_some_and(|spec| !is_application(spec))
            && is_upgrade(view, release, other)
    };
    let is_ordinary = failing_checks::end_release(release, member, spec)
        && !release.members.iter().any(upgrades_database);
    is_ordinary.then(|| failing_checks::time_allowed(spec))
}

/// Returns whether the nodes compare the files of the tasks that a service starts now. A first
/// start ends with the first replica that runs, but the others must report too.
pub fn compares_files(view: &State, service: &Service) -> bool {
    let spec = &service.spec;
    if !is_built(spec) {
        return false;
    }

    let update = service.update_status.as_ref().map(|status| status.state);
    let previous = service.previous_spec.as_deref();
    let is_upgrading = update == Some(UpdateState::Updating)
        && previous.is_some_and(|old| changes_image_on_data(view, old, spec));
    is_upgrading || is_first_start(view, service)
}

/// Returns whether the `earlier` image would find its files as it has left them: `later`, and each
/// image between the two, has kept them.
pub fn can_return(view: &State, service: &Service, earlier: &str, later: &str) -> bool {
    let is_clean = |trail: &Trail<'_>| {
        trail
            .writers
            .iter()
            .rev()
            .map(|writer| writer.image.as_str())
            .skip_while(|image| *image != later)
            .take_while(|image| *image != earlier)
            .all(|image| has_kept_files(view, service, image))
    };
    has_kept_files(view, service, later)
        && Trail::of_own_data(view, &service.spec).iter().all(is_clean)
}

/// Returns whether tasks of a service have run an image, and the node of each has seen that it has
/// changed no existing file. A node that says nothing may have seen anything.
pub fn has_kept_files(view: &State, service: &Service, image: &str) -> bool {
    let mut started = view
        .tasks()
        .of_service(service.id)
        .filter(|task| image_of(&task.service_spec) == image && may_have_run(task))
        .peekable();
    started.peek().is_some()
        && started.all(|task| task.status.has_kept_files())
        && !was_left_in_place(view, &service.spec, image)
}

/// Returns whether [`has_kept_files`] could become true without the record of a task: it is the
/// last of its image in its slot that has ended and may have changed a file. Its successors compare
/// the files with those that it has left, and so may find no change. `slot` is oldest first.
pub fn is_evidence_of_change(
    view: &State,
    service: &Service,
    task: &Task,
    slot: &[&Arc<Task>],
) -> bool {
    let image = image_of(&task.service_spec);
    let has_image = |other: &Task| image_of(&other.service_spec) == image;
    let may_have_changed =
        |other: &Task| !other.is_active() && may_have_run(other) && !other.status.has_kept_files();
    let last = || slot.iter().rfind(|other| has_image(other) && may_have_changed(other));
    if !is_built(&task.service_spec) || last().is_none_or(|last| last.id != task.id) {
        return false;
    }

    let mut tasks = view.tasks().of_service(service.id);
    (image == image_of(&service.spec) && compares_files(view, service))
        || tasks.any(|other| other.status.has_kept_files() && has_image(other))
}

/// Returns whether a rollback has left a service on an image. The record of the task that changed
/// the data may have been deleted since.
pub fn was_left_in_place(view: &State, spec: &ServiceSpec, image: &str) -> bool {
    let Some(stack) = spec.annotations.labels.get(STACK_LABEL) else {
        return false;
    };
    view.releases_of(stack)
        .iter()
        .filter_map(|release| release.member(&spec.annotations.name))
        .filter(|member| member.state == MemberState::KeptForData)
        .any(|member| member.spec.as_deref().map(image_of) == Some(image))
}

/// Returns whether the program of a task may have been started.
pub fn may_have_run(task: &Task) -> bool {
    match task.status.state {
        TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed => true,
        _ => task.status.container.is_some(),
    }
}
