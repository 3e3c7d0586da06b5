//! Finds the login services that routes ask for forward authentication.
//!
//! The host in a URL such as `http://auth:9091/` is resolved from the point of view of the
//! *definer*: the service whose route or Traefik label contains the URL. A service that only uses
//! the middleware has no influence on the result.
//!
//! The first result becomes a *binding* of the definer, which [`bindings`] stores. From then on,
//! the host means that service or none, and a route without its login service refuses all
//! requests. See `design/ingress.md`.

pub(crate) mod bindings;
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
use super::traefik::{self, Catalog};

const KEY: &str = "forward-auth";

/// Returns the URLs of a route's forward authentications.
pub(crate) fn urls(route: &Route) -> impl Iterator<Item = &String> {
    route.middlewares.iter().filter(|(key, _)| key == KEY).map(|(_, url)| url)
}

/// Parses the URL of a forward authentication.
pub(crate) fn parse(url: &str) -> Option<ForwardAuth> {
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
    let labels = traefik::labels_of(spec);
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
pub(crate) struct Scope<'a> {
    /// `None` if the service does not exist yet.
    pub(crate) id: Option<ServiceId>,
    pub(crate) spec: &'a ServiceSpec,
}

impl<'a> Scope<'a> {
    pub(crate) fn of(service: &'a Service) -> Self {
        Self { id: Some(service.id), spec: &service.spec }
    }

    fn binding<'s>(self, state: &'s State, host: &str) -> Option<&'s Binding> {
        state.services().get(self.id?)?.guards.bindings.get(host)
    }
}

/// Resolves the login services of routes in one version of the cluster state.
pub(crate) struct Resolver<'a> {
    state: &'a State,
    /// Building it reads the labels of all services, which most routes do not need.
    catalog: OnceCell<Catalog>,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, catalog: OnceCell::new() }
    }

    /// Returns the login services of a route of `user`. A bound service may no longer exist.
    pub(crate) fn logins(&self, user: Scope<'_>, route: &Route) -> Logins {
        let mut logins = Logins::new();
        for ForwardAuth { host, .. } in settings(route) {
            let definers = self.definers(user, route, &host);
            let mut names = definers.into_iter().filter_map(|definer| self.resolve(definer, &host));

            // Several services may have the same definition, and mean different services by it.
            if let Some(name) = names.next()
                && names.all(|other| other == name)
            {
                logins.insert(host, name);
            }
        }
        logins
    }

    /// Returns why a route refuses all requests for lack of a login service.
    pub(crate) fn problem(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        let logins = self.logins(user, route);
        let missing =
            settings(route).into_iter().find_map(|login| match logins.get(&login.host) {
                Some(name) if self.state.services().by_name(name).next().is_some() => None,
                Some(name) => Some(name.clone()),
                None => login.service().map(str::to_owned),
            })?;

        Some(format!(
            "there is no service {missing:?} for forward authentication, so all requests are \
             refused"
        ))
    }

    /// Returns the names of the services that a service needs access to for its logins: those that
    /// define its middleware, and those that its own definitions ask.
    pub(crate) fn providers(&self, service: &Service) -> BTreeSet<String> {
        let stack = service.spec.annotations.labels.get(STACK_LABEL);
        let mut names = BTreeSet::new();
        for route in service.spec.options.routes.values() {
            for ForwardAuth { host, .. } in settings(route) {
                for definer in self.definers(Scope::of(service), route, &host) {
                    if definer.spec.annotations.labels.get(STACK_LABEL) == stack {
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
            .login_sources(self.state, user, router)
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
