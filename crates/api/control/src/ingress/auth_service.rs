//! Finds the services that routes ask for forward authentication.

use std::sync::Arc;

use cluster_state::State;
use ingress_routes::middleware::{self, ForwardAuth, Middleware};
use types::naming::STACK_LABEL;
use types::route::Route;
use types::{Service, ServiceId, ServiceSpec};

use crate::access::owning_stack;

/// Returns the forward authentications of a route.
pub(crate) fn settings(route: &Route) -> Vec<ForwardAuth> {
    let keys = route.middlewares.iter();
    let keys: Vec<_> = keys.filter(|(key, _)| key == "forward-auth").cloned().collect();
    let parsed = middleware::parse(&keys).unwrap_or_default().into_iter();
    let all = parsed.filter_map(|one| match one {
        Middleware::ForwardAuth(settings) => Some(settings),
        _ => None,
    });
    all.collect()
}

/// Returns the names and ports of the services that a route asks.
pub(super) fn of_route(route: &Route) -> Vec<(String, u16)> {
    let all = settings(route).into_iter();
    all.filter_map(|one| Some((one.service()?.to_owned(), one.port))).collect()
}

/// Finds the service that a name in a route of `spec` means: one of the same stack, one with this
/// full name, or the only one with this alias on a shared network.
///
/// The routes of a deployers' stack find only its services, and an alias of such a service never
/// captures the requests of other routes.
pub(crate) fn find<'a>(
    state: &'a State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
    name: &str,
) -> Option<&'a Arc<Service>> {
    let owner = owning_stack(state, id, spec).map(|stack| stack.id);
    let is_peer = |other: &&Arc<Service>| {
        // The address of a task on the host's network is that of its node.
        let mut networks = other.spec.attachments().iter();
        let is_on_host = networks.any(|one| {
            let network = state.attached_network(&one.target);
            network.map_or(one.target.as_str(), |n| &n.spec.annotations.name) == "host"
        });
        owning_stack(state, Some(other.id), &other.spec).map(|stack| stack.id) == owner
            && !(is_on_host && owner.is_some())
    };
    let named = |name: &str| state.services().by_name(name).next();
    let stack = spec.annotations.labels.get(STACK_LABEL);
    let in_stack = stack.and_then(|stack| named(&format!("{stack}_{name}")));
    let by_alias = || {
        let network = |target: &str| state.attached_network(target).map(|network| network.id);
        let is_shared = |target: &str| {
            let mut own = spec.attachments().iter();
            network(target).is_some_and(|id| own.any(|one| network(&one.target) == Some(id)))
        };
        let has_alias = |other: &&Arc<Service>| {
            other.spec.attachments().iter().any(|one| {
                one.aliases.iter().any(|a| a.eq_ignore_ascii_case(name)) && is_shared(&one.target)
            })
        };
        let mut found = state.services().iter().filter(has_alias).filter(is_peer);
        found.next().filter(|_| found.next().is_none())
    };
    (in_stack.filter(is_peer))
        .or_else(|| named(name).filter(|other| owner.is_none() || is_peer(other)))
        .or_else(by_alias)
}
