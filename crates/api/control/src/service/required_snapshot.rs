//! Refuses a new image if its service requires a snapshot, and none could even begin.

use cluster_state::State;
use types::{Refusal, Service, ServiceSpec};
use volume_claims::writers::{required, service_name};

use super::Result;
use crate::error::ControlError;
use crate::volume::backup::refused;

/// Checks `spec` for the service `old`, or for a new service.
pub(super) fn check(state: &State, old: Option<&Service>, spec: &ServiceSpec) -> Result<()> {
    match required::obstacle(state, old.map(|old| &*old.spec), spec) {
        Some(why) => Err(refusal(service_name(spec), why)),
        None => Ok(()),
    }
}

/// Returns the error for a service whose required snapshot is impossible.
pub fn refusal(service: &str, why: &str) -> ControlError {
    refused(Refusal::new(
        format!("service {service} requires a snapshot, but {why}"),
        "to start the image without one, take a backup, and set x-snapshot or --update-snapshot \
         to true",
    ))
}
