//! Decides whether a route may lead to a task that was deployed with different routes.
//!
//! Rules cannot be compared in general, so the answer is yes only where that is easy to prove.
//!
//! A *protection* is a middleware that restricts access: a login, an allow list or `deny`. A route
//! *covers* another if it has every kind of protection that the other has. Otherwise the other is
//! *stricter*.

use ingress_routes::rule::host_matches;
use ingress_routes::{Rank, path};
use types::route::middleware::{MiddlewareKey, kind};
use types::route::{Route, Scheme};

const LOGINS: &[&str] = &["basic-auth", "forward-auth"];
const REWRITES: &[&str] = &["add-prefix", "rewrite", "strip-prefix", "strip-regex"];

/// The groups of middleware within which an update may exchange one protection for another.
const EQUIVALENT_KINDS: [&[&str]; 3] = [LOGINS, &["allow"], &["deny"]];

fn keys_of<'a>(route: &'a Route, kinds: &'a [&str]) -> impl Iterator<Item = &'a MiddlewareKey> {
    route.middlewares.iter().filter(|(key, _)| kinds.contains(&kind(key)))
}

fn has_any(route: &Route, kinds: &[&str]) -> bool {
    keys_of(route, kinds).next().is_some()
}

/// Returns whether a route stands for a Traefik router that is not served.
pub(super) fn is_refusal(route: &Route) -> bool {
    ingress_traefik::refusal_of(route).is_some()
}

/// Returns whether `new` has every kind of protection that `old` has.
pub(super) fn covers(new: &Route, old: &Route) -> bool {
    // It is unknown what a refused router was meant to have.
    if is_refusal(old) {
        return new.is_protected();
    }
    has_any(new, &["deny"])
        || EQUIVALENT_KINDS.iter().all(|kinds| has_any(new, kinds) || !has_any(old, kinds))
}

/// Returns the protections of `new`, followed by the middleware of `old`. If both have a kind of
/// protection, only the newer one applies, so that a removed user or network stays out.
pub(super) fn combine(new: &Route, old: &Route) -> Vec<MiddlewareKey> {
    let is_superseded = |key: &str| {
        EQUIVALENT_KINDS.iter().any(|kinds| kinds.contains(&kind(key)) && has_any(new, kinds))
    };
    let kept = old.middlewares.iter().filter(|(key, _)| !is_superseded(key));
    new.protections().chain(kept).cloned().collect()
}

/// Puts the kinds of protection that only `other` has in front of a route's middleware.
pub(super) fn add_missing(route: &mut Route, other: &Route) {
    for kinds in EQUIVALENT_KINDS {
        if !has_any(route, kinds) {
            route.middlewares.splice(..0, keys_of(other, kinds).cloned());
        }
    }
}

/// Returns whether a route may get requests that would otherwise go to `other`.
pub(super) fn takes_from(route: &Route, other: &Route) -> bool {
    route.host == other.host && paths_overlap(route, other) && Rank::of(route) > Rank::of(other)
}

pub(super) fn has_login(route: &Route) -> bool {
    has_any(route, LOGINS)
}

/// The routes that a task was deployed with, and those that its service has on the entry nodes.
pub(super) struct Transition<'a> {
    pub(super) old: Vec<&'a Route>,
    pub(super) served: Vec<&'a Route>,
}

impl Transition<'_> {
    /// Returns whether every request of a served route passes the protection that the task expects.
    pub(super) fn is_safe(&self, route: &Route) -> bool {
        let is_known_host = self.old.iter().any(|old| old.host == route.host);

        // A new host may be the new name of any old one.
        self.stricter_than(route).all(|stricter| {
            let host = if is_known_host { &route.host } else { &stricter.host };
            self.old.iter().any(|old| old.host == *host && self.continues(route, old))
        })
    }

    fn stricter_than(&self, route: &Route) -> impl Iterator<Item = &Route> {
        self.old.iter().copied().filter(move |old| !covers(route, old))
    }

    /// Returns whether `route` gets only requests that `predecessor` got, with its protection.
    ///
    /// In these examples, the task was deployed with an open `a.test`, which is the predecessor,
    /// and with a login on `a.test/admin`. The tests below run them.
    ///
    /// | `route` | Also served | Result | Reason |
    /// |---|---|---|---|
    /// | `a.test` | `a.test/admin` with a login | yes | The login still takes its requests |
    /// | `a.test` | nothing | no | Requests for `/admin` would arrive without a login |
    /// | `a.test` | `a.test/admin`, open | no | The same, through the other route |
    /// | `a.test/shop` | nothing | yes | It gets no request for `/admin` |
    /// | `a.test/shop`, stripped | nothing | no | `/shop/admin` would arrive as `/admin` |
    /// | `a.test/admin/api` | `a.test/admin` with a login | no | Its longer path wins |
    /// | `b.test` | `b.test/admin` with a login | yes | The login has moved with the host |
    fn continues(&self, route: &Route, predecessor: &Route) -> bool {
        if !predecessor.has_tasks() || !covers(route, predecessor) || !includes(predecessor, route)
        {
            return false;
        }

        self.stricter_than(route)
            .filter(|stricter| paths_overlap(stricter, route))
            .all(|stricter| self.keeps_its_requests(stricter, route, predecessor))
    }

    /// Returns whether the requests that `stricter` took from `predecessor` stay away from `route`.
    fn keeps_its_requests(&self, stricter: &Route, route: &Route, predecessor: &Route) -> bool {
        let mut successors = self.served.iter().filter(|served| {
            served.path == stricter.path && served.rule == stricter.rule && covers(served, stricter)
        });

        if stricter.host == predecessor.host {
            let took_none = Rank::of(stricter) <= Rank::of(predecessor);
            return took_none
                || successors
                    .any(|next| next.host == route.host && Rank::of(next) > Rank::of(route));
        }

        // Between a wildcard and a named host, priorities may decide.
        !hosts_overlap(&stricter.host, &route.host)
            || (route.priority <= predecessor.priority
                && successors
                    .any(|next| next.host == stricter.host && next.priority >= stricter.priority))
    }
}

/// Returns whether `wide` matches all requests of `narrow` apart from their host, and forwards them
/// with the same path.
fn includes(wide: &Route, narrow: &Route) -> bool {
    let strips_the_same = wide.strip == narrow.strip && (!wide.strip || wide.path == narrow.path);
    strips_the_same
        && keys_of(wide, REWRITES).eq(keys_of(narrow, REWRITES))
        && path::below(&wide.path, &narrow.path).is_some()
        && (wide.rule.is_none() || wide.rule == narrow.rule)
        && [narrow.scheme, Scheme::Both].contains(&wide.scheme)
}

fn paths_overlap(first: &Route, second: &Route) -> bool {
    path::below(&first.path, &second.path).or(path::below(&second.path, &first.path)).is_some()
}

fn hosts_overlap(first: &str, second: &str) -> bool {
    host_matches(first, second) || host_matches(second, first)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(address: &str) -> Route {
        format!("{address}:80").parse().unwrap()
    }

    fn with_login(address: &str) -> Route {
        let login = ("forward-auth".to_owned(), "http://auth".to_owned());
        Route { middlewares: vec![login], ..open(address) }
    }

    /// Returns whether `route` continues an open `a.test`, beside which `stricter` was deployed.
    fn continues(stricter: &Route, route: &Route, also_served: Option<&Route>) -> bool {
        let predecessor = open("a.test");
        let served = also_served.into_iter().chain([route]).collect();
        Transition { old: vec![&predecessor, stricter], served }.continues(route, &predecessor)
    }

    #[test]
    fn the_examples_of_continues_hold() {
        let admin = with_login("a.test/admin");
        for (route, also_served, expected) in [
            (open("a.test"), Some(admin.clone()), true),
            (open("a.test"), None, false),
            (open("a.test"), Some(open("a.test/admin")), false),
            (open("a.test/shop"), None, true),
            (Route { strip: true, ..open("a.test/shop") }, None, false),
            (open("a.test/admin/api"), Some(admin.clone()), false),
            (open("b.test"), Some(with_login("b.test/admin")), true),
        ] {
            let result = continues(&admin, &route, also_served.as_ref());
            assert_eq!(result, expected, "{route:?} beside {also_served:?}");
        }
    }

    #[test]
    fn a_higher_priority_must_not_take_the_requests_of_a_login() {
        let site = open("a.test");
        let raised = Route { priority: Some(9), ..open("a.test") };
        for host in ["a.test", "*.test"] {
            let rule = Some("Method(`POST`)".to_owned());
            let login = Route { rule, priority: Some(5), ..with_login(host) };
            assert!(continues(&login, &site, Some(&login)), "{host}");
            assert!(!continues(&login, &raised, Some(&login)), "{host}");
        }
    }
}
