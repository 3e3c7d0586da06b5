//! Keeps the routes that come from Traefik's labels in line with those labels.
//!
//! Such a route is stored like any other, so readiness, draining, certificates and grants apply to
//! it. Its key `router` marks it as the leader's: what a client sends there is discarded.

use std::collections::BTreeMap;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::stacks::owning_stack;
use ingress_rules::traefik_catalog::Catalog;
use ingress_rules::traefik_specs::{describe, has_traefik_labels, labels_of};
use ingress_traefik::{Labels, PROXIES_LABEL, RefusedRouter, Translation};
use types::access::Stack;
use types::id::StackId;
use types::route::{Route, Scheme};
use types::{Service, ServiceId, ServiceSpec};

use super::routes::{ROUTES_MAX, check_route};
use super::{Result, invalid};

/// Derives routes within one transaction.
struct Deriver {
    catalog: Catalog,
    /// A service of this transaction, which the record of its stack does not list yet.
    newcomer: Option<(StackId, ServiceId)>,
    /// A Traefik service that this transaction has removed.
    removed_proxy: Option<ingress_traefik::Service>,
}

impl Deriver {
    fn of(state: &State) -> Self {
        Self { catalog: Catalog::of(state), newcomer: None, removed_proxy: None }
    }

    /// Translates the labels of a spec, and drops the routes that it may not have.
    fn translate(&self, state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Translation {
        let Some(mut service) = describe(spec).filter(|_| has_traefik_labels(state)) else {
            return Translation::default();
        };
        if let Some(stored) = id.and_then(|id| state.services().get(id)) {
            service.stored_routes = routes_on_same_entry_points(stored, &service.labels);
        }

        let mut stack = owning_stack(state, id, spec).map(|stack| Stack::clone(stack));
        service.owner = stack.as_ref().map(|stack| stack.id);
        if let Some((stack, (its, newcomer))) = stack.as_mut().zip(self.newcomer)
            && stack.id == its
        {
            stack.owned.services.insert(newcomer);
        }

        let mut result = self.catalog.with_context(id, stack.as_ref(), |context| {
            ingress_traefik::translate(&service, context)
        });
        if spec.options.routes.values().any(|r| r.router.is_none()) {
            let has_routers = !result.routes.is_empty() || !result.refusals.is_empty();
            let warning = "it has routes of its own, so its Traefik routers are ignored";
            return Translation {
                warnings: has_routers.then(|| warning.to_owned()).into_iter().collect(),
                ..Translation::default()
            };
        }
        drop_forbidden(state, (id, spec), stack.as_ref(), &mut result);
        result
    }

    /// Replaces the routes that came from labels, and returns the refusals.
    fn derive(
        &self,
        state: &State,
        id: Option<ServiceId>,
        spec: &mut ServiceSpec,
    ) -> Vec<RefusedRouter> {
        let result = self.translate(state, id, spec);
        let routes = &mut spec.options.routes;
        routes.retain(|_, route| route.router.is_none());
        let numbered = result.routes.into_iter().enumerate();
        routes.extend(numbered.map(|(at, route)| (format!("traefik-{at}"), route)));
        result.refusals
    }

    /// Makes a service wait for the removed Traefik service, if that kept a router from being
    /// served. The services of its own stack already name it, unless their file no longer has it.
    fn hold_back(&self, state: &State, id: Option<ServiceId>, spec: &mut ServiceSpec) {
        let Some((proxy, own)) = self.removed_proxy.as_ref().zip(describe(spec)) else {
            return;
        };
        if own.stack.is_some() && own.stack == proxy.stack {
            return;
        }
        let is_opened = |new: &Route| {
            let mut stored = spec.options.routes.values();
            ingress_traefik::refusal_of(new).is_none() && !stored.any(|old| covers(old, new))
        };
        if self.translate(state, id, spec).routes.iter().any(is_opened) {
            let names = own.labels.proxies_with([proxy.name.as_str()]);
            let labels = &mut spec.annotations.labels;
            labels.insert(PROXIES_LABEL.to_owned(), names);
        }
    }

    fn refresh(&self, state: &State, service: &mut Service) -> bool {
        let id = Some(service.id);
        orchestrator::amend(state, service, |spec| {
            self.hold_back(state, id, spec);
            self.derive(state, id, spec);
        })
    }
}

/// Returns the current and previous routes of a service whose routers keep their entry points.
fn routes_on_same_entry_points(stored: &Service, labels: &Labels) -> Vec<Route> {
    let mut routes = Vec::new();
    for spec in std::iter::once(&stored.spec).chain(&stored.previous_spec) {
        let Some(described) = describe(spec) else { continue };
        let is_unchanged = |router: &str| {
            described.labels.entry_points_of(router) == labels.entry_points_of(router)
        };
        routes.extend(
            spec.options
                .routes
                .values()
                .filter(|route| route.router.as_deref().is_some_and(is_unchanged))
                .cloned(),
        );
    }
    routes
}

/// Returns whether the requests of a new route were served before, with the same middleware.
fn covers(old: &Route, new: &Route) -> bool {
    (&old.host, &old.rule, &old.middlewares) == (&new.host, &new.rule, &new.middlewares)
        && [new.scheme, Scheme::Both].contains(&old.scheme)
}

/// Turns the routes that a service may not have into refusals.
fn drop_forbidden(
    state: &State,
    (id, spec): (Option<ServiceId>, &ServiceSpec),
    stack: Option<&Stack>,
    result: &mut Translation,
) {
    let is_too_many = result.routes.len() > ROUTES_MAX;
    let obstacle = |route: &Route| match (is_too_many, types::shared_network::joined(spec)) {
        (true, _) => Some(format!("a service can have {ROUTES_MAX} routes")),
        (false, Some(owner)) => Some(format!(
            "the service shares the network namespace of {owner}; move the labels there"
        )),
        (false, None) => (privileges::hosts::may_route(state, stack, route).err())
            .or_else(|| Some(check_route(state, id, spec, route).err()?.to_string())),
    };
    let mut lost = Vec::new();
    for route in &result.routes {
        let Some(cause) = obstacle(route) else {
            continue;
        };
        lost.push(route.host.clone());
        result.refusals.push(RefusedRouter {
            router: route.router.clone().unwrap_or_default(),
            cause,
            is_pending: false,
        });
    }
    // The remaining routes of such a host could take the requests that a lost one protected.
    result.routes.retain(|route| !lost.contains(&route.host));
}

fn is_involved(state: &State, spec: &ServiceSpec) -> bool {
    spec.options.routes.values().any(|r| r.router.is_some())
        || (has_traefik_labels(state) && describe(spec).is_some())
}

fn is_or_was_involved(state: &State, service: &Service) -> bool {
    let mut previous = service.previous_spec.iter();
    is_involved(state, &service.spec) || previous.any(|spec| is_involved(state, spec))
}

/// Gives the spec that a client has sent the routes of its labels.
///
/// # Errors
/// If a router is refused, unless it was so before, or waits for another service.
pub fn derive(state: &State, old: Option<&Service>, spec: &mut ServiceSpec) -> Result<()> {
    if !is_involved(state, spec) {
        return Ok(());
    }
    let (deriver, id) = (Deriver::of(state), old.map(|old| old.id));
    let known = old.map(|old| deriver.translate(state, id, &old.spec).refusals);
    let known = known.unwrap_or_default();
    let mut refusals = deriver.derive(state, id, spec).into_iter();
    match refusals.find(|one| !one.is_pending && !known.contains(one)) {
        Some(refusal) => invalid(refusal.to_string()),
        None => Ok(()),
    }
}

/// Derives the routes of a service's rollback target too, before the service is stored.
pub fn refresh(state: &State, service: &mut Service) {
    if is_or_was_involved(state, service) {
        Deriver::of(state).refresh(state, service);
    }
}

/// Derives the routes of the services that may refer to one that has just been created, updated or
/// removed. `before` is the state without that change.
pub fn follow(draft: &mut Draft, before: &State, changed: ServiceId) -> Result<()> {
    let after = draft.state();
    let (old, new) = (before.services().get(changed), after.services().get(changed));
    let is_relevant = |service: &&std::sync::Arc<Service>| {
        !service.spec.options.routes.is_empty() || describe(&service.spec).is_some()
    };
    let relevant = old.into_iter().chain(new).find(is_relevant);
    let Some(service) = relevant.filter(|_| has_traefik_labels(after)) else {
        return Ok(());
    };
    // A new service is not in the record of its stack yet.
    let owner = owning_stack(before, old.map(|old| old.id), &service.spec).map(|stack| stack.id);
    let mut deriver = Deriver::of(after);
    deriver.newcomer = owner.map(|stack| (stack, changed));
    let as_proxy = |service: Option<&std::sync::Arc<Service>>| {
        describe(&service?.spec).filter(|described| described.settings.is_some())
    };
    deriver.removed_proxy = as_proxy(old).filter(|_| as_proxy(new).is_none());
    let old_settings = as_proxy(old).and_then(|proxy| proxy.settings);
    if let Some(described) = deriver.catalog.services.get_mut(&changed) {
        described.owner = owner;
        if described.settings != old_settings
            && let Some(settings) = &mut described.settings
        {
            settings.mark_as_changed();
        }
    }

    let affected = deriver
        .catalog
        .services
        .iter()
        .filter(|(id, other)| **id != changed && (owner.is_none() || other.owner == owner))
        .map(|(id, _)| *id);
    update(draft, &deriver, affected.collect())
}

/// Derives the routes of all services, after the setting or a grant has changed.
pub fn follow_all(draft: &mut Draft) -> Result<()> {
    let state = draft.state();
    let services = state.services().iter();
    let involved = services.filter(|service| is_or_was_involved(state, service));
    let (ids, deriver) = (involved.map(|s| s.id).collect(), Deriver::of(state));
    update(draft, &deriver, ids)
}

fn update(draft: &mut Draft, deriver: &Deriver, ids: Vec<ServiceId>) -> Result<()> {
    for id in ids {
        let Some(mut service) = draft.state().services().get(id).map(|s| Service::clone(s)) else {
            continue;
        };
        if deriver.refresh(draft.state(), &mut service) {
            ingress_rules::task_routes::remember(draft.state(), &mut service);
            crud::run(draft, Action::Update(service.into()))?;
        }
    }
    Ok(())
}

fn translation(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Translation {
    if is_involved(state, spec) {
        Deriver::of(state).translate(state, id, spec)
    } else {
        Translation::default()
    }
}

/// Returns where a service's routes differ from what Traefik would do with its labels.
pub(super) fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let Translation { mut warnings, tolerated, .. } = translation(state, id, spec);
    warnings.extend(tolerated.iter().map(RefusedRouter::as_warning));
    warnings
}

/// Returns the refused routers of all services.
pub fn refusals(state: &State) -> BTreeMap<ServiceId, Vec<RefusedRouter>> {
    translations(state).into_iter().map(|(id, translation)| (id, translation.refusals)).collect()
}

/// Returns the routers of other services that a deploy closes, if it replaces the middlewares from
/// Traefik's files. A mistake in one of those files must not take other stacks' sites down.
pub fn closed_by_files(
    before: &State,
    after: &State,
    deployed: &[ServiceId],
) -> Vec<(ServiceId, RefusedRouter)> {
    let mut replaced = deployed.iter().filter_map(|id| before.services().get(*id));
    if !replaced.any(|service| labels_of(&service.spec).has_file_middlewares()) {
        return Vec::new();
    }

    let known = refusals(before);
    let mut closed = Vec::new();
    for (id, routers) in refusals(after).into_iter().filter(|(id, _)| !deployed.contains(id)) {
        let was_served = |new: &RefusedRouter| {
            known.get(&id).into_iter().flatten().all(|old| old.router != new.router)
        };
        closed.extend(routers.into_iter().filter(was_served).map(|router| (id, router)));
    }
    closed
}

/// Translates the labels of all services.
pub fn translations(state: &State) -> BTreeMap<ServiceId, Translation> {
    if !has_traefik_labels(state) {
        return BTreeMap::new();
    }
    let deriver = Deriver::of(state);
    let services = deriver.catalog.services.keys().flat_map(|id| state.services().get(*id));
    services.map(|s| (s.id, deriver.translate(state, Some(s.id), &s.spec))).collect()
}
