//! Keeps another image off the data until its snapshot is complete, or has been captured if it is
//! not required.

use cluster_state::State;
use types::local_snapshot::LocalSnapshot;
use types::message::WAITS_FOR_SNAPSHOT;
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::operation::Phase;
use types::release::{MemberState, Release};
use types::{Operation, ServiceSpec, Task, Timestamp};

use super::{required, service_name};
use crate::co_writers::newest_release;
use crate::upgrades::image_of;

/// A snapshot that a task waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate<'a> {
    /// Whether the snapshot precedes a one-off command or an update by hand.
    pub is_outside_release: bool,
    /// Whether the task must not start without it.
    pub is_required: bool,
    /// Whether the task gets a node meanwhile, because a release stops its predecessor for the
    /// capture. That node then holds it back.
    pub lets_task_be_placed: bool,
    /// When its first attempt began.
    pub begun_at: Timestamp,
    /// Why it has failed. The task then waits only because the snapshot is required.
    pub failure: Option<&'a str>,
}

impl Gate<'_> {
    /// Returns the reason for the task's status.
    pub fn reason(&self) -> String {
        match self.failure.and_then(|why| why.lines().next()) {
            Some(why) => format!("its required snapshot has failed: {why}"),
            None => WAITS_FOR_SNAPSHOT.to_owned(),
        }
    }
}

/// One node's part of a snapshot.
#[derive(Clone, Copy)]
struct Part<'a> {
    operation: &'a Operation,
    work: &'a LocalSnapshot,
    release: &'a Release,
}

/// Returns whether a task may be the first of an image that no release has brought. The release
/// keeper must then see its service before the task is placed.
pub fn may_precede_its_snapshot(view: &State, task: &Task) -> bool {
    let spec = &*task.service_spec;
    let may_get_snapshot = crate::may_have_claims(spec)
        || spec.options.snapshot == Some(true)
        || OneOff::of(spec).is_some();

    may_get_snapshot && newest_release(view, spec).is_some()
}

/// Returns the snapshot that keeps a task from starting. Only the newest one of its service counts.
pub fn gate<'a>(view: &'a State, task: &Task) -> Option<Gate<'a>> {
    let spec = &*task.service_spec;
    let parts = newest_snapshot(view, spec);
    let Part { operation, work, release } = *parts.first()?;

    let is_complete = parts.iter().all(|part| part.operation.phase == Phase::Done);
    if is_complete || work.images.get(service_name(spec))? == image_of(spec) {
        return None;
    }

    let is_captured = parts.iter().all(|part| part.work.captured_at.is_some());
    let failed = parts.iter().map(|part| part.operation).find(|part| part.phase == Phase::Failed);
    let is_pending = !is_captured && failed.is_none();

    // A snapshot that was complete may have expired since. Without a record of the image, only the
    // task's age tells that it has not been waiting for this one.
    let may_have_expired = is_captured
        && failed.is_some_and(|failed| failed.meta.updated_at < task.meta.created_at)
        && super::last(view, spec).is_none();
    let is_required = !may_have_expired
        && required::binds(view, spec, operation.meta.created_at, work.is_required);
    if !is_pending && !is_required {
        return None;
    }

    // While its member waits, a task is the work of a client and not of the release.
    let is_ahead_of_release = release.is_active()
        && release
            .member(&spec.annotations.name)
            .is_some_and(|member| member.state == MemberState::Waiting);
    let is_of_client = work.is_outside_release || OneOff::of(spec).is_some() || is_ahead_of_release;

    Some(Gate {
        is_outside_release: work.is_outside_release,
        is_required,
        lets_task_be_placed: is_pending && !is_of_client,
        begun_at: work.earlier_attempts.first().copied().unwrap_or(operation.meta.created_at),
        failure: failed.map(|failed| failed.outcome.message.as_str()),
    })
}

/// Returns the parts of the newest snapshot of a spec's stack that names its service.
fn newest_snapshot<'a>(view: &'a State, spec: &ServiceSpec) -> Vec<Part<'a>> {
    let Some(stack) = spec.annotations.labels.get(STACK_LABEL) else {
        return Vec::new();
    };
    let name = service_name(spec);

    let mut parts = Vec::new();
    for operation in view.operations().iter() {
        if let Some(work) = operation.as_snapshot()
            && work.images.contains_key(name)
            && let Some(release) = view.releases().get(work.release)
            && release.stack() == stack
        {
            parts.push(Part { operation, work, release });
        }
    }

    if let Some(newest) = parts.iter().copied().max_by_key(|part| part.operation.meta.created_at) {
        parts.retain(|part| {
            part.operation.meta.created_at == newest.operation.meta.created_at
                && part.work.images == newest.work.images
        });
    }
    parts
}
