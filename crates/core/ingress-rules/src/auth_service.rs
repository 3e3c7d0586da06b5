//! Finds the login services that routes ask for forward authentication.
//!
//! The host in a URL such as `http://auth:9091/` is resolved from the point of view of the
//! *definer*: the service whose route or Traefik label contains the URL. A service that only uses
//! the middleware cannot override the result; see [`Resolution::FromUser`] for when there is none.
//!
//! The first result becomes a *binding* of the definer, which [`bindings`] stores. From then on,
//! the host means that service or none, and a route without its login service refuses all
//! requests. See `design/ingress.md`.

pub mod bindings;
pub mod check;
mod lookup;

use std::cell::OnceCell;
use std::collections::BTreeSet;

use cluster_state::{Record, State};
use ingress_routes::middleware::{self, ForwardAuth, Middleware};
use types::ingress::guards::{Binding, Logins};
use types::naming::STACK_LABEL;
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
fn defined_hosts(spec: &ServiceSpec) -> BTreeSet<String> {
    let labels = traefik_specs::labels_of(spec);
    let native_routes = spec.options.routes.values().filter(|route| route.router.is_none());
    let defined_urls = native_routes.flat_map(urls).chain(labels.login_urls());
    defined_urls.filter_map(|url| Some(parse(url)?.host)).collect()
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

    fn binding<'s>(self, state: &'s State, host: &str) -> Option<&'s Binding> {
        state.services().get(self.id?)?.guards.bindings.get(host)
    }
}

/// What the host of a login URL means for one route.
enum Resolution {
    /// The service that the definers mean. It may no longer exist.
    FromDefiner(String),
    /// The definers mean no single service, but the route's own service finds this one in another
    /// stack. Release 0.4.0 served such routes, so they stay, and are reported.
    FromUser(String),
    /// Several services could be meant.
    Ambiguous,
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
            if let Resolution::FromDefiner(name) | Resolution::FromUser(name) =
                self.resolution(user, route, &host)
            {
                logins.insert(host, name);
            }
        }
        logins
    }

    fn resolution(&self, user: Scope<'_>, route: &Route, host: &str) -> Resolution {
        // Several services may have the same definition, and mean different services by it.
        let definers = self.definers(user, route, host);
        let names: BTreeSet<_> =
            definers.iter().filter_map(|definer| self.resolve(*definer, host)).collect();
        if names.len() > 1 {
            let nearest = self.find_from_user(user, host).filter(|name| names.contains(name));
            return nearest.map_or(Resolution::Ambiguous, Resolution::FromUser);
        }
        if let Some(name) = names.into_iter().next() {
            return Resolution::FromDefiner(name);
        }

        if definers.iter().any(|definer| Lookup::new(self.state, *definer).is_ambiguous(host)) {
            return Resolution::Ambiguous;
        }
        let is_bound = definers.iter().any(|definer| definer.binding(self.state, host).is_some());
        if definers.is_empty() || is_bound || host.contains('.') {
            return Resolution::Unknown;
        }
        self.find_from_user(user, host).map_or(Resolution::Unknown, Resolution::FromUser)
    }

    /// Ignores the user's own stack, where a namesake is probably a part of the application.
    fn find_from_user(&self, user: Scope<'_>, host: &str) -> Option<String> {
        let found = Lookup::new(self.state, user).find(host)?;
        let is_sibling = user.stack().is_some() && user.stack() == Scope::of(found).stack();
        (!is_sibling).then(|| found.name().to_owned())
    }

    /// Returns why a route refuses all requests for lack of a login service.
    pub fn problem(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|login| {
            let host = &login.host;
            let missing = match self.resolution(user, route, host) {
                Resolution::FromDefiner(name) if !self.exists(&name) => name,
                Resolution::FromDefiner(_) | Resolution::FromUser(_) => return None,
                Resolution::Unknown => login.service()?.to_owned(),
                Resolution::Ambiguous => {
                    return Some(format!(
                        "{host:?} can mean several services for forward authentication, so all \
                         requests are refused; {USE_FULL_NAME}"
                    ));
                }
            };

            Some(format!(
                "there is no service {missing:?} for forward authentication, so all requests are \
                 refused"
            ))
        })
    }

    /// Describes a login service that a route asks although its definer does not clearly mean it.
    pub fn doubt(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|ForwardAuth { host, .. }| {
            let Resolution::FromUser(name) = self.resolution(user, route, &host) else {
                return None;
            };
            Some(format!(
                "for forward authentication, {host:?} is assumed to mean service {name}, but it \
                 means no single service where the middleware is defined; {USE_FULL_NAME}"
            ))
        })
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
                        names.extend(self.resolve(definer, &host));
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

    fn resolve(&self, definer: Scope<'_>, host: &str) -> Option<String> {
        let lookup = Lookup::new(self.state, definer);
        let Some(binding) = definer.binding(self.state, host) else {
            return lookup.find(host).map(|service| service.name().to_owned());
        };

        // A binding gives no access after a grant is withdrawn or an owner has changed.
        let bound = self.state.services().by_name(&binding.service).next();
        bound.is_none_or(|service| lookup.may_ask(service, host)).then(|| binding.service.clone())
    }
}
