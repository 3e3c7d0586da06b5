//! The routes as entry nodes serve them. They differ from those in the specs where a task would
//! otherwise be reached without its protection.

use std::borrow::Cow;
use std::sync::Arc;

use cluster_state::State;
use types::route::Route;
use types::{Service, ServiceSpec, Task};

use super::table::serving;

/// A route of a service.
pub(super) struct Served<'a> {
    pub(super) service: &'a Arc<Service>,
    pub(super) route: Cow<'a, Route>,
    /// The service whose middleware the route has, in whose stack names are looked up.
    pub(super) guard: &'a Arc<Service>,
    /// Whether its tasks get no requests, because they would not pass their own protection.
    pub(super) is_withheld: bool,
}

/// Returns the newest spec that a task needs no replacement for.
pub(super) fn spec_of<'a>(service: &'a Service, task: &'a Task) -> &'a ServiceSpec {
    let own = &*task.service_spec;
    let mut newest_first = std::iter::once(&*service.spec).chain(service.previous_spec.as_deref());
    let found = newest_first.find(|spec| !orchestrator::replaces_tasks(own, spec));
    found.unwrap_or(own)
}

/// Returns the routes of a service. If an update both replaces the tasks and drops a protection,
/// the protection stays until the last of the old tasks takes no more requests.
fn of_service<'a>(state: &'a State, service: &'a Service) -> Vec<Cow<'a, Route>> {
    let current = service.spec.options.routes.values();
    let mut routes: Vec<_> = current.clone().map(Cow::Borrowed).collect();
    let is_dropped = |old: &&Route| {
        old.is_protected()
            && traefik_labels::refusal_of(old).is_none()
            && current.clone().any(|new| new.host == old.host)
            && !(current.clone()).any(|new| new.is_protected() && new.address() == old.address())
    };
    let has_dropped = |spec: &ServiceSpec| spec.options.routes.values().any(|r| is_dropped(&r));
    let previous_has = service.previous_spec.as_deref().is_some_and(has_dropped);
    let mut seen = Vec::new();
    for (task, _) in serving(state, service.id) {
        // Comparing whole specs is slow, and the tasks of one version share theirs.
        let own = Arc::as_ptr(&task.service_spec);
        if seen.contains(&own) {
            continue;
        }
        seen.push(own);
        if !previous_has && !has_dropped(&task.service_spec) {
            continue;
        }
        for old in spec_of(service, task).options.routes.values().filter(is_dropped) {
            match routes.iter_mut().find(|new| new.address() == old.address()) {
                Some(new) => new.to_mut().middlewares.clone_from(&old.middlewares),
                None => routes.push(Cow::Borrowed(old)),
            }
        }
    }
    routes
}

/// Returns all routes. Those that share their requests get the same middleware, because a request
/// passes it before its service is chosen.
pub(super) fn all(state: &State) -> Vec<Served<'_>> {
    let routed = state.services().iter();
    let routed = routed.filter(|service| !service.spec.options.routes.is_empty());
    let all = routed.flat_map(|service| {
        of_service(state, service).into_iter().map(move |route| Served {
            service,
            route,
            guard: service,
            is_withheld: false,
        })
    });
    let mut all: Vec<_> = all.collect();
    let with_middleware = all.iter().filter(|one| !one.route.middlewares.is_empty());
    let mut leads: Vec<_> = with_middleware.map(|one| (one.route.clone(), one.service)).collect();
    leads.sort_by_key(|(route, _)| std::cmp::Reverse((route.is_protected(), route.weight)));
    for one in &mut all {
        let lead = leads.iter().find(|(lead, _)| lead.collides_with(&one.route));
        let Some((lead, guard)) = lead else { continue };
        one.guard = guard;
        if lead.middlewares != one.route.middlewares {
            let own = &one.route;
            one.is_withheld = own.is_protected() && !own.protections().eq(lead.protections());
            one.route.to_mut().middlewares.clone_from(&lead.middlewares);
        }
    }
    all
}
