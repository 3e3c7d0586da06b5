//! Finds the route of a request: an exact host before a wildcard before any host, then the longest
//! path prefix, then the highest priority, then the longest rule.
//!
//! [`Matcher::lookup`] first chooses a route for the request as it is written, in `precedence`.
//! Then `bypass` checks that the task cannot take it for a request that another route protects.

mod bypass;
mod precedence;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use types::route::ANY_HOST;

use self::bypass::Routed;
pub use self::precedence::Rank;
use self::precedence::{Host, Hosts};
use crate::pattern::TooLong;
use crate::readings::Fit;
use crate::request::Request;
use crate::table::Route;

/// An index of routes by host. The caller attaches a value of type `T` to each route.
#[derive(Debug)]
pub struct Matcher<T> {
    hosts: BTreeMap<String, Host<T>>,
    /// By the name after `*.`.
    wildcards: BTreeMap<String, Host<T>>,
    any: Option<Host<T>>,
}

/// Why a request gets no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Miss<'a> {
    /// No route matches.
    NoRoute,
    /// This route matches, but only over HTTPS.
    NeedsHttps(&'a Route),
    /// A task could take the path for one that its route does not cover.
    Ambiguous,
    /// A value is too long for a regular expression.
    TooLong,
    /// This release cannot read a rule that may apply.
    UnknownRule,
}

impl From<TooLong> for Miss<'_> {
    fn from(_: TooLong) -> Self {
        Self::TooLong
    }
}

/// The wildcard that covers a host. As in certificates, it stands for exactly one label.
pub fn wildcard_of(host: &str) -> Option<String> {
    parent(host).map(|parent| format!("*.{parent}"))
}

fn parent(host: &str) -> Option<&str> {
    let (label, parent) = host.split_once('.')?;
    (!label.is_empty()).then_some(parent)
}

impl<T> Matcher<T> {
    /// Indexes routes.
    pub fn new(routes: impl IntoIterator<Item = (Route, T)>) -> Self {
        let mut by_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in routes {
            by_host.entry(entry.0.host.clone()).or_default().push(entry);
        }

        let any = by_host.remove(ANY_HOST).map(Host::new);
        let mut hosts = BTreeMap::new();
        let mut wildcards = BTreeMap::new();
        for (host, routes) in by_host {
            match host.strip_prefix("*.") {
                Some(parent) => wildcards.insert(parent.to_owned(), Host::new(routes)),
                None => hosts.insert(host, Host::new(routes)),
            };
        }
        Self { hosts, wildcards, any }
    }

    /// Whether a route has exactly this host.
    pub fn has_host(&self, host: &str) -> bool {
        !self.with_host(host).is_empty()
    }

    /// The routes that have exactly this host.
    pub fn with_host(&self, host: &str) -> &[(Route, T)] {
        let found = match host.strip_prefix("*.") {
            Some(parent) => self.wildcards.get(parent),
            None if host == ANY_HOST => self.any.as_ref(),
            None => self.hosts.get(host),
        };
        found.map_or(&[], |host| &host.routes)
    }

    fn candidates(&self, host: &str) -> Hosts<'_, T> {
        let wildcard = parent(host).and_then(|parent| self.wildcards.get(parent));
        [self.hosts.get(host), wildcard, self.any.as_ref()]
    }

    /// All routes that can serve a host: its own, those of its wildcard, and those for any host.
    pub fn of_host(&self, host: &str) -> impl Iterator<Item = &Route> {
        let hosts = self.candidates(host).into_iter().flatten();
        hosts.flat_map(|host| &host.routes).map(|(route, _)| route)
    }

    /// Returns the routes that share a request. There is at least one.
    ///
    /// # Errors
    /// If it must not be forwarded.
    pub fn lookup(&self, request: &Request<'_>) -> Result<&[(Route, T)], Miss<'_>> {
        let hosts = self.candidates(request.host);

        // Most hosts have one open route, which needs neither a search nor a check.
        if let [Some(host), None, None] = hosts
            && host.takes_every_request(request)
        {
            return Ok(&host.routes);
        }

        let hits = precedence::search(hosts, request.is_secure, |group| {
            group.matches(request).map(Fit::from)
        })?;

        let chosen = hits.certain.ok_or(Miss::NoRoute)?;
        if !chosen.serves_scheme {
            return Err(if request.is_secure {
                Miss::NoRoute
            } else {
                Miss::NeedsHttps(chosen.route())
            });
        }

        Routed { hosts, request, chosen }.check()?;
        Ok(chosen.routes)
    }

    /// All routes.
    pub fn iter(&self) -> impl Iterator<Item = &(Route, T)> {
        let named = self.hosts.values().chain(self.wildcards.values());
        named.chain(&self.any).flat_map(|host| &host.routes)
    }
}
