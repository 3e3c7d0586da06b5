//! Returns a service to an earlier spec: on request, as the failure action of an update, or in the
//! rollback of a release.

use std::sync::Arc;

use access::Principal;
use cluster_state::{Action, Draft, State};
use orchestrator::FailedUpdate;
use types::service::{CanaryPhase, UpdateState, UpdateStatus};
use types::{Service, ServiceSpec, Timestamp, UpdateOrigin};

use super::Result;
use super::checks::Check;
use super::storing::{self, Entrance, Refused};
use crate::error::ControlError;

/// Starts `service rollback`. The current spec becomes the next rollback target.
pub(super) fn on_request(draft: &mut Draft, old: &Service, now: Timestamp) -> Result<Arc<Service>> {
    let state = draft.state().clone();
    let name = &old.spec.annotations.name;
    let (Some(previous), Some(_)) = (old.previous_spec.as_deref(), old.previous_spec_version)
    else {
        let text = format!("service {name} does not have a previous spec");
        return Err(ControlError::Precondition(text));
    };
    let admitted = storing::admit(&state, Entrance::Rollback(old), previous.clone())
        .map_err(|refused| explain(name, refused))?;

    // Unlike that of the failure action, this image may be new to the data, as after an undo.
    super::required_snapshot::check(&state, Some(old), admitted.spec())?;

    storing::replace(draft, old, admitted, now, |service, spec| {
        orchestrator::return_to_previous(&state, service, spec);
        service.previous_spec = Some(old.spec.clone());
        service.previous_spec_version = Some(old.spec_version);
        service.update_status =
            Some(started(&state, UpdateOrigin::Asked, "manually requested rollback"));
    })
}

fn explain(name: &str, Refused { check, error }: Refused) -> ControlError {
    let prefix = format!("service {name} cannot go back to its previous spec");
    match check {
        Check::References => ControlError::Precondition(format!(
            "{prefix}: {error}; make what it needs again, or update the service instead"
        )),
        Check::Volumes => ControlError::Precondition(format!("{prefix}: {error}")),
        _ => error,
    }
}

/// Carries out the failure action `rollback`, with the checks of an admin's `service rollback`.
///
/// # Errors
/// If the rollback is refused. The text quotes nothing from the cluster state, because it is stored
/// where the service's deployers can read it.
pub fn after_failure(failed: FailedUpdate<'_>) -> std::result::Result<Vec<Action>, &'static str> {
    let FailedUpdate { view, service: old, previous, now, .. } = failed;
    if super::conversion::has_upgraded_database(view, old, previous) {
        return Err("its new image may have converted the data");
    }

    let admitted = storing::admit(view, Entrance::Rollback(old), previous.clone())
        .map_err(|refused| summary(refused.check))?;

    let mut draft = Draft::new(view, now);
    let revise = |service: &mut Service, spec| failed.begin_rollback(service, spec);
    storing::replace(&mut draft, old, admitted, now, revise)
        .map_err(|_| "its previous spec cannot be stored")?;
    access::authorize(&mut draft, view, 0, &Principal::Unrestricted)
        .map_err(|_| "the rules for deployers refuse a host or a privilege of its previous spec")?;

    Ok(draft.finish().0.actions)
}

/// Returns why a service could not be rolled back now, in words that every user may read. This
/// costs as much as one update of the service.
pub fn obstacle(state: &State, service: &Service) -> Option<String> {
    service.previous_spec.as_ref()?;
    let status = started(state, UpdateOrigin::Failure, "");
    let failed = FailedUpdate::new(state, service, status, state.time());
    failed.and_then(|failed| Ok(after_failure(failed)?)).err()
}

fn summary(check: Check) -> &'static str {
    match check {
        Check::Volumes => "its previous volumes would put data at risk",
        Check::Routes => "its previous routes are taken, or could not be protected",
        _ => "its previous ports or addresses are taken, or its dependencies cannot be met",
    }
}

/// Starts a rollback to `spec`, which is from one of the releases of the service's stack. It
/// follows the rollback policy and has no canaries.
///
/// After a failure, the rollback target becomes `spec` too. A script that answers a failed deploy
/// with `service rollback` then stays on the good version.
pub fn restore(
    draft: &mut Draft,
    old: &Service,
    spec: ServiceSpec,
    origin: UpdateOrigin,
    message: &str,
) -> Result<()> {
    let state = draft.state().clone();
    let admitted = storing::admit(&state, Entrance::Restore(old, origin), spec)?;

    let stored = storing::replace(draft, old, admitted, state.time(), |service, spec| {
        service.spec_version = orchestrator::restored_spec_version(&state, old, &spec);
        service.spec = Arc::new(spec);

        // After a failure, another rollback must not return to the spec that has failed.
        if origin == UpdateOrigin::Failure {
            service.previous_spec = Some(service.spec.clone());
            service.previous_spec_version = Some(service.spec_version);
        } else {
            service.previous_spec = Some(old.spec.clone());
            service.previous_spec_version = Some(old.spec_version);
        }

        service.update_status = Some(started(&state, origin, message));
    });
    stored.map(drop)
}

/// The transaction's time identifies the rollback. The clock may be behind the cluster state.
fn started(state: &State, origin: UpdateOrigin, message: &str) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: state.time(),
        completed_at: Timestamp::ZERO,
        message: message.to_owned(),
        stated_origin: Some(origin),
        canary: CanaryPhase::default(),
    }
}
