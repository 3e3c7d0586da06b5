//! Canary updates: an update replaces a few tasks, then waits to be promoted.
//!
//! The canaries are the slots that are not outdated. They are counted from the tasks, so neither a
//! new leader nor the loss of task history lets the update go further.

use types::Service;
use types::service::{CanaryPhase, UpdateState};

use crate::dependencies;
use crate::policies::canary_limit;
use crate::service_view::ServiceView;
use crate::slot_index::SlotIndex;
use crate::update_plan::UpdatePlan;

/// Limits an update to `limit` slots, and holds it once the canaries have passed monitoring.
/// `is_settled` means that no new task is starting or being monitored.
pub(crate) fn limit_to_canaries(
    service_view: &ServiceView<'_>,
    slot_index: &SlotIndex,
    limit: u64,
    is_settled: bool,
    mut update_plan: UpdatePlan,
) -> UpdatePlan {
    let service = service_view.service;
    let missing_canaries = limit.min(slot_index.held()).saturating_sub(slot_index.up_to_date());
    let remaining = usize::try_from(missing_canaries).unwrap_or(usize::MAX);

    if remaining == 0 && is_settled && !service.is_canary_held() {
        let mut service = Service::clone(service);
        let status = service.update_status.get_or_insert_default();
        status.canary = CanaryPhase::Held;
        "the canary runs; the update waits to be promoted".clone_into(&mut status.message);
        return UpdatePlan::status(service);
    }

    update_plan.slots.truncate(remaining);
    // Stopping an outdated task without a node is pointless during a hold, because its slot would
    // be refilled with the previous spec.
    update_plan.unplaced.truncate(if service.is_canary_held() { 0 } else { remaining });
    update_plan
}

/// Returns the spec version for a new slot during a canary hold, so that scaling adds no canaries.
pub(crate) fn stable_version(service_view: &ServiceView<'_>) -> Option<u64> {
    let service = service_view.service;
    let is_held = service.update_status.as_ref()?.canary == CanaryPhase::Held;
    if !is_held || canary_limit(service).is_none() {
        return None;
    }

    let previous = service.previous_spec.as_ref()?;
    let can_start = dependencies::removed(service_view.view, previous).is_none();
    if can_start { service.previous_spec_version } else { None }
}

/// Lets a canary update replace the remaining tasks. Returns whether one was in progress.
pub fn promote(service: &mut Service) -> bool {
    let is_canary = canary_limit(service).is_some();
    match &mut service.update_status {
        Some(status) if is_canary && status.state == UpdateState::Updating => {
            status.canary = CanaryPhase::Promoted;
            "update promoted".clone_into(&mut status.message);
            true
        }
        _ => false,
    }
}
