//! A stack in maintenance answers on its routes with a notice, while its tasks keep running.

use cluster_state::State;
use ingress_routes::middleware::MAINTENANCE;
use types::Service;
use types::ingress::Maintenance;
use types::naming::STACK_LABEL;
use types::route::middleware::MiddlewareKey;

pub(super) fn stack_of(service: &Service) -> Option<&str> {
    service.spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

/// Returns the services of a stack that have routes.
pub fn routed_services<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a Service> {
    state.services().iter().map(|service| &**service).filter(move |service| {
        stack_of(service) == Some(stack) && !service.spec.options.routes.is_empty()
    })
}

/// Returns the maintenance of a service's stack.
pub fn of_service<'a>(state: &'a State, service: &Service) -> Option<&'a Maintenance> {
    state.ingress()?.maintenance.get(stack_of(service)?)
}

/// Returns the keys that go in front of the middleware of a service's routes.
pub fn keys(state: &State, service: &Service) -> Vec<MiddlewareKey> {
    let Some(Maintenance { message, allowed }) = of_service(state, service) else {
        return Vec::new();
    };

    let mut keys = vec![(MAINTENANCE.to_owned(), message.clone())];
    if !allowed.is_empty() {
        keys.push((format!("{MAINTENANCE}.allow"), allowed.join(" ")));
    }
    keys
}
