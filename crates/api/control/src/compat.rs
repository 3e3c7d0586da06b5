//! Fallbacks for older releases.

use cluster_state::State;
use control_base::registry_login::{is_hidden, resolve};
use types::{Capability, Claim, ServiceSpec};
use wire::api::{self, task_spec::Runtime};

use crate::{crud, service};

/// Puts the registry login back into a request that a manager is about to forward, because a leader
/// of 0.3.0 would store the placeholder. `state` is unmasked. An invalid request is left for the
/// leader to reject.
pub fn restore_login(state: &State, request: &mut api::UpdateServiceRequest) {
    if let Ok(old) = crud::find(state.services(), &request.service_id)
        && let Ok(mut spec) = service::spec(request.spec.clone())
        && is_hidden(&spec)
        && let Some(task) = request.spec.as_mut().and_then(|spec| spec.task.as_mut())
        && let Some(Runtime::Container(container)) = &mut task.runtime
    {
        resolve(Some(old), &mut spec);
        let resolved = spec.task.container().and_then(|c| c.pull_options.as_ref());
        container.pull_options = resolved.map(Into::into);
    }
}

/// Returns whether the node of a claim would report its volume. A node before 0.4.0 mounts a host
/// path as a plain bind, and never reports it.
pub(crate) fn can_report_volume(state: &State, claim: &Claim) -> bool {
    !types::host_path::is_derived_name(&claim.volume)
        || state.nodes().get(claim.node).is_some_and(|node| node.has(Capability::HostPaths))
}

/// Returns whether an update keeps the named volumes of a service. They are not checked again,
/// because an earlier release may have stored backup labels that cannot work yet.
pub(crate) fn keeps_stored_mounts(stored: &ServiceSpec, spec: &ServiceSpec) -> bool {
    volume_claims::named_volumes(stored).eq(volume_claims::named_volumes(spec))
}
