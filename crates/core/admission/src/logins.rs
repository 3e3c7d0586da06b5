//! Finds the requests that a change lets through with less protection than before.
//!
//! The comparison follows addresses, not services. A login is also lost if its route moves to
//! another service, if a wider route takes over, or if a new route covers a part of its path.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use ingress_routes::rule::host_matches;
use ingress_routes::{Rank, path};
use ingress_rules::route_files::mounted_secret;
use types::ServiceSpec;
use types::route::Route;
use types::route::middleware::{self, MiddlewareKey, USERS_SECRET};

use super::{Effect, ServiceChange};

/// Returns the logins and address lists that the change removes or alters.
pub(super) fn weakened(before: &State, after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let old_routes = routes_of(change.old);
    let new_routes = routes_of(change.new);
    let mut effects = replaced_users(change);
    if old_routes == new_routes {
        return effects;
    }

    for (name, new) in &new_routes {
        // A route that moves to a new address is compared with its former self.
        let moved = old_routes.get(name).copied().filter(|old| serving(after, old).is_none());
        if let Some(old) = serving(before, new).or(moved) {
            effects.extend(compare(old, new, new));
        }
    }
    for old in old_routes.values().filter(|route| route.is_protected()) {
        // A route with the same address is reported for the service that has it now.
        if let Some(wider) = serving(after, old).filter(|new| !new.collides_with(old)) {
            effects.extend(compare(old, wider, old));
        }
    }

    effects
}

/// Returns the logins whose route stays, while the secret that it takes its users from is replaced.
fn replaced_users(change: &ServiceChange<'_>) -> Vec<Effect> {
    let Some((old, new)) = change.old.zip(change.new) else {
        return Vec::new();
    };

    let is_replaced = |path| {
        mounted_secret(old, path).is_some_and(|secret| Some(secret) != mounted_secret(new, path))
    };
    new.options
        .routes
        .values()
        .filter(|route| {
            middleware::value_of(&route.middlewares, USERS_SECRET).is_some_and(is_replaced)
        })
        .map(|route| Effect::LoginChanged {
            address: format!("{}{}", route.host, route.path),
            middleware: "basic-auth".to_owned(),
        })
        .collect()
}

fn routes_of(spec: Option<&ServiceSpec>) -> BTreeMap<&String, &Route> {
    spec.into_iter().flat_map(|spec| &spec.options.routes).collect()
}

/// Returns the most specific route that takes the requests for the address of `requests`.
fn serving<'a>(state: &'a State, requests: &Route) -> Option<&'a Route> {
    let matches_address = |route: &&Route| {
        host_matches(&route.host, &requests.host)
            && path::below(&route.path, &requests.path).is_some()
            && route.scheme.overlaps(requests.scheme)
            && (route.rule.is_none() || route.rule == requests.rule)
    };
    let precedence = |route: &&'a Route| {
        let is_exact_host = route.host == requests.host;
        let is_same_address = route.collides_with(requests);
        (is_same_address, is_exact_host, route.host.len(), Rank::of(route))
    };

    state
        .services()
        .iter()
        .flat_map(|service| service.spec.options.routes.values())
        .filter(matches_address)
        .max_by_key(precedence)
}

/// Compares the routes that take the requests for the address of `requests` before and after.
fn compare(old: &Route, new: &Route, requests: &Route) -> Vec<Effect> {
    if !new.has_tasks() && new.url().is_none() {
        return Vec::new();
    }

    // Nobody has asked for the `deny` of a refused router. It ends when the fault is corrected.
    if ingress_traefik::refusal_of(old).is_some() {
        return Vec::new();
    }

    let kinds: BTreeSet<_> = old.protections().map(|(key, _)| middleware::kind(key)).collect();
    let mut effects = Vec::new();
    for kind in kinds {
        // The rule of a route is left out, because it may contain a key.
        let address = format!("{}{}", requests.host, requests.path);
        let new_settings = settings(new, kind);
        if new_settings.is_empty() {
            effects.push(Effect::LoginRemoved { address, middleware: kind.to_owned() });
        } else if new_settings != settings(old, kind) {
            effects.push(Effect::LoginChanged { address, middleware: kind.to_owned() });
        }
    }

    effects
}

fn settings<'a>(route: &'a Route, kind: &str) -> Vec<&'a MiddlewareKey> {
    route.protections().filter(|(key, _)| middleware::kind(key) == kind).collect()
}

#[cfg(test)]
mod tests {
    use types::{ClusterId, Service, ServiceId, Timestamp};

    use super::*;

    #[test]
    fn a_refused_router_has_no_protection_to_lose_but_a_denying_one_has() {
        let open: Route = "a.test:80".parse().unwrap();
        let denying = |cause: &str| Route {
            router: Some("site".to_owned()),
            middlewares: vec![("deny".to_owned(), cause.to_owned())],
            ..open.clone()
        };

        assert!(compare(&denying("it waits for its Traefik service"), &open, &open).is_empty());
        assert_eq!(compare(&denying(""), &open, &open).len(), 1);
    }

    #[test]
    fn a_route_without_a_priority_outranks_one_with_a_negative_priority() {
        let site: Route = "a.test:80".parse().unwrap();
        let rule = Some("Method(`POST`)".to_owned());
        let last_resort = Route { rule, priority: Some(-1), ..site.clone() };
        let requests = Route { path: "/shop".to_owned(), ..last_resort.clone() };

        let mut spec = ServiceSpec::default();
        spec.options.routes = [("site".into(), site.clone()), ("rest".into(), last_resort)].into();
        let service = Service::new(ServiceId::MIN, spec);
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        let state = test_state::state_with(Timestamp::ZERO, [cluster.into(), service.into()]);
        assert_eq!(serving(&state, &requests), Some(&site));
    }
}
