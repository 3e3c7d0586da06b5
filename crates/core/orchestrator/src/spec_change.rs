//! What another spec means to an update or rollback of its service that is not over. Only the
//! service is written here; what becomes of its tasks is for the stages.

use std::sync::Arc;

use types::service::{UpdateState, UpdateStatus};
use types::{Service, ServiceSpec, Timestamp, UpdateOrigin};

use crate::spec_diff::Difference;

enum Course {
    /// Another one begins, and this one is what it would go back to.
    New,
    /// It goes on, or stays paused, and the spec to go back to is still the one before it: whoever
    /// scales meanwhile, an autoscaler mostly, says nothing of what the tasks are to run. SwarmKit
    /// starts the update anew and would go back to the spec that fails.
    Kept,
    /// It was paused, and who asks for the same tasks again wants it tried again.
    Resumed,
    /// It is over, and only the number of replicas changes. In an incident people scale first and
    /// roll back next: the spec to go back to is still the one before the update.
    Scaled,
}

impl Course {
    fn of(service: &Service, spec: &ServiceSpec) -> Self {
        let old = &service.spec;
        let state = service.update_status.as_ref().map(|u| u.state);
        let is_scaled = || {
            let scaled = ServiceSpec {
                mode: spec.mode,
                ..ServiceSpec::clone(old)
            };
            old.mode != spec.mode && scaled == *spec
        };
        // A deploy that scales may also change a label of the service.
        let is_scaled_and_labelled = || {
            let scaled = ServiceSpec {
                mode: spec.mode,
                annotations: spec.annotations.clone(),
                ..ServiceSpec::clone(old)
            };
            old.mode != spec.mode
                && scaled == *spec
                && Difference::between(old, spec) == Difference::NONE
        };
        let was_updated = || {
            let previous = service.previous_spec.as_ref();
            previous.is_some_and(|previous| Difference::between(previous, old) != Difference::NONE)
        };
        let is_paused = match state {
            Some(UpdateState::Updating | UpdateState::RollbackStarted) => false,
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => true,
            None | Some(UpdateState::Completed)
                if !spec.mode.is_job() && is_scaled_and_labelled() && was_updated() =>
            {
                return Self::Scaled;
            }
            _ => return Self::New,
        };
        if spec.mode.is_job() || Difference::between(old, spec) != Difference::NONE {
            Self::New
        } else if is_paused && !is_scaled() {
            Self::Resumed
        } else {
            Self::Kept
        }
    }
}

/// Gives a service another spec, whose version is that of the service, and decides what becomes of
/// its update. `now` is the moment of the transaction: it numbers an update that is resumed.
pub fn revise(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    let course = Course::of(service, &spec);
    if let Course::New = course {
        service.previous_spec = Some(service.spec.clone());
        service.previous_spec_version = Some(service.spec_version);
    } else if let Some(previous) = &mut service.previous_spec {
        keep_wishes(Arc::make_mut(previous), &service.spec, &spec);
    }
    if let Course::New | Course::Scaled = course {
        service.update_status = None;
    }
    if let Course::Resumed = course {
        service
            .update_status
            .iter_mut()
            .for_each(|s| resume(s, now));
    }
    service.spec = Arc::new(spec);
    service.spec_version = service.meta.version;
}

/// What was said meanwhile of anything but the tasks holds after a rollback too.
fn keep_wishes(previous: &mut ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) {
    fn keep<T: Clone + PartialEq>(previous: &mut T, old: &T, new: &T) {
        if old != new {
            previous.clone_from(new);
        }
    }
    keep(
        &mut previous.annotations,
        &old.annotations,
        &new.annotations,
    );
    keep(&mut previous.mode, &old.mode, &new.mode);
    keep(&mut previous.update, &old.update, &new.update);
    keep(&mut previous.rollback, &old.rollback, &new.rollback);
}

fn resume(status: &mut UpdateStatus, now: Timestamp) {
    // At feature level 1 these words are all that says so.
    let (state, message) = match status.state {
        UpdateState::RollbackPaused => (UpdateState::RollbackStarted, "rollback resumed"),
        _ => (UpdateState::Updating, "update resumed"),
    };
    *status = UpdateStatus {
        state,
        started_at: now,
        completed_at: Timestamp::ZERO,
        message: message.into(),
        stated_origin: Some(UpdateOrigin::Resumed),
    };
}

/// Whether an update is under way that had been paused.
pub(crate) fn is_resumed(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.and_then(UpdateStatus::origin) == Some(UpdateOrigin::Resumed)
}
