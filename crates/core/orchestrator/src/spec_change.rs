//! How a new spec affects an unfinished update or rollback. This module changes only the service;
//! the stages handle its tasks. See "Spec changes" in `design/orchestration.md`.

use std::sync::Arc;

use cluster_state::State;
use spec_diff::{Difference, only_stops_or_starts};
use types::naming::ACCEPT_LABEL;
use types::service::{CanaryPhase, UpdateState, UpdateStatus};
use types::{Service, ServiceMode, ServiceSpec, Timestamp, UpdateOrigin};

use crate::policies::canary_limit;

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
        let state = service.update_status.as_ref().map(|status| status.state);
        if only_stops_or_starts(old, spec) {
            return if state.is_none_or(UpdateState::is_over) { Self::Scaled } else { Self::Kept };
        }

        let is_paused = match state {
            Some(UpdateState::Updating | UpdateState::RollbackStarted) => false,
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => true,
            None | Some(UpdateState::Completed)
                if !spec.mode.is_job() && only_scales(old, spec) && was_updated(service) =>
            {
                return Self::Scaled;
            }
            _ => return Self::New,
        };

        // An update or rollback is unfinished.
        if spec.mode.is_job() || Difference::between(old, spec) != Difference::NONE {
            return if canary_limit(service).is_some() { Self::Superseded } else { Self::New };
        }
        if !is_paused {
            return Self::Kept;
        }

        let changes_only_replicas = only_scales(old, spec) && old.annotations == spec.annotations;
        if changes_only_replicas { Self::Kept } else { Self::Resumed }
    }
}

/// Whether a new spec only scales the service. A deploy that scales may also change its labels.
fn only_scales(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let scaled =
        ServiceSpec { mode: new.mode, annotations: new.annotations.clone(), ..old.clone() };
    old.mode != new.mode && scaled == *new && Difference::between(old, new) == Difference::NONE
}

/// Whether a new spec differs only in the label that accepts a change.
fn only_accepts(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let Some(code) = new.annotations.labels.get(ACCEPT_LABEL) else {
        return false;
    };

    let mut labeled = old.clone();
    let earlier = labeled.annotations.labels.insert(ACCEPT_LABEL.to_owned(), code.clone());
    earlier.as_ref() != Some(code) && labeled == *new
}

/// Whether the service has a rollback target whose tasks differ from the current ones.
fn was_updated(service: &Service) -> bool {
    let previous = service.previous_spec.as_ref();
    previous
        .is_some_and(|previous| Difference::between(previous, &service.spec) != Difference::NONE)
}

/// Sets a new spec and adjusts the service's update status and rollback target. `now` is the
/// transaction's time, which identifies a resumed update.
pub fn revise(service: &mut Service, spec: ServiceSpec, now: Timestamp) {
    // Docker's clients must store this label before the rollback that it accepts.
    if only_accepts(&service.spec, &spec) {
        service.spec = Arc::new(spec);
        service.spec_version = service.next_spec_version();
        return;
    }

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

    // A different number of canaries ends the hold.
    if let Some(status) = &mut service.update_status
        && status.state == UpdateState::Updating
        && status.canary == CanaryPhase::Held
        && spec.options.canary != service.spec.options.canary
    {
        status.canary = CanaryPhase::Starting;
        "update in progress".clone_into(&mut status.message);
    }

    if let UpdateEffect::Resumed = effect
        && let Some(status) = &mut service.update_status
    {
        resume(status, now);
    }

    service.spec = Arc::new(spec);
    service.spec_version = service.next_spec_version();
}

/// Sets the replica count for the autoscaler, keeping the update status and the rollback target.
pub fn rescale(service: &mut Service, replicas: u64) {
    Arc::make_mut(&mut service.spec).mode = ServiceMode::Replicated { replicas };
    service.spec_version = service.next_spec_version();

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
/// that has no revision yet.
pub fn amend(view: &State, service: &mut Service, edit: impl Fn(&mut ServiceSpec)) -> bool {
    let id = service.id;
    let current = service.spec_version;
    let mut unused_versions = (1..=service.meta.version)
        .rev()
        .filter(|version| *version != current && view.revision(id, *version).is_none());

    let previous = (service.previous_spec.as_mut()).zip(service.previous_spec_version.as_mut());
    let specs = std::iter::once((&mut service.spec, &mut service.spec_version)).chain(previous);

    let mut has_changed = false;
    for (spec, version) in specs {
        let mut edited = ServiceSpec::clone(spec);
        edit(&mut edited);
        if edited != **spec {
            *version = unused_versions.next().unwrap_or(*version);
            *spec = Arc::new(edited);
            has_changed = true;
        }
    }
    has_changed
}

/// Copies changed settings that do not affect tasks to the previous spec, so they survive a
/// rollback.
fn carry_over_settings(previous: &mut ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) {
    fn copy_if_changed<T: Clone + PartialEq>(previous: &mut T, old: &T, new: &T) {
        if old != new {
            previous.clone_from(new);
        }
    }

    copy_if_changed(&mut previous.annotations, &old.annotations, &new.annotations);
    copy_if_changed(&mut previous.mode, &old.mode, &new.mode);
    // Clamp the count to the previous spec's own autoscaling bounds. The new bounds were validated
    // only against the volumes and routes of the new spec.
    if let Some(policy) = previous.options.autoscale
        && let ServiceMode::Replicated { replicas } = &mut previous.mode
    {
        *replicas = policy.bound(*replicas);
    }
    copy_if_changed(&mut previous.update, &old.update, &new.update);
    copy_if_changed(&mut previous.rollback, &old.rollback, &new.rollback);
}

fn resume(status: &mut UpdateStatus, now: Timestamp) {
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
