//! The optional parts of a route, such as its scheme, its rule and its middleware.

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
