//! Keeps another image off the data until its snapshot has been captured.

use cluster_state::State;
use types::local_snapshot::LocalSnapshot;
use types::message::WAITS_FOR_SNAPSHOT;
use types::one_off::OneOff;
use types::operation::Phase;
use types::release::Origin;
use types::{Operation, ServiceSpec, Task, Timestamp};

use super::{recording, service_name, sibling};
use crate::co_writers::newest_release;
use crate::upgrades::image_of;

/// A snapshot that a task waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate<'a> {
    /// Whether the snapshot precedes a one-off command or an update by hand.
    pub is_outside_release: bool,
    /// When its first attempt began.
    pub begun_at: Timestamp,
    /// Why it has failed. The task then waits only because its service requires a snapshot.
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

/// Returns whether a task may be the first of an image that no release has brought. The release
/// keeper must then see its service before the task is placed.
pub fn may_precede_its_snapshot(view: &State, task: &Task) -> bool {
    let spec = &*task.service_spec;
    if !crate::may_have_claims(spec) && !recording::may_write_remotely(spec) {
        return false;
    }

    view.feature_level() >= types::level::WRITERS
        && newest_release(view, spec)
            .is_some_and(|release| !release.is_active() || OneOff::of(spec).is_some())
}

/// Returns the snapshot that keeps a task from starting. Only the newest one of its service counts.
pub fn gate<'a>(view: &'a State, task: &Task) -> Option<Gate<'a>> {
    let spec = &*task.service_spec;
    let name = service_name(spec);
    let parts = || {
        view.operations()
            .iter()
            .filter_map(|operation| Some((&**operation, operation.as_snapshot()?)))
            .filter(|(_, work)| work.images.contains_key(name))
    };

    let (newest, work) = parts().max_by_key(|(operation, _)| operation.meta.created_at)?;
    let is_sibling = |(operation, other): &(&Operation, &LocalSnapshot)| {
        operation.meta.created_at == newest.meta.created_at && other.images == work.images
    };
    let is_captured = parts().filter(is_sibling).all(|(_, part)| part.captured_at.is_some());
    if is_captured || work.images.get(name)? == image_of(spec) {
        return None;
    }

    let failure = parts()
        .filter(is_sibling)
        .find(|(operation, _)| operation.phase == Phase::Failed)
        .map(|(operation, _)| operation.outcome.message.as_str());
    if failure.is_some() && !is_required(view, spec, work) {
        return None;
    }

    Some(Gate {
        is_outside_release: work.is_outside_release,
        begun_at: work.earlier_attempts.first().copied().unwrap_or(newest.meta.created_at),
        failure,
    })
}

/// Whether the image of a spec must not start without this snapshot.
fn is_required(view: &State, spec: &ServiceSpec, work: &LocalSnapshot) -> bool {
    // The setting can change without a new task. A rollback may remove it before it has stopped the
    // task of the new image, so it ends the wait only for the image that the service still has.
    let current = sibling(view, spec, service_name(spec)).unwrap_or(spec);
    let is_own_setting = OneOff::of(spec).is_some() || image_of(current) != image_of(spec);
    let is_set =
        current.options.requires_snapshot || (is_own_setting && spec.options.requires_snapshot);

    // A full disk must not prevent the return to a version that works.
    let is_of_rollback = !work.is_outside_release
        && view
            .releases()
            .get(work.release)
            .is_some_and(|release| matches!(release.origin, Origin::Rollback(_)));

    is_set
        && !is_of_rollback
        && super::last(view, spec).is_none_or(|writer| writer.image != image_of(spec))
}
