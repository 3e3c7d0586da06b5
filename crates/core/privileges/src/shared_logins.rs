//! Lets the stacks of deployers use a login service that admins run.
//!
//! A grant names a service that no stack owns. The stack's routes may then ask that service for
//! forward authentication, and use the middlewares without credentials that its labels define.

use cluster_state::{Record, State};
use control_base::stacks::service_owner;
use ingress_routes::middleware::ForwardAuth;
use ingress_rules::{auth_service, traefik_specs};
use types::Service;
use types::access::Stack;
use types::route::Route;

use super::verdict::{Verdict, admin_only};

/// Returns whether a stack may use a service outside it for logins.
pub fn is_granted(state: &State, stack: &Stack, service: &Service) -> bool {
    stack.logins.contains(service.name()) && service_owner(state, service.id).is_none()
}

/// Keeps the forward authentication of a route within the stack and its grants.
pub(super) fn check_route(state: &State, stack: &Stack, route: &Route) -> Verdict {
    auth_service::urls(route)
        .filter(|url| route.router.is_none() || !is_granted_url(state, stack, url))
        .filter_map(|url| auth_service::parse(url))
        .try_for_each(|login| check_host(state, stack, &login))
}

/// Returns whether an admin has written this URL into the labels of a granted service.
fn is_granted_url(state: &State, stack: &Stack, url: &str) -> bool {
    let services = stack.logins.iter().flat_map(|name| state.services().by_name(name));
    services.filter(|service| is_granted(state, stack, service)).any(|service| {
        traefik_specs::labels_of(&service.spec).login_urls().any(|known| known == url)
    })
}

/// Checks that forward authentication goes to a service that the stack owns or was granted. A name
/// that matches no service yet is accepted, because it is later looked up only among those.
fn check_host(state: &State, stack: &Stack, login: &ForwardAuth) -> Verdict {
    let Some(name) = login.service() else {
        let host = &login.host;
        let what = format!("forward authentication by {host}, which is not a service of the stack");
        return admin_only(true, &what);
    };

    let stack_name = stack.name();
    let named = |name: &str| state.services().by_name(name).next();
    let Some(service) = named(&format!("{stack_name}_{name}")).or_else(|| named(name)) else {
        return Ok(());
    };
    if stack.owned.services.contains(&service.id) || is_granted(state, stack, service) {
        return Ok(());
    }

    Err(format!(
        "service {name:?} for forward authentication is not in stack {stack_name}; write \
         {stack_name}_{name} for one of the stack, or ask an admin to grant it with --login"
    ))
}

/// Returns the admins' services on which the routes of a stack's services relied in `before`, when
/// the stack did not own them yet.
pub fn in_use(before: &State, stack: &Stack) -> Vec<String> {
    let resolver = auth_service::Resolver::new(before);
    let adopted = control_base::stacks::services_of(before, stack)
        .filter(|service| service_owner(before, service.id).is_none());

    let is_grantable = |name: &String| {
        before.services().by_name(name).any(|service| {
            service_owner(before, service.id).is_none()
                && !stack.owned.services.contains(&service.id)
        })
    };
    adopted.flat_map(|service| resolver.providers(service)).filter(is_grantable).collect()
}
