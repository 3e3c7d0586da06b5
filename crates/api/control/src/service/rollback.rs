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
use super::storing::{self, Admitted, Entrance, Refused};
use crate::error::ControlError;

/// Starts `service rollback`. The current spec becomes the next rollback target.
pub(super) fn on_request(draft: &mut Draft, old: &Service, now: Timestamp) -> Result<Arc<Service>> {
    let state = draft.state().clone();
    let name = &old.spec.annotations.name;
    let Some(admitted) = admit_previous(&state, old) else {
        let text = format!("service {name} does not have a previous spec");
        return Err(ControlError::Precondition(text));
    };
    let admitted = admitted.map_err(|refused| explain(name, refused))?;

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
    let FailedUpdate { view, service: old, status, now } = failed;
    let admitted = admit_previous(view, old).ok_or("there is no previous spec")?;
    let admitted = admitted.map_err(|refused| summary(refused.check))?;

    let mut draft = Draft::new(view, now);
    let stored = storing::replace(&mut draft, old, admitted, now, |service, spec| {
        orchestrator::return_to_previous(view, service, spec);
        service.previous_spec = None;
        service.previous_spec_version = None;
        service.update_status = Some(status);
    });
    stored
        .and_then(|_| access::authorize(&mut draft, view, 0, &Principal::Unrestricted))
        .map_err(|_| "its previous spec is no longer allowed")?;

    Ok(draft.finish().0.actions)
}

/// Returns why a service could not be rolled back now, in words that every user may read.
pub fn obstacle(state: &State, service: &Service) -> Option<&'static str> {
    service.previous_spec.as_ref()?;
    let status = started(state, UpdateOrigin::Failure, "");
    after_failure(FailedUpdate { view: state, service, status, now: state.time() }).err()
}

fn summary(check: Check) -> &'static str {
    match check {
        Check::Volumes => "its previous volumes would put data at risk",
        Check::Routes => "its previous routes are taken, or could not be protected",
        _ => "an object or a port of its previous spec is gone or taken",
    }
}

/// Admits the previous spec of a service. Returns `None` if there is none.
fn admit_previous(
    state: &State,
    service: &Service,
) -> Option<std::result::Result<Admitted, Refused>> {
    let (previous, _) = service.previous_spec.as_deref().zip(service.previous_spec_version)?;
    Some(storing::admit(state, Entrance::Rollback(service), previous.clone()))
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
