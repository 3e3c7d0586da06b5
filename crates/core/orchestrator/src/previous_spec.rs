//! Returns a service to its previous spec.

use std::sync::Arc;

use cluster_state::State;
use types::{Service, ServiceSpec};

use crate::spec_version::restored_spec_version;

/// Gives a service the spec `admitted`, which is its previous one with the mounts and the
/// protection that outlive a rollback. The caller then sets the rollback target and the status.
pub fn return_to_previous(view: &State, service: &mut Service, admitted: ServiceSpec) {
    service.spec_version = restored_spec_version(view, service, &admitted);

    // Tasks that share the spec with their service need not be compared with it.
    let unchanged = service.previous_spec.clone().filter(|previous| **previous == admitted);
    service.spec = unchanged.unwrap_or_else(|| Arc::new(admitted));
}
