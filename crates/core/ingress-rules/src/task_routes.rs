//! Tracks the last routes that each task was given while it was up to date.
//!
//! Changing a route replaces no task, so the spec that a task was created from may lack a login
//! that was added later. The service's previous spec has that login only until the next update.
//! Each update therefore calls [`remember`], which stores the routes with the service.

use std::collections::BTreeMap;

use cluster_state::State;
use orchestrator::replaces_tasks;
use types::ingress::guards::{ResolvedRoute, TaskRoutes};
use types::route::Route;
use types::{Service, ServiceSpec, Task, TaskState};

use super::auth_service::{Resolver, Scope};
use super::protection::is_refusal;

/// Returns one task for each spec version that may still serve requests. A task that has ended
/// counts until it is replaced, because its replacement may have the same version.
fn tasks_by_version<'a>(state: &'a State, service: &Service) -> BTreeMap<u64, &'a Task> {
    let tasks = state.tasks().of_service(service.id);
    tasks
        .filter(|task| task.desired_state < TaskState::Shutdown || !task.status.state.is_terminal())
        .filter_map(|task| Some((task.spec_version?, &**task)))
        .collect()
}

pub(super) fn has_protection(spec: &ServiceSpec) -> bool {
    spec.options.routes.values().any(Route::is_protected)
}

/// Returns `false` if a task has certainly had no protection. It spares most services the slow
/// comparison of whole specs.
pub(super) fn may_be_protected(service: &Service, task: &Task) -> bool {
    let mut specs = service.previous_spec.iter().chain([&service.spec, &task.service_spec]);
    !service.guards.task_routes.is_empty() || specs.any(|spec| has_protection(spec))
}

/// Returns the routes of one of a service's specs, with their login services.
pub(super) fn resolve(
    resolver: &Resolver<'_>,
    service: &Service,
    spec: &ServiceSpec,
) -> Vec<ResolvedRoute> {
    let scope = Scope { id: Some(service.id), spec };
    let routes = spec.options.routes.values();
    routes
        .map(|route| ResolvedRoute { route: route.clone(), logins: resolver.logins(scope, route) })
        .collect()
}

/// Returns the last routes that a task was given while it was up to date.
pub(super) fn of_task(
    resolver: &Resolver<'_>,
    service: &Service,
    task: &Task,
) -> Vec<ResolvedRoute> {
    let fits = |spec: &ServiceSpec| !replaces_tasks(&task.service_spec, spec);
    if fits(&service.spec) {
        return resolve(resolver, service, &service.spec);
    }

    let remembered = service.guards.task_routes.iter().find(|entry| {
        task.spec_version.is_some_and(|version| entry.spec_versions.contains(&version))
    });
    let previous = service.previous_spec.as_deref().filter(|spec| fits(spec));
    let from_specs = resolve(resolver, service, previous.unwrap_or(&task.service_spec));
    let Some(remembered) = remembered else {
        return from_specs;
    };

    // The previous spec follows changes of shared middleware, such as the removal of a user.
    let mut routes = remembered.routes.clone();
    if previous.is_some() {
        for kept in &mut routes {
            if let Some(newer) = from_specs.iter().find(|newer| is_refreshed(kept, newer)) {
                kept.clone_from(newer);
            }
        }
    }
    routes
}

/// Returns whether `newer` is the same route from Traefik's labels, with the same kind of guard.
fn is_refreshed(kept: &ResolvedRoute, newer: &ResolvedRoute) -> bool {
    kept.route.router.is_some()
        && kept.route.address() == newer.route.address()
        && kept.logins == newer.logins
        && !is_refusal(&newer.route)
        && super::protection::covers(&newer.route, &kept.route)
}

/// Records the routes of a service's tasks before the service is stored. `state` still has the
/// service as it was.
pub fn remember(state: &State, service: &mut Service) {
    let Some(old) = state.services().get(service.id) else { return };
    let has_routes = !old.spec.options.routes.is_empty()
        || !service.spec.options.routes.is_empty()
        || !old.guards.task_routes.is_empty();
    if !has_routes {
        return;
    }

    let resolver = Resolver::new(state);
    let mut entries: Vec<TaskRoutes> = Vec::new();
    for (version, task) in tasks_by_version(state, old) {
        if !may_be_protected(old, task) && !has_protection(&service.spec) {
            continue;
        }

        // A task that is up to date needs an entry too, because the orchestrator's automatic
        // rollback can outdate it without calling this function.
        let routes = if replaces_tasks(&task.service_spec, &service.spec) {
            of_task(&resolver, old, task)
        } else if task.service_spec.options.routes != service.spec.options.routes {
            resolve(&resolver, service, &service.spec)
        } else {
            continue;
        };

        let is_protected = routes.iter().any(|resolved| resolved.route.is_protected());
        if !is_protected && !has_protection(&task.service_spec) {
            continue;
        }
        match entries.iter_mut().find(|entry| entry.routes == routes) {
            Some(entry) => _ = entry.spec_versions.insert(version),
            None => entries.push(TaskRoutes { spec_versions: [version].into(), routes }),
        }
    }
    service.guards.task_routes = entries;
}
