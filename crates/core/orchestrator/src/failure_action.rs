//! Pauses or rolls back an update that has failed.
//!
//! A rollback stores a spec, so it must pass the same checks as any other. Those are in the control
//! API, which supplies them as a [`RollBack`]. Without one, a failed update is only paused.

use std::sync::Arc;

use cluster_state::{Action, Guard, State, Step};
use types::message::{update_paused, update_rolled_back};
use types::service::{FailureAction, UpdateState, UpdateStatus};
use types::{Service, ServiceSpec, Timestamp, UpdateOrigin};

use crate::dependencies;
use crate::previous_spec::return_to_previous;
use crate::service_view::ServiceView;
use crate::update_plan::UpdatePlan;

/// Returns the actions that give a service its previous spec, or why it may not have that spec.
pub type RollBack = fn(FailedUpdate<'_>) -> Result<Vec<Action>, &'static str>;

/// An update that is to be rolled back.
#[derive(Debug)]
pub struct FailedUpdate<'a> {
    /// The cluster state.
    pub view: &'a State,
    /// The service, with the spec that has failed.
    pub service: &'a Service,
    /// The spec to return to. Its secrets, configs and networks exist.
    pub previous: &'a ServiceSpec,
    /// The update status with which the rollback begins.
    status: UpdateStatus,
    /// The leader's time.
    pub now: Timestamp,
}

impl<'a> FailedUpdate<'a> {
    /// Describes the rollback of a service, which begins with `status`.
    ///
    /// # Errors
    /// If there is no previous spec, or no task of it could start.
    pub fn new(
        view: &'a State,
        service: &'a Service,
        status: UpdateStatus,
        now: Timestamp,
    ) -> Result<Self, String> {
        let previous = service.previous_spec.as_deref().ok_or("there is no previous spec")?;
        match dependencies::removed(view, previous) {
            Some(why) => Err(why),
            None => Ok(Self { view, service, previous, status, now }),
        }
    }

    /// Gives a copy of the service the admitted form of its previous spec. The spec that has failed
    /// is discarded, so that no rollback returns to it.
    pub fn begin_rollback(&self, service: &mut Service, admitted: ServiceSpec) {
        return_to_previous(self.view, service, admitted);
        service.previous_spec = None;
        service.previous_spec_version = None;
        service.update_status = Some(self.status.clone());
    }
}

/// Plans the failure action. `reason` completes the messages "update paused" and "update rolled
/// back".
pub(crate) fn plan(
    service_view: &ServiceView<'_>,
    action: FailureAction,
    reason: String,
) -> UpdatePlan {
    let service = service_view.service;
    let step = if service_view.update_state() == UpdateState::RollbackStarted {
        pause(service, UpdateState::RollbackPaused, format!("rollback paused {reason}"))
    } else if action == FailureAction::Rollback {
        return UpdatePlan { rollback_reason: Some(reason), ..UpdatePlan::default() };
    } else {
        pause(service, UpdateState::Paused, update_paused(&reason))
    };

    UpdatePlan { status: Some(step), ..UpdatePlan::default() }
}

/// Returns the step that rolls back the running update, or pauses it if it cannot be rolled back.
/// `reason` completes the message "update rolled back".
pub fn abort(
    view: &State,
    service: &Arc<Service>,
    now: Timestamp,
    reason: &str,
    roll_back: RollBack,
) -> Option<Step> {
    let service_view = ServiceView::new(view, service, now);
    if service_view.update_state() != UpdateState::Updating {
        return None;
    }
    Some(roll_back_or_pause(&service_view, reason, Some(roll_back)))
}

/// Returns the step that begins the rollback, or that pauses the update and says why.
pub(crate) fn roll_back_or_pause(
    service_view: &ServiceView<'_>,
    reason: &str,
    roll_back: Option<RollBack>,
) -> Step {
    let ServiceView { view, service, now, .. } = *service_view;
    let pause_with = |obstacle: &str| {
        pause(service, UpdateState::Paused, update_paused(&format!("{reason}; {obstacle}")))
    };

    let Some(roll_back) = roll_back else {
        return pause_with("it cannot be rolled back");
    };

    let status = UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: service_view.next_update().started_at(),
        stated_origin: Some(UpdateOrigin::Failure),
        message: update_rolled_back(reason),
        ..service.update_status.clone().unwrap_or_default()
    };
    let failed = FailedUpdate::new(view, service, status, now);
    match failed.and_then(|failed| Ok(roll_back(failed)?)) {
        Ok(actions) => Step {
            guards: [Guard::service(service)].into_iter().collect(),
            actions: actions.into(),
        },
        Err(why) => pause_with(&format!("it cannot be rolled back: {why}")),
    }
}

fn pause(service: &Service, state: UpdateState, message: String) -> Step {
    let mut service = service.clone();
    let status = service.update_status.get_or_insert_default();
    status.state = state;
    status.message = message;
    Step::unguarded(Action::Update(service.into()))
}
