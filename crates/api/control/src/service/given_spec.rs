//! Reads the service spec in a request, whose labels may need escaping before they are stored.

use cluster_state::State;
use control_base::registry_login::{is_hidden, resolve};
use types::ServiceSpec;
use wire::api::{self, task_spec::Runtime};

use crate::crud;
use crate::error::ControlError;

/// Reads the spec that a caller gave.
pub fn spec(mut given: Option<api::ServiceSpec>) -> Result<ServiceSpec, ControlError> {
    if let Some(annotations) = given.as_mut().and_then(|spec| spec.annotations.as_mut()) {
        wire::labels::escape(&mut annotations.labels);
    }
    crud::spec(given)
}

/// Puts the registry login back into a request that was built from a masked state, because the
/// lookup of its image's tag needs that login. `state` is unmasked. An invalid request is left for
/// the leader to reject.
pub fn restore_login(state: &State, request: &mut api::UpdateServiceRequest) {
    if let Ok(old) = crud::find(state.services(), &request.service_id)
        && let Ok(mut spec) = spec(request.spec.clone())
        && is_hidden(&spec)
        && let Some(task) = request.spec.as_mut().and_then(|spec| spec.task.as_mut())
        && let Some(Runtime::Container(container)) = &mut task.runtime
    {
        resolve(Some(old), &mut spec);
        let resolved = spec.task.container().and_then(|c| c.pull_options.as_ref());
        container.pull_options = resolved.map(Into::into);
    }
}
