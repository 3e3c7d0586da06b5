//! Tells the user which login services are asked, and where that is in doubt.

use std::collections::BTreeSet;

use types::ingress::guards::LOGIN_LABEL_PREFIX;
use types::route::Route;

use super::lookup::Lookup;
use super::{Resolution, Resolver, Scope, USE_FULL_NAME, is_service_name, served_hosts, settings};

/// The number of services that a message names.
const NAMES_MAX: usize = 5;

impl Resolver<'_> {
    /// Returns why a route refuses all requests for lack of a login service.
    pub fn problem(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|login| {
            let missing = match self.resolution(user, route, &login.host) {
                Resolution::FromDefiner(name) | Resolution::FromUser(name) => {
                    Some(name).filter(|name| !self.exists(name))?
                }
                Resolution::Unknown => login.service()?.to_owned(),
                Resolution::Unconfirmed(names) => {
                    return Some(describe_unconfirmed(&login.host, &names));
                }
            };

            Some(format!(
                "there is no service {missing:?} for forward authentication, so all requests are \
                 refused"
            ))
        })
    }

    /// Describes a login service that a route asks although another one may be meant.
    pub fn doubt(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|login| {
            let host = &login.host;
            match self.resolution(user, route, host) {
                Resolution::FromUser(name) => Some(describe_assumption(host, &name)),
                Resolution::FromDefiner(_) => {
                    let mut definers = self.definers(user, route, host).into_iter();
                    definers.find_map(|definer| describe_rivals(&self.lookup(definer), host))
                }
                Resolution::Unconfirmed(_) | Resolution::Unknown => None,
            }
        })
    }

    /// Describes a login service that a route asks on the guess of an earlier release.
    pub fn guess(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|login| {
            let host = &login.host;
            self.definers(user, route, host)
                .into_iter()
                .filter(|definer| definer.binding(self.state, host).is_some_and(|b| b.is_guess))
                .find_map(|definer| describe_guess(&self.lookup(definer), host))
        })
    }

    /// Returns whether the user has to say which login service a route means.
    pub fn needs_confirmation(&self, user: Scope<'_>, route: &Route) -> bool {
        let is_unconfirmed =
            |host: &str| matches!(self.resolution(user, route, host), Resolution::Unconfirmed(_));
        settings(route).iter().any(|login| is_unconfirmed(&login.host))
            || self.doubt(user, route).is_some()
    }

    /// Describes a route that could be served only by a guess.
    pub(super) fn forbidden_guess(&self, user: Scope<'_>, route: &Route) -> Option<String> {
        settings(route).into_iter().find_map(|login| {
            match self.resolution(user, route, &login.host) {
                Resolution::FromUser(name) => Some(describe_assumption(&login.host, &name)),
                Resolution::Unconfirmed(names) if names.len() == 1 => {
                    Some(describe_refusal(&login.host, names.first()?))
                }
                _ => None,
            }
        })
    }

    /// Returns what a deploy says about a service's logins, beyond the problems of its routes.
    pub fn warnings(&self, service: Scope<'_>) -> BTreeSet<String> {
        let mut warnings = BTreeSet::new();
        let mut unused_hosts = served_hosts(self.state, service.spec);
        for route in service.spec.options.routes.values() {
            for login in settings(route) {
                unused_hosts.remove(&login.host);
                let definers = self.definers(service, route, &login.host).into_iter();
                warnings.extend(
                    definers
                        .filter_map(|definer| describe_guess(&self.lookup(definer), &login.host)),
                );
            }
        }

        let lookup = self.lookup(service);
        for host in unused_hosts {
            let warning = describe_rivals(&lookup, &host);
            warnings.extend(warning.or_else(|| describe_guess(&lookup, &host)));
        }
        warnings
    }
}

fn describe_guess(lookup: &Lookup<'_>, host: &str) -> Option<String> {
    let name = lookup.resolve(host).filter(|name| lookup.is_guess(host, name))?;
    Some(format!(
        "for forward authentication, {host:?} means service {name} outside the stack; to confirm \
         or change that, {}",
        advice(host, [&name])
    ))
}

fn describe_rivals(lookup: &Lookup<'_>, host: &str) -> Option<String> {
    let bound = lookup.resolve(host)?;
    let rivals = lookup.rivals(host, &bound);
    (!rivals.is_empty()).then(|| {
        format!(
            "for forward authentication, {host:?} still means service {bound}, not {}; {}",
            list(&rivals),
            advice(host, rivals.iter().chain([&bound]))
        )
    })
}

fn describe_unconfirmed(host: &str, candidates: &BTreeSet<String>) -> String {
    let names = list(candidates);
    let cause = if candidates.len() == 1 {
        format!("{host:?} could mean service {names}, but nobody has confirmed that")
    } else {
        format!("{host:?} can mean several services ({names})")
    };
    format!(
        "for forward authentication, {cause}, so all requests are refused; {}",
        advice(host, candidates)
    )
}

/// Describes why a deploy does not bind a host to its only candidate.
fn describe_refusal(host: &str, candidate: &String) -> String {
    format!(
        "for forward authentication, {host:?} cannot be assumed to mean service {candidate}; {}",
        advice(host, [candidate])
    )
}

fn describe_assumption(host: &str, name: &str) -> String {
    format!(
        "for forward authentication, {host:?} is assumed to mean service {name}, but it means no \
         single service where the middleware is defined; {USE_FULL_NAME}"
    )
}

/// A service whose name is the host has no fuller name, so only the label can select it.
fn advice<'a>(host: &str, candidates: impl IntoIterator<Item = &'a String>) -> String {
    let has_namesake = candidates.into_iter().any(|name| name.eq_ignore_ascii_case(host));
    if has_namesake && is_service_name(host) {
        format!("name the right service in the label {LOGIN_LABEL_PREFIX}{host}")
    } else {
        USE_FULL_NAME.to_owned()
    }
}

fn list(names: &BTreeSet<String>) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_MAX).map(String::as_str).collect();
    shown.join(" or ")
}
