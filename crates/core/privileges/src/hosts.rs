//! Which hosts a stack may route, given its grants and the routes of other services.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Record, State};
use control_base::stacks::{label_of, service_owner, services_of};
use types::access::Stack;
use types::route::Route;
use types::{Service, ServiceSpec};

use crate::spec::covers;
use crate::verdict::Verdict;

/// Returns the hosts that a spec has routes for.
pub fn hosts(spec: &ServiceSpec) -> BTreeSet<&str> {
    let routes = spec.options.routes.values();
    routes.map(|route| route.host.as_str()).collect()
}

/// Returns the ports that a spec publishes.
pub fn ports(spec: &ServiceSpec) -> BTreeSet<u32> {
    spec.endpoint
        .iter()
        .flat_map(|endpoint| &endpoint.ports)
        .map(|port| port.published_port)
        .collect()
}

/// Returns the hosts that a service gains with a new spec.
pub fn new_hosts<'a>(old: Option<&Service>, new: &'a ServiceSpec) -> Vec<&'a str> {
    let old_hosts = old.map(|old| hosts(&old.spec)).unwrap_or_default();
    hosts(new).into_iter().filter(|host| !old_hosts.contains(host)).collect()
}

/// Returns whether a grant of the stack covers the host.
pub fn has_host(stack: &Stack, host: &str) -> bool {
    stack.hosts.iter().any(|granted| covers(granted, host))
}

/// Decides whether labels may give a route to a service of `stack`, or to one of no stack. Nobody
/// asks for such a route, so the rights of a stack's deployers apply whoever makes the change.
pub fn may_route(state: &State, stack: Option<&Stack>, route: &Route) -> Verdict {
    let Some(stack) = stack else {
        let serves = |service: &Arc<Service>| hosts(&service.spec).contains(route.host.as_str());
        let mut stacks = state.stacks().iter();
        return match stacks.find(|stack| services_of(state, stack).any(serves)) {
            Some(stack) => Err(format!("stack {} serves host {}", stack.name(), route.host)),
            None => Ok(()),
        };
    };
    super::spec::route(state, stack, route)?;

    // The host is new to the stack only if none of its services has it.
    let mut spec = ServiceSpec::default();
    spec.options.routes.insert(String::new(), route.clone());
    let current_user = services_of(state, stack)
        .find(|service| hosts(&service.spec).contains(route.host.as_str()));
    check_deployer(state, stack, current_user.map(AsRef::as_ref), &spec)
}

/// Returns whether a service belongs to a stack, or will when the stack adopts it.
pub fn is_member(state: &State, stack: &Stack, service: &Service) -> bool {
    match service_owner(state, service.id) {
        Some(owner) => owner.id == stack.id,
        None => label_of(service) == Some(stack.name()),
    }
}

/// Returns each host that a service outside the stack has a route for, with that service.
pub fn foreign_routes<'a>(
    state: &'a State,
    stack: &'a Stack,
) -> impl Iterator<Item = (&'a str, &'a Arc<Service>)> {
    state
        .services()
        .iter()
        .filter(|service| !service.spec.options.routes.is_empty())
        .filter(|service| !is_member(state, stack, service))
        .flat_map(|service| hosts(&service.spec).into_iter().map(move |host| (host, service)))
}

/// Rejects a deployer's new host if it would take requests from a wildcard route outside the stack.
/// A grant that is narrower than that route allows it.
pub fn check_deployer(
    state: &State,
    stack: &Stack,
    old: Option<&Service>,
    new: &ServiceSpec,
) -> Verdict {
    for host in new_hosts(old, new) {
        let has_narrower_grant = |served: &str| {
            let mut grants = stack.hosts.iter().filter(|granted| *granted != served);
            grants.any(|granted| covers(served, granted) && covers(granted, host))
        };
        let is_taken =
            |served: &str| served != host && covers(served, host) && !has_narrower_grant(served);

        if let Some((served, _)) = foreign_routes(state, stack).find(|(served, _)| is_taken(served))
        {
            return Err(format!(
                "host {host:?} is served by the route {served} outside stack {}\nhint: ask an \
                 admin to grant the stack this host by its full name",
                stack.name()
            ));
        }
    }
    Ok(())
}
