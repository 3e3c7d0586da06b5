//! How a new spec affects an unfinished update or rollback. This module changes only the service;
//! the stages handle its tasks.

use std::sync::Arc;

use cluster_state::State;
use types::service::{CanaryPhase, UpdateState, UpdateStatus};
use types::{Service, ServiceMode, ServiceSpec, Timestamp, UpdateOrigin};

use crate::policies::canary_limit;
use crate::spec_diff::{Difference, only_stops_or_starts};

enum UpdateEffect {
    /// A new update starts, and the current spec becomes the rollback target.
    New,
    /// The update continues or stays paused, with the same rollback target, because scaling,
    /// stopping and starting do not change what tasks run. SwarmKit restarts the update, and would
    /// roll back to the failing spec.
    Kept,
    /// The update was paused, and submitting the same task spec resumes it.
    Resumed,
    /// The update has finished, and the service is only scaled, stopped or started. The rollback
    /// target stays, because in an incident people scale first and roll back next.
    Scaled,
    /// A new update replaces an unpromoted canary, which does not become the rollback target.
    Superseded,
}

impl UpdateEffect {
    fn of(service: &Service, spec: &ServiceSpec) -> Self {
        let old = &service.spec;
        let state = service.update_status.as_ref().map(|u| u.state);
        if only_stops_or_starts(old, spec) {
            return if state.is_none_or(UpdateState::is_over) { Self::Scaled } else { Self::Kept };
        }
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

/// Sets a new spec and adjusts the service's update status and rollback target. `now` is the
/// transaction's time, which identifies a resumed update.
pub fn revise(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    let effect = UpdateEffect::of(service, &spec);
    if let UpdateEffect::New = effect {
        let mut previous = service.spec.clone();
        // Rolling back a deploy that started the service must not stop it again.
        if previous.options.stopped.is_some() {
            Arc::make_mut(&mut previous).options.stopped = None;
        }
        service.previous_spec = Some(previous);
        service.previous_spec_version = Some(service.spec_version);
    } else if let Some(previous) = &mut service.previous_spec {
        carry_over_settings(Arc::make_mut(previous), &service.spec, &spec);
    }
    if let UpdateEffect::New | UpdateEffect::Scaled | UpdateEffect::Superseded = effect {
        service.update_status = None;
    }
    if let Some(status) = &mut service.update_status
        && (status.state, status.canary) == (UpdateState::Updating, CanaryPhase::Held)
        && spec.options.canary != service.spec.options.canary
    {
        status.canary = CanaryPhase::Starting;
        "update in progress".clone_into(&mut status.message);
    }
    if let UpdateEffect::Resumed = effect {
        service.update_status.iter_mut().for_each(|s| resume(s, now));
    }
    service.spec = Arc::new(spec);
    service.spec_version = service.meta.version;
}

/// Sets the replica count for the autoscaler, keeping the update status and the rollback target.
pub fn rescale(service: &mut Service, replicas: u64) {
    Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas };
    service.spec_version = service.meta.version;
    // Give the rollback target the new count only if it is autoscaled too. Otherwise a rollback
    // could leave the service at zero replicas, with no autoscaler to scale it up.
    if let Some(previous) = &mut service.previous_spec
        && let Some(policy) = previous.options.autoscale
    {
        let replicas = policy.bound(replicas);
        Arc::make_mut(previous).mode = ServiceMode::Replicated { replicas };
    }
}

/// Edits both the current spec and the rollback target, and keeps the update status. Returns
/// whether either has changed.
///
/// Tasks are created from the revision that a spec version names, so a changed spec gets a version
/// that has no revision yet. Later updates use versions above that of the service.
pub fn amend(view: &State, service: &mut Service, edit: impl Fn(&mut ServiceSpec)) -> bool {
    let (id, current) = (service.id, service.spec_version);
    let versions = (1..=service.meta.version).rev();
    let mut unused = versions.filter(|v| *v != current && view.revision(id, *v).is_none());
    let previous = (service.previous_spec.as_mut()).zip(service.previous_spec_version.as_mut());
    let specs = std::iter::once((&mut service.spec, &mut service.spec_version)).chain(previous);
    let mut has_changed = false;
    for (spec, version) in specs {
        let mut edited = ServiceSpec::clone(spec);
        edit(&mut edited);
        if edited != **spec {
            *version = unused.next().unwrap_or(*version);
            (*spec, has_changed) = (Arc::new(edited), true);
        }
    }
    has_changed
}

/// Copies changed settings that do not affect tasks to the previous spec, so they survive a
/// rollback.
fn carry_over_settings(previous: &mut ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) {
    fn keep<T: Clone + PartialEq>(previous: &mut T, old: &T, new: &T) {
        if old != new {
            previous.clone_from(new);
        }
    }
    keep(&mut previous.annotations, &old.annotations, &new.annotations);
    keep(&mut previous.mode, &old.mode, &new.mode);
    // Clamp the count to the previous spec's own autoscaling bounds. The new bounds were validated
    // only against the volumes and routes of the new spec.
    if let (Some(policy), ServiceMode::Replicated { replicas }) =
        (previous.options.autoscale, &mut previous.mode)
    {
        *replicas = policy.bound(*replicas);
    }
    keep(&mut previous.update, &old.update, &new.update);
    keep(&mut previous.rollback, &old.rollback, &new.rollback);
}

fn resume(status: &mut UpdateStatus, now: Timestamp) {
    // At feature level 1, only this message records the origin.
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

/// Whether the update was resumed after a pause.
pub(crate) fn is_resumed(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.and_then(UpdateStatus::origin) == Some(UpdateOrigin::Resumed)
}
