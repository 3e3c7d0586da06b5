//! Returns a service to its previous spec.

use std::sync::Arc;

use cluster_state::State;
use types::{Service, ServiceSpec};
use volume_claims::continuity::{Author, admit};

/// Gives a service its previous spec, with the mounts and the protection that outlive a rollback.
/// The caller sets the next rollback target and the update status.
pub fn return_to_previous(view: &State, service: &mut Service, previous: Arc<ServiceSpec>) {
    let admitted = admit(view, &service.spec, ServiceSpec::clone(&previous), Author::ROLLBACK);

    if admitted == *previous {
        service.spec = previous;
        service.spec_version = service.previous_spec_version.unwrap_or_default();
    } else {
        // Tasks are created from the revision that the version names, so this needs a new one.
        service.spec = Arc::new(admitted);
        service.spec_version = service.meta.version;
    }
}
