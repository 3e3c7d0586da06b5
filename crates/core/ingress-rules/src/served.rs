//! The routes as entry nodes serve them. They differ from those in the specs where a task would
//! otherwise be reached without its protection:
//!
//! - While an outdated task serves, a host keeps the protections that the update has dropped.
//! - A route that could still lead around them, such as one with a new host, omits that task.
//! - Routes that share their requests by weight get the same middleware.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use orchestrator::replaces_tasks;
use types::ingress::guards::{Logins, ResolvedRoute};
use types::route::Route;
use types::route::middleware::{MiddlewareKey, is_protection};
use types::{Service, ServiceSpec, Task};

use super::auth_service::Resolver;
use super::protection::{self, Transition};
use super::table::serving;
use super::{route_files, task_routes};

/// A route of a service.
#[derive(Clone)]
pub(super) struct Served<'a> {
    pub(super) service: &'a Service,
    pub(super) route: Route,
    pub(super) logins: Logins,
    /// The service that supplies the middleware. It is another one only for a shared route.
    pub(super) middleware_owner: &'a Service,
    withheld: Withheld,
}

/// The tasks that get no requests from a route, because those would not pass their protection.
#[derive(Clone)]
enum Withheld {
    SpecVersions(BTreeSet<Option<u64>>),
    All,
}

impl Served<'_> {
    /// Returns whether a task of the service may get the route's requests.
    pub(super) fn leads_to(&self, task: &Task) -> bool {
        match &self.withheld {
            Withheld::SpecVersions(versions) => {
                self.route.has_tasks() && !versions.contains(&task.spec_version)
            }
            Withheld::All => false,
        }
    }

    /// Returns the route's protections with the users of its secret. Two services may mount
    /// different secrets at the same path, so the keys alone cannot be compared.
    fn protections(&self, state: &State) -> Vec<MiddlewareKey> {
        let mut keys = route_files::keys_for_proxy(state, self.service, &self.route);
        keys.retain(|(key, _)| is_protection(key));
        keys
    }
}

/// Returns the newest spec that a task needs no replacement for.
pub(super) fn spec_of<'a>(service: &'a Service, task: &'a Task) -> &'a ServiceSpec {
    let original = &*task.service_spec;
    let mut newest_first = std::iter::once(&*service.spec).chain(service.previous_spec.as_deref());
    newest_first.find(|spec| !replaces_tasks(original, spec)).unwrap_or(original)
}

/// Returns the routes of all services.
pub(super) fn all(state: &State) -> Vec<Served<'_>> {
    let resolver = Resolver::new(state);
    let services = state.services().iter();
    let mut routes: Vec<_> = services
        .filter(|service| !service.spec.options.routes.is_empty())
        .flat_map(|service| of_service(state, &resolver, service))
        .collect();

    unify_shared_routes(state, &mut routes);
    routes
}

fn of_service<'a>(state: &State, resolver: &Resolver<'_>, service: &'a Service) -> Vec<Served<'a>> {
    let tasks_by_version: BTreeMap<_, _> =
        serving(state, service.id).map(|(task, _)| (task.spec_version, task)).collect();
    let outdated: BTreeMap<_, _> = tasks_by_version
        .into_iter()
        .filter(|(_, task)| task_routes::may_be_protected(service, task))
        .filter(|(_, task)| replaces_tasks(&task.service_spec, &service.spec))
        .map(|(version, task)| (version, task_routes::of_task(resolver, service, task)))
        .collect();

    // If several versions had a protection, the newest one supplies it.
    let mut routes = task_routes::resolve(resolver, service, &service.spec);
    for old in outdated.values().rev().flatten() {
        keep_protection(&mut routes, old);
    }

    let unsafe_versions = |route: &Route| {
        let versions = outdated.iter().filter(|(_, old)| {
            !Transition { old: without_logins(old), served: without_logins(&routes) }.is_safe(route)
        });
        versions.map(|(version, _)| *version).collect()
    };
    let served = routes.iter().cloned().map(|ResolvedRoute { route, logins }| {
        let withheld = Withheld::SpecVersions(unsafe_versions(&route));
        Served { service, route, logins, middleware_owner: service, withheld }
    });
    served.collect()
}

/// Returns the routes without their resolved login services. Their middleware is unchanged.
fn without_logins(routes: &[ResolvedRoute]) -> Vec<&Route> {
    routes.iter().map(|resolved| &resolved.route).collect()
}

/// Restores the protection of an outdated task's route, if the service still has its host.
fn keep_protection(routes: &mut Vec<ResolvedRoute>, old: &ResolvedRoute) {
    let has_host = routes.iter().any(|new| new.route.host == old.route.host);
    if !has_host || !old.route.is_protected() || protection::is_refusal(&old.route) {
        return;
    }

    let address = old.route.address();
    let Some(new) = routes.iter_mut().find(|new| new.route.address() == address) else {
        routes.push(restored(routes, old));
        return;
    };
    strengthen(new, old);
}

/// Returns a dropped route with the protections of the routes whose requests it takes back.
fn restored(routes: &[ResolvedRoute], old: &ResolvedRoute) -> ResolvedRoute {
    let mut restored = old.clone();
    for other in routes.iter().filter(|other| protection::takes_from(&old.route, &other.route)) {
        if !protection::has_login(&restored.route) {
            restored.logins.clone_from(&other.logins);
        }
        protection::add_missing(&mut restored.route, &other.route);
    }
    restored
}

/// Gives a route the protections that an earlier route with its address had.
fn strengthen(new: &mut ResolvedRoute, old: &ResolvedRoute) {
    if protection::covers(&new.route, &old.route) {
        return;
    }

    if !protection::has_login(&new.route) {
        new.logins.clone_from(&old.logins);
    }

    // Old tasks expect all of their middleware. But a route without tasks has its destination
    // among its middleware, such as a URL, and there the new route decides.
    if new.route.has_tasks() && old.route.has_tasks() {
        new.route.middlewares = protection::combine(&new.route, &old.route);
    } else {
        protection::add_missing(&mut new.route, &old.route);
    }
}

/// Gives routes that share their requests the same middleware, because a request passes it before
/// its service is chosen.
fn unify_shared_routes(state: &State, routes: &mut [Served<'_>]) {
    // The lead of an address supplies its middleware: a protected route first, then the heaviest.
    let mut leads: Vec<_> =
        routes.iter().filter(|served| !served.route.middlewares.is_empty()).cloned().collect();
    leads.sort_by_key(|lead| Reverse((lead.route.is_protected(), lead.route.weight)));

    for served in routes {
        let Some(lead) = leads.iter().find(|lead| lead.route.collides_with(&served.route)) else {
            continue;
        };

        if served.route.is_protected() && served.protections(state) != lead.protections(state) {
            served.withheld = Withheld::All;
        }
        served.route.middlewares.clone_from(&lead.route.middlewares);
        served.logins.clone_from(&lead.logins);
        served.middleware_owner = lead.service;
    }
}
