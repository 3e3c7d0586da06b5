//! Finds the login services that routes ask for forward authentication.
//!
//! The host in a URL such as `http://auth:9091/` is resolved from the point of view of the
//! *definer*: the service whose route or Traefik label contains the URL. A service that only uses
//! the middleware cannot override the result; see `Resolution::FromUser` for when there is none.
//!
//! The result becomes a *binding* of the definer, which [`bindings`] stores and [`former`] keeps
//! after the definer is gone. From then on, the host means that service or none, and a route
//! without its login service refuses all requests. `meaning` says which services a host may be
//! bound to. See `design/ingress.md`.

pub mod bindings;
mod borrowed;
pub mod check;
pub mod former;
mod lookup;
mod meaning;
mod report;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use cluster_state::{Record, State};
use ingress_routes::middleware::{self, ForwardAuth, Middleware};
use types::ingress::guards::{Binding, Logins};
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::route::Route;
use types::{Service, ServiceId, ServiceSpec};

use self::lookup::Lookup;
use super::traefik_catalog::Catalog;
use super::traefik_specs;

const KEY: &str = "forward-auth";
const USE_FULL_NAME: &str = "write the full name of the right service in the URL";

/// Returns the URLs of a route's forward authentications.
pub fn urls(route: &Route) -> impl Iterator<Item = &String> {
    route.middlewares.iter().filter(|(key, _)| key == KEY).map(|(_, url)| url)
}

/// Parses the URL of a forward authentication.
pub fn parse(url: &str) -> Option<ForwardAuth> {
    match middleware::parse(&[(KEY.to_owned(), url.to_owned())]).ok()?.pop()? {
        Middleware::ForwardAuth(settings) => Some(settings),
        _ => None,
    }
}

/// Returns the forward authentications of a route.
pub(crate) fn settings(route: &Route) -> Vec<ForwardAuth> {
    urls(route).filter_map(|url| parse(url)).collect()
}

/// Returns the hosts of the forward authentications that a spec defines.
pub fn defined_hosts(spec: &ServiceSpec) -> BTreeSet<String> {
    let mut hosts = native_hosts(spec);

    // A one-off command has the labels of its service, but they have no effect.
    if OneOff::of(spec).is_none() {
        let labels = traefik_specs::labels_of(spec);
        hosts.extend(labels.login_urls().filter_map(|url| Some(parse(url)?.host)));
    }
    hosts
}

fn native_hosts(spec: &ServiceSpec) -> BTreeSet<String> {
    let native_routes = spec.options.routes.values().filter(|route| route.router.is_none());
    native_routes.flat_map(settings).map(|login| login.host).collect()
}

/// Like [`defined_hosts`], without those in labels that only Traefik itself reads.
fn served_hosts(state: &State, spec: &ServiceSpec) -> BTreeSet<String> {
    if traefik_specs::has_traefik_labels(state) { defined_hosts(spec) } else { native_hosts(spec) }
}

/// Returns the hosts that a service defines, or would define after a rollback.
fn hosts_of(service: &Service) -> BTreeSet<String> {
    let specs = service.previous_spec.iter().chain([&service.spec]);
    specs.flat_map(|spec| defined_hosts(spec)).collect()
}

/// Returns whether a host can only be a service. Any other may be a server outside the cluster.
fn is_service_name(host: &str) -> bool {
    !host.contains(['.', ':']) && host != "localhost"
}

/// Returns the name by which a proxy knows a login service. It would look up `auth.NETWORK` in DNS.
pub(super) fn name_for_proxy(host: &str) -> String {
    host.replace('.', "--")
}

/// Replaces the hosts of login services with their [`name_for_proxy`].
pub(super) fn rename_for_proxy(middlewares: &mut [(String, String)], logins: &Logins) {
    for (_, url) in middlewares.iter_mut().filter(|(key, _)| key == KEY) {
        if let Some(login) = parse(url)
            && logins.contains_key(&login.host)
        {
            *url = url.replacen(&login.authority, &name_for_proxy(&login.authority), 1);
        }
    }
}

/// A spec of a service, from which hosts are resolved.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// `None` if the service does not exist yet.
    pub id: Option<ServiceId>,
    /// The spec that has the route.
    pub spec: &'a ServiceSpec,
}

impl<'a> Scope<'a> {
    /// Returns the scope of a stored service.
    pub fn of(service: &'a Service) -> Self {
        Self { id: Some(service.id), spec: &service.spec }
    }

    fn stack(self) -> Option<&'a String> {
        self.spec.annotations.labels.get(STACK_LABEL)
    }

    fn name(self) -> &'a str {
        &self.spec.annotations.name
    }

    fn binding<'s>(self, state: &'s State, host: &str) -> Option<&'s Binding> {
        state.services().get(self.id?)?.guards.bindings.get(host)
    }
}

/// What the host of a login URL means for one route.
enum Resolution {
    /// The service that the definers mean. It may no longer exist.
    FromDefiner(String),
    /// The definers mean no single service, but the route's own service has found this one in
    /// another stack. Earlier releases served such routes, so they stay, and are reported.
    FromUser(String),
    /// These services could be meant, and none is asked.
    Unconfirmed(BTreeSet<String>),
    /// The host means no service. If it has a dot, it is an outside server.
    Unknown,
}

/// Resolves the login services of routes in one version of the cluster state.
pub struct Resolver<'a> {
    state: &'a State,
    /// Building it reads the labels of all services, which most routes do not need.
    catalog: OnceCell<Catalog>,
}

impl<'a> Resolver<'a> {
    /// Creates a resolver for the services of a cluster state.
    pub fn new(state: &'a State) -> Self {
        Self { state, catalog: OnceCell::new() }
    }

    /// Returns the login services of a route of `user`. A bound service may no longer exist.
    pub fn logins(&self, user: Scope<'_>, route: &Route) -> Logins {
        let mut logins = Logins::new();
        for ForwardAuth { host, .. } in settings(route) {
            match self.resolution(user, route, &host) {
                Resolution::FromDefiner(name) | Resolution::FromUser(name) => {
                    logins.insert(host, name);
                }
                // Without an entry, a proxy would look up `NAME.NETWORK` in DNS.
                Resolution::Unconfirmed(_) if !is_service_name(&host) => {
                    logins.insert(host, String::new());
                }
                Resolution::Unconfirmed(_) | Resolution::Unknown => {}
            }
        }
        logins
    }

    fn resolution(&self, user: Scope<'_>, route: &Route, host: &str) -> Resolution {
        let definers = self.definers(user, route, host);
        if definers.is_empty() {
            return Resolution::Unknown;
        }

        // Several services may have the same definition, and mean different services by it.
        let lookups: Vec<_> = definers.iter().map(|scope| self.lookup(*scope)).collect();
        let names: BTreeSet<_> = lookups.iter().filter_map(|lookup| lookup.resolve(host)).collect();

        let is_stated = lookups.iter().any(|lookup| lookup.stated(host).is_some());
        let assumed = borrowed::binding(self.state, user, host).and_then(Binding::bound);
        if !is_stated && let Some(assumed) = assumed {
            return self.keep_assumed(user, host, assumed, names);
        }

        match names.first() {
            Some(name) if names.len() == 1 => Resolution::FromDefiner(name.clone()),
            Some(_) => {
                let binding = user.binding(self.state, host);
                let nearest = self.find_from_user(user, host).filter(|name| {
                    names.contains(name) && binding.is_none_or(|own| own.service == *name)
                });
                nearest.map_or(Resolution::Unconfirmed(names), Resolution::FromUser)
            }
            None => self.without_result(user, &lookups, host),
        }
    }

    /// Resolves a host for a user that has a binding of its own. `names` are the definers' results.
    fn keep_assumed(
        &self,
        user: Scope<'_>,
        host: &str,
        assumed: &str,
        names: BTreeSet<String>,
    ) -> Resolution {
        if !names.is_empty() && !names.contains(assumed) {
            return Resolution::Unconfirmed(names);
        }
        if names.len() == 1 {
            return Resolution::FromDefiner(assumed.to_owned());
        }
        self.lookup(user).permitted(assumed, host).map_or(Resolution::Unknown, Resolution::FromUser)
    }

    /// Resolves a host that means no service for any of its definers.
    fn without_result(&self, user: Scope<'_>, definers: &[Lookup<'_>], host: &str) -> Resolution {
        // A definer has a service that it may no longer ask. No other one takes its place.
        if definers.iter().any(|lookup| lookup.chosen(host).is_some()) {
            return Resolution::Unknown;
        }

        let may_search = is_service_name(host)
            && definers.iter().all(|l| l.definer.name() != user.name() && !l.is_ambiguous(host));
        let nearest = if may_search { self.find_from_user(user, host) } else { None };

        let mut scopes = definers.iter().map(|lookup| lookup.definer).chain([user]);
        if let Some(name) = &nearest
            && scopes.all(|scope| scope.binding(self.state, host).is_none())
        {
            return Resolution::FromUser(name.clone());
        }

        let found = definers.iter().flat_map(|lookup| lookup.candidates(host));
        let candidates: BTreeSet<_> = found.chain(nearest).collect();
        if candidates.is_empty() {
            Resolution::Unknown
        } else {
            Resolution::Unconfirmed(candidates)
        }
    }

    fn lookup<'s>(&'s self, scope: Scope<'s>) -> Lookup<'s> {
        Lookup::new(self.state, scope)
    }

    /// Ignores the user's own stack, where a namesake is probably a part of the application.
    fn find_from_user(&self, user: Scope<'_>, host: &str) -> Option<String> {
        let found = Lookup::new(self.state, user).find(host)?;
        let is_sibling = user.stack().is_some() && user.stack() == Scope::of(found).stack();
        (!is_sibling).then(|| found.name().to_owned())
    }

    fn exists(&self, name: &str) -> bool {
        self.state.services().by_name(name).next().is_some()
    }

    /// Returns the names of the services that a service needs access to for its logins: those that
    /// define its middleware, and those that its own definitions ask.
    pub fn providers(&self, service: &Service) -> BTreeSet<String> {
        let stack = Scope::of(service).stack();
        let mut names = BTreeSet::new();
        for route in service.spec.options.routes.values() {
            for ForwardAuth { host, .. } in settings(route) {
                for definer in self.definers(Scope::of(service), route, &host) {
                    if definer.stack() == stack {
                        names.extend(self.lookup(definer).resolve(&host));
                    } else {
                        names.insert(definer.spec.annotations.name.clone());
                    }
                }
            }
        }
        names
    }

    /// Returns the services that define a route's forward authentication by `host`.
    fn definers<'s>(&'s self, user: Scope<'s>, route: &Route, host: &str) -> Vec<Scope<'s>> {
        let Some(router) = &route.router else {
            return vec![user];
        };

        let catalog = self.catalog.get_or_init(|| Catalog::of(self.state));
        let scope_of = |name: &str| {
            if name == user.spec.annotations.name {
                return Some(user);
            }
            self.state.services().by_name(name).next().map(|service| Scope::of(service))
        };
        catalog
            .login_sources(self.state, user.id, user.spec, router)
            .into_iter()
            .filter(|source| parse(&source.url).is_some_and(|login| login.host == host))
            .filter_map(|source| scope_of(&source.definer))
            .collect()
    }
}
