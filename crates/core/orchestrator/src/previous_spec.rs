//! Returns a service to its previous spec.

use std::sync::Arc;

use types::{Service, ServiceSpec};

/// Gives a service the spec `admitted`, which is `previous` with the mounts and the protection that
/// outlive a rollback. The caller sets the next rollback target and the update status.
pub fn return_to_previous(
    service: &mut Service,
    previous: Arc<ServiceSpec>,
    admitted: ServiceSpec,
) {
    if admitted == *previous {
        service.spec = previous;
        service.spec_version = service.previous_spec_version.unwrap_or_default();
    } else {
        // Tasks are created from the revision that the version names, so this needs a new one.
        service.spec = Arc::new(admitted);
        service.spec_version = service.meta.version;
    }
}
