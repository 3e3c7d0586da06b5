//! Tells an application with uploads from a database.
//!
//! An image that the project builds rarely converts its data, but it may keep SQLite there. So its
//! node compares the files with those from before the first start, and only a change of an existing
//! file keeps the image from being rolled back. If the project also routes to the image, a wait
//! means that the site is down, and the start gets the ordinary deadline. See
//! `design/decisions/0525-judge-a-built-image-by-the-files-that-it-changes.md`.

use std::time::Duration;

use cluster_state::State;
use types::members::is_member;
use types::release::Member;
use types::{Service, ServiceSpec, Task, TaskState, failing_checks, image};

use crate::co_writers::newest_release;
use crate::databases::is_database;
use crate::upgrades::{image_of, is_upgrade};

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

/// Returns whether tasks of a service have run an image, and the node of each has seen that it has
/// changed no existing file. A node that says nothing may have seen anything.
pub fn has_kept_files(view: &State, service: &Service, image: &str) -> bool {
    let mut started = view
        .tasks()
        .of_service(service.id)
        .filter(|task| image_of(&task.service_spec) == image && may_have_run(task))
        .peekable();
    started.peek().is_some() && started.all(|task| task.status.has_kept_files())
}

/// Returns whether the program of a task may have been started.
pub fn may_have_run(task: &Task) -> bool {
    match task.status.state {
        TaskState::Starting | TaskState::Running | TaskState::Complete | TaskState::Failed => true,
        _ => task.status.container.is_some(),
    }
}
