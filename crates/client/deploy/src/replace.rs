//! Replaces a service that becomes a job, or a job that becomes a service. The cluster cannot
//! update the mode, and a compose file changes it with a mere `depends_on` of another service.

use docker_cli::spec::mode;
use wire::api::ServiceSpec;
use wire::api::service_spec::Mode;

use crate::plan::Plan;

/// Whether only the choice between job and service differs. A change to or from a global mode stays
/// an error, because it changes which data the tasks see.
fn changes_kind(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let is_global = |s: &ServiceSpec| matches!(s.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    mode::is_job(old.mode.as_ref()) != mode::is_job(new.mode.as_ref())
        && is_global(old) == is_global(new)
}

impl Plan {
    /// Moves the services that must be removed and created again to `replaced`.
    pub(crate) fn find_replaced(&mut self) {
        for compose::Service { name, spec, .. } in &self.stack.services {
            let deployed = self.services.get(name).and_then(|s| s.spec.as_ref());
            if deployed.is_some_and(|old| changes_kind(old, spec)) {
                self.replaced.extend(self.services.remove(name));
            }
        }
    }
}
