//! Puts the registry login back into a request whose sender could not read it.

use cluster_state::State;
use control_base::registry_login::{is_hidden, resolve};
use wire::api::{self, task_spec::Runtime};

use crate::{crud, service};

/// Resolves the placeholder in a request that a manager is about to forward, because a leader of
/// 0.3.0 would store it. `state` is unmasked. An invalid request is left for the leader to reject.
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
