//! The parts of a route that release 0.3.0 does not know, and how they are kept from it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::route::Scheme;
use types::route::middleware::{MiddlewareKey, is_protection, kind};

use crate::table::Backend;

/// The conditions and the middleware of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOptions {
    /// The schemes that clients may use.
    #[serde(with = "SchemeJson")]
    pub scheme: Scheme,
    /// A further condition for requests.
    pub rule: Option<String>,
    /// The precedence among the routes with this host and path.
    pub priority: Option<i64>,
    /// Whether the tasks speak HTTPS.
    pub tls: bool,
    /// The keys stay text, so that a proxy notices one that it does not know.
    pub middlewares: Vec<MiddlewareKey>,
    /// The services for forward authentication, by their names in its URLs.
    pub auth_services: BTreeMap<String, AuthService>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Scheme")]
enum SchemeJson {
    Https,
    Http,
    Both,
}

/// A service that is asked for forward authentication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthService {
    /// Its ID.
    pub id: String,
    /// Its tasks that are ready.
    pub backends: Vec<Backend>,
}

impl RouteOptions {
    /// Returns the options of a service's route, without its authentication services.
    pub fn of(route: &types::route::Route) -> Self {
        Self {
            scheme: route.scheme,
            rule: route.rule.clone(),
            priority: route.priority,
            tls: route.tls,
            middlewares: route.middlewares.clone(),
            auth_services: BTreeMap::new(),
        }
    }

    /// Returns whether some clients are refused.
    pub fn is_protected(&self) -> bool {
        self.middlewares.iter().any(|(key, _)| is_protection(key))
    }

    pub(crate) fn has_forward_auth(&self) -> bool {
        self.middlewares.iter().any(|(key, _)| key == "forward-auth")
    }

    pub(crate) fn denies(&self) -> bool {
        self.middlewares.iter().any(|(key, _)| key == "deny")
    }

    /// Returns whether every client that this route admits has passed the other's protections.
    pub(crate) fn has_protections_of(&self, other: &Self) -> bool {
        let asks_same_services =
            other.auth_service_ids().all(|wanted| self.auth_service_ids().any(|id| id == wanted));
        let mut protections = other.middlewares.iter().filter(|(key, _)| is_protection(key));

        self.denies()
            || (asks_same_services && protections.all(|key| self.middlewares.contains(key)))
    }

    /// Returns whether two routes admit the same requests.
    pub(crate) fn has_same_checks(&self, other: &Self) -> bool {
        // One URL can name different services in two stacks.
        self.checks().eq(other.checks()) && self.auth_service_ids().eq(other.auth_service_ids())
    }

    /// Returns the protections, the limits, and the headers by which a login service may decide.
    fn checks(&self) -> impl Iterator<Item = &MiddlewareKey> {
        self.middlewares.iter().filter(|(key, _)| {
            is_protection(key) || matches!(kind(key), "max-body" | "rate-limit" | "request-header")
        })
    }

    fn auth_service_ids(&self) -> impl Iterator<Item = &String> {
        self.auth_services.values().map(|service| &service.id)
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Writes routes so that a daemon or a proxy that ignores their options cannot serve them.
///
/// If a route has options, each route of its host is wrapped in one that covers the whole host and
/// has no tasks. Release 0.3.0 reads only the wrapper, and answers 503.
pub(crate) mod guarded {
    use std::borrow::Cow;
    use std::collections::BTreeSet;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::table::{Route, Target};

    #[derive(Serialize, Deserialize)]
    struct Wrapper<Outer, Inner> {
        #[serde(flatten)]
        outer: Outer,
        #[serde(skip_serializing_if = "Option::is_none")]
        actual: Option<Inner>,
    }

    fn without_tasks(route: &Route) -> Route {
        Route {
            host: route.host.clone(),
            path: String::new(),
            strip: false,
            target: Target::Tasks { port: 0, h2c: false, backends: Vec::new() },
            owner: <_>::default(),
            options: <_>::default(),
        }
    }

    pub(crate) fn serialize<S: Serializer>(routes: &[Route], out: S) -> Result<S::Ok, S::Error> {
        let with_options = routes.iter().filter(|route| !route.options.is_default());
        let hosts: BTreeSet<_> = with_options.map(|route| &route.host).collect();
        out.collect_seq(routes.iter().map(|route| {
            let actual = hosts.contains(&route.host).then_some(route);
            let outer = actual.map_or(Cow::Borrowed(route), |r| Cow::Owned(without_tasks(r)));
            Wrapper { outer, actual }
        }))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Route>, D::Error> {
        let all = Vec::<Wrapper<Route, Route>>::deserialize(input)?.into_iter();
        Ok(all.map(|one| one.actual.unwrap_or(one.outer)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, Route, Target};

    #[test]
    fn a_reader_that_ignores_options_gets_no_task_of_their_host() {
        let route = |text: &str| {
            let route: types::route::Route = text.parse().unwrap();
            let backend = Backend { task: "t".to_owned(), node: "n".to_owned(), upstream: None };
            Route {
                options: RouteOptions::of(&route),
                host: route.host,
                path: route.path,
                strip: false,
                target: Target::Tasks { port: 80, h2c: false, backends: vec![backend] },
                owner: <_>::default(),
            }
        };
        let entry = Entry {
            routes: ["a:80", "a/admin:80,allow=::1", "b:80"].map(route).into(),
            ..Entry::default()
        };
        let json = serde_json::to_value(&entry).unwrap();
        let old: Vec<Route> = serde_json::from_value(json["routes"].clone()).unwrap();
        let tasks = old.iter().map(|route| match &route.target {
            Target::Tasks { backends, .. } => (route.address(), backends.len()),
            Target::Redirect(_) => panic!(),
        });
        let expected = [("a", 0), ("a", 0), ("b", 1)].map(|(host, n)| (host.to_owned(), n));
        assert_eq!(tasks.collect::<Vec<_>>(), expected);
        assert_eq!(serde_json::from_value::<Entry>(json).unwrap(), entry);
    }
}
