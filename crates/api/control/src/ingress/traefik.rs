//! Keeps the routes that come from Traefik's labels in line with those labels.
//!
//! Such a route is stored like any other, so readiness, draining, certificates and grants apply to
//! it. Its key `router` marks it as the leader's: what a client sends there is discarded.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cluster_state::{Action, Draft, State};
use traefik_labels::{
    Context, Labels, LoginSource, PROXIES_LABEL, Published, Refusal, Settings, Translation,
};
use types::access::Stack;
use types::container::ConfigTarget;
use types::id::StackId;
use types::naming::STACK_LABEL;
use types::route::{Route, Scheme};
use types::{ContainerSpec, Service, ServiceId, ServiceSpec};

use super::auth_service::Scope;
use super::routes::{ROUTES_MAX, check_route};
use super::{Result, has_traefik_labels, invalid};
use crate::access::{self, owning_stack};
use crate::crud;

/// The services that have labels of Traefik or are Traefik, each with the stack that owns it.
pub(super) struct Catalog {
    services: Vec<(ServiceId, Option<StackId>, traefik_labels::Service)>,
    /// A service of this transaction, which the record of its stack does not list yet.
    newcomer: Option<(StackId, ServiceId)>,
    /// A Traefik service that this transaction has removed.
    removed_proxy: Option<traefik_labels::Service>,
}

/// Reads the static configuration of a service that is Traefik.
fn settings(spec: &ServiceSpec, container: &ContainerSpec, labels: &Labels) -> Option<Settings> {
    let arguments = [&container.command[..], &container.args[..]].concat();
    if !traefik_labels::is_traefik(&container.image, &arguments) {
        return None;
    }
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.map(|one| Published {
        target: one.target_port as u16,
        port: if one.is_scoped() || one.is_on_localhost() { 0 } else { one.published_port as u16 },
    });
    let exposure = traefik_labels::Exposure {
        ports: &ports.collect::<Vec<_>>(),
        uses_host_network: spec.attachments().iter().any(|network| network.target == "host"),
        is_idle: spec.mode == types::ServiceMode::Replicated { replicas: 0 },
        labels,
    };
    let mut settings = Settings::new(&arguments, &container.env, &[], exposure);

    let mounts = container.mounts.iter().map(|mount| mount.target.as_str());
    let configs = container.configs.iter().filter_map(|one| match &one.target {
        ConfigTarget::File(file) => Some(file),
        ConfigTarget::Runtime => None,
    });
    let mut targets = mounts.chain(configs.map(|file| file.name.as_str()));
    let names = traefik_labels::static_file_names(&arguments);
    let unread = targets.find(|target| {
        let mut below = names.iter().filter_map(|n| traefik_labels::below_mount(target, n));
        below.any(|rest| rest.is_empty() || !settings.has_entry_points())
    });
    settings.unread_file = unread.map(str::to_owned);
    Some(settings)
}

/// Returns the Traefik labels of a service and of its containers.
pub(crate) fn labels_of(spec: &ServiceSpec) -> Labels {
    let container_labels =
        spec.task.container().into_iter().flat_map(|container| &container.labels);
    let labels = container_labels.chain(&spec.annotations.labels);
    Labels::new(labels.map(|(key, value)| (key.as_str(), value.as_str())))
}

/// Returns whether a service is Traefik itself.
pub(super) fn is_proxy(spec: &ServiceSpec) -> bool {
    describe(spec).is_some_and(|service| service.settings.is_some())
}

/// Returns `None` for a service that has nothing to do with Traefik.
fn describe(spec: &ServiceSpec) -> Option<traefik_labels::Service> {
    // A one-off command has the labels of its service, but must not get its requests.
    if types::one_off::OneOff::of(spec).is_some() {
        return None;
    }
    let container = spec.task.container();
    let labels = labels_of(spec);
    let settings = container.and_then(|container| settings(spec, container, &labels));
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let ports = ports.filter(|port| port.protocol == types::service::Protocol::Tcp);
    (!labels.is_empty() || settings.is_some()).then(|| traefik_labels::Service {
        name: spec.annotations.name.clone(),
        stack: spec.annotations.labels.get(STACK_LABEL).cloned(),
        port: ports.map(|port| port.target_port as u16).min(),
        labels,
        settings,
        stored_routes: Vec::new(),
    })
}

impl Catalog {
    pub(super) fn of(state: &State) -> Self {
        let services = state.services().iter().filter_map(|service| {
            let described = describe(&service.spec)?;
            let owner = owning_stack(state, Some(service.id), &service.spec);
            Some((service.id, owner.map(|stack| stack.id), described))
        });
        Self { services: services.collect(), newcomer: None, removed_proxy: None }
    }

    /// Returns the other services whose middlewares a service of `stack` may use.
    ///
    /// They are those of the same owner, and the stack's granted login services: a deployer must
    /// neither read an admin's password hashes, nor define what protects another's site.
    fn neighbors(
        &self,
        id: Option<ServiceId>,
        stack: Option<&Stack>,
    ) -> Vec<Cow<'_, traefik_labels::Service>> {
        let mut neighbors = Vec::new();
        for (_, owner, other) in self.services.iter().filter(|(other, ..)| Some(*other) != id) {
            if *owner == stack.map(|stack| stack.id) {
                neighbors.push(Cow::Borrowed(other));
            } else if owner.is_none()
                && stack.is_some_and(|stack| stack.logins.contains(&other.name))
            {
                let labels = other.labels.shareable();
                neighbors.push(Cow::Owned(traefik_labels::Service { labels, ..other.clone() }));
            }
        }
        neighbors
    }

    /// Returns the forward authentications of a router, with the services that define them.
    pub(super) fn login_sources(
        &self,
        state: &State,
        user: Scope<'_>,
        router: &str,
    ) -> Vec<LoginSource> {
        let Some(service) = describe(user.spec) else {
            return Vec::new();
        };

        let stack = owning_stack(state, user.id, user.spec);
        let visible = self.neighbors(user.id, stack.map(AsRef::as_ref));
        let neighbors: Vec<_> = visible.iter().map(AsRef::as_ref).collect();
        let context = Context { neighbors: &neighbors, ..Context::default() };
        traefik_labels::login_sources(&service, context, router)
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
        let owner = stack.as_ref().map(|stack| stack.id);
        if let Some((stack, (its, newcomer))) = stack.as_mut().zip(self.newcomer)
            && stack.id == its
        {
            stack.owned.services.insert(newcomer);
        }
        let others = self.services.iter().filter(|(other, ..)| Some(*other) != id);
        let visible = self.neighbors(id, stack.as_ref());
        let proxies = others.filter(|(_, its, _)| *its == owner || its.is_none());
        let neighbors: Vec<_> = visible.iter().map(AsRef::as_ref).collect();
        let proxies: Vec<_> = proxies.map(|(.., other)| other).collect();
        let context = Context { neighbors: &neighbors, proxies: &proxies };
        let mut result = traefik_labels::translate(&service, context);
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
    fn derive(&self, state: &State, id: Option<ServiceId>, spec: &mut ServiceSpec) -> Vec<Refusal> {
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
            traefik_labels::refusal_of(new).is_none() && !stored.any(|old| covers(old, new))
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
        (false, None) => (access::may_route(state, stack, route).err())
            .or_else(|| Some(check_route(state, id, spec, route).err()?.to_string())),
    };
    let mut lost = Vec::new();
    for route in &result.routes {
        let Some(cause) = obstacle(route) else {
            continue;
        };
        lost.push(route.host.clone());
        result.refusals.push(Refusal {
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
pub(crate) fn derive(state: &State, old: Option<&Service>, spec: &mut ServiceSpec) -> Result<()> {
    if !is_involved(state, spec) {
        return Ok(());
    }
    let (catalog, id) = (Catalog::of(state), old.map(|old| old.id));
    let known = old.map(|old| catalog.translate(state, id, &old.spec).refusals);
    let known = known.unwrap_or_default();
    let mut refusals = catalog.derive(state, id, spec).into_iter();
    match refusals.find(|one| !one.is_pending && !known.contains(one)) {
        Some(refusal) => invalid(refusal.to_string()),
        None => Ok(()),
    }
}

/// Derives the routes of a service's rollback target too, before the service is stored.
pub(crate) fn refresh(state: &State, service: &mut Service) {
    if is_or_was_involved(state, service) {
        Catalog::of(state).refresh(state, service);
    }
}

/// Derives the routes of the services that may refer to one that has just been created, updated or
/// removed. `before` is the state without that change.
pub(crate) fn follow(draft: &mut Draft, before: &State, changed: ServiceId) -> Result<()> {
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
    let mut catalog = Catalog::of(after);
    catalog.newcomer = owner.map(|stack| (stack, changed));
    let as_proxy = |service: Option<&std::sync::Arc<Service>>| {
        describe(&service?.spec).filter(|described| described.settings.is_some())
    };
    catalog.removed_proxy = as_proxy(old).filter(|_| as_proxy(new).is_none());
    let old_settings = as_proxy(old).and_then(|proxy| proxy.settings);
    for (_, its, described) in catalog.services.iter_mut().filter(|(id, ..)| *id == changed) {
        *its = owner;
        if described.settings != old_settings
            && let Some(settings) = &mut described.settings
        {
            settings.mark_as_changed();
        }
    }
    let affected = catalog.services.iter().filter(|(id, ..)| *id != changed);
    let affected = affected.filter(|(_, its, _)| owner.is_none() || *its == owner);
    update(draft, &catalog, affected.map(|(id, ..)| *id).collect())
}

/// Derives the routes of all services, after the setting or a grant has changed.
pub(crate) fn follow_all(draft: &mut Draft) -> Result<()> {
    let state = draft.state();
    let services = state.services().iter();
    let involved = services.filter(|service| is_or_was_involved(state, service));
    let (ids, catalog) = (involved.map(|s| s.id).collect(), Catalog::of(state));
    update(draft, &catalog, ids)
}

fn update(draft: &mut Draft, catalog: &Catalog, ids: Vec<ServiceId>) -> Result<()> {
    for id in ids {
        let Some(mut service) = draft.state().services().get(id).map(|s| Service::clone(s)) else {
            continue;
        };
        if catalog.refresh(draft.state(), &mut service) {
            super::task_routes::remember(draft.state(), &mut service);
            crud::run(draft, Action::Update(service.into()))?;
        }
    }
    Ok(())
}

fn translation(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Translation {
    if is_involved(state, spec) {
        Catalog::of(state).translate(state, id, spec)
    } else {
        Translation::default()
    }
}

/// Returns where a service's routes differ from what Traefik would do with its labels.
pub(super) fn warnings(state: &State, id: Option<ServiceId>, spec: &ServiceSpec) -> Vec<String> {
    let Translation { mut warnings, tolerated, .. } = translation(state, id, spec);
    warnings.extend(tolerated.iter().map(Refusal::as_warning));
    warnings
}

/// Returns the refused routers of all services.
pub(crate) fn refusals(state: &State) -> BTreeMap<ServiceId, Vec<Refusal>> {
    translations(state).into_iter().map(|(id, translation)| (id, translation.refusals)).collect()
}

/// Translates the labels of all services.
pub(super) fn translations(state: &State) -> BTreeMap<ServiceId, Translation> {
    if !has_traefik_labels(state) {
        return BTreeMap::new();
    }
    let catalog = Catalog::of(state);
    let services = catalog.services.iter().flat_map(|(id, ..)| state.services().get(*id));
    services.map(|s| (s.id, catalog.translate(state, Some(s.id), &s.spec))).collect()
}
