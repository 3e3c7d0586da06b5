//! What another spec means to an update or rollback of its service that is not over. Only the
//! service is written here; what becomes of its tasks is for the stages.

use std::sync::Arc;

use types::service::{CanaryPhase, UpdateState, UpdateStatus};
use types::{Service, ServiceMode, ServiceSpec, Timestamp, UpdateOrigin};

use crate::spec_diff::Difference;
use crate::terms::canary_limit;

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
    /// Another one begins in place of a canary that was never promoted, and is nothing to go back
    /// to.
    Superseded,
}

impl Course {
    fn of(service: &Service, spec: &ServiceSpec) -> Self {
        let old = &service.spec;
        let state = service.update_status.as_ref().map(|u| u.state);
        // A deploy that scales may also change a label of the service.
        let is_scaled = || {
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
                if !spec.mode.is_job() && is_scaled() && was_updated() =>
            {
                return Self::Scaled;
            }
            _ => return Self::New,
        };
        if spec.mode.is_job() || Difference::between(old, spec) != Difference::NONE {
            canary_limit(service).map_or(Self::New, |_| Self::Superseded)
        } else if is_paused && !(is_scaled() && old.annotations == spec.annotations) {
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
    if let Course::New | Course::Scaled | Course::Superseded = course {
        service.update_status = None;
    }
    if let Some(status) = &mut service.update_status
        && (status.state, status.canary) == (UpdateState::Updating, CanaryPhase::Held)
        && spec.options.canary != service.spec.options.canary
    {
        status.canary = CanaryPhase::Starting;
        "update in progress".clone_into(&mut status.message);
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

/// Sets the number of replicas for the autoscaler. The update and the way back stay as they are.
pub fn rescale(service: &mut Service, replicas: u64) {
    Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas };
    service.spec_version = service.meta.version;
    // A spec without autoscaling keeps its own number, since nothing would wake it from zero.
    if let Some(previous) = &mut service.previous_spec
        && let Some(policy) = previous.options.autoscale
    {
        let replicas = policy.bound(replicas);
        Arc::make_mut(previous).mode = ServiceMode::Replicated { replicas };
    }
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
    // The bounds were checked against the volumes and routes of the new spec only.
    if let (Some(policy), ServiceMode::Replicated { replicas }) =
        (previous.options.autoscale, &mut previous.mode)
    {
        *replicas = policy.bound(*replicas);
    }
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
        canary: match status.canary {
            CanaryPhase::Promoted => CanaryPhase::Promoted,
            CanaryPhase::Starting | CanaryPhase::Held => CanaryPhase::Starting,
        },
    };
}

/// Whether an update is under way that had been paused.
pub(crate) fn is_resumed(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.and_then(UpdateStatus::origin) == Some(UpdateOrigin::Resumed)
}
