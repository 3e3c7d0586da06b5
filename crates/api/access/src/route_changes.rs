//! Finds the routes that a change of owners or grants would break.
//!
//! Owners decide which middlewares, login services and hosts a route may use. Instead of repeating
//! those rules, callers make their change in a draft, and compare the routes before and after.

use std::fmt;

use cluster_state::{Record, State};
use ingress_rules::all_routes;
use ingress_rules::auth_service::{Resolver, Scope};
use types::Service;
use types::ingress::guards::Logins;
use types::route::Route;

/// A route that serves requests.
pub(super) struct WorkingRoute<'a> {
    pub(super) service: &'a Service,
    pub(super) route: &'a Route,
    logins: Logins,
}

impl PartialEq for WorkingRoute<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.service.id == other.service.id
            && self.route == other.route
            && self.logins == other.logins
    }
}

impl fmt::Display for WorkingRoute<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "route {} of service {}", self.route.address(), self.service.name())
    }
}

fn working_routes(state: &State) -> Vec<WorkingRoute<'_>> {
    let resolver = Resolver::new(state);
    let mut working = Vec::new();
    for (service, route) in all_routes(state) {
        let scope = Scope::of(service);
        if ingress_traefik::refusal_of(route).is_none() && resolver.problem(scope, route).is_none()
        {
            working.push(WorkingRoute { service, route, logins: resolver.logins(scope, route) });
        }
    }
    working
}

/// Returns the routes that work in `state`, and not in the same way in `other`.
pub(super) fn only_in<'a>(state: &'a State, other: &'a State) -> Vec<WorkingRoute<'a>> {
    let others = working_routes(other);
    working_routes(state).into_iter().filter(|route| !others.contains(route)).collect()
}
