//! Finds the route of a request: an exact host before a wildcard before any host, then the longest
//! path prefix, then the highest priority, then the longest rule.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use types::route::{ANY_HOST, Scheme};

use crate::path;
use crate::pattern::TooLong;
use crate::request::Request;
use crate::rule::Rule;
use crate::table::Route;

/// An index of routes by host. The caller attaches a value of type `T` to each route.
#[derive(Debug)]
pub struct Matcher<T> {
    hosts: BTreeMap<String, Host<T>>,
    /// By the name after `*.`.
    wildcards: BTreeMap<String, Host<T>>,
    any: Option<Host<T>>,
}

/// The routes of one host, in the order in which they are tried.
#[derive(Debug)]
struct Host<T> {
    routes: Vec<(Route, T)>,
    groups: Vec<Group>,
    /// Whether it matters for access which of its routes a request gets.
    is_guarded: bool,
}

/// Routes that differ only in their scheme or their service.
#[derive(Debug)]
struct Group {
    range: Range<usize>,
    rule: Option<Result<Rule, String>>,
    is_protected: bool,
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

/// The routes that share a request, of which there is at least one.
type Found<'a, T> = Result<&'a [(Route, T)], Miss<'a>>;

/// The wildcard that covers a host. As in certificates, it stands for exactly one label.
pub fn wildcard_of(host: &str) -> Option<String> {
    parent(host).map(|parent| format!("*.{parent}"))
}

fn parent(host: &str) -> Option<&str> {
    let (label, parent) = host.split_once('.')?;
    (!label.is_empty()).then_some(parent)
}

fn rank(route: &Route) -> impl Ord + use<> {
    let (path, rule) = (route.path.clone(), route.options.rule.clone());
    let priority = route.options.priority.unwrap_or(0);
    let lengths = (path.len(), priority, rule.as_ref().map(String::len));
    (Reverse(lengths), path, rule)
}

impl<T> Host<T> {
    fn new(mut routes: Vec<(Route, T)>) -> Self {
        // In this order, the routes of a group that serve one scheme are neighbors.
        let schemes = [Scheme::Https, Scheme::Both, Scheme::Http];
        let position = |route: &Route| schemes.iter().position(|s| *s == route.options.scheme);
        routes.sort_by_cached_key(|(route, _)| (rank(route), position(route)));
        let (mut groups, mut start) = (Vec::new(), 0);
        for members in routes.chunk_by(|a, b| rank(&a.0) == rank(&b.0)) {
            groups.push(Group {
                range: start..start + members.len(),
                rule: members[0].0.options.rule.as_deref().map(str::parse),
                is_protected: members.iter().any(|(r, _)| r.options.is_protected()),
            });
            start += members.len();
        }
        Self {
            is_guarded: groups.iter().any(|g| g.is_protected || g.rule.is_some()),
            routes,
            groups,
        }
    }

    /// Returns `None` if the routes of a less specific host should be tried.
    fn find(&self, request: &Request<'_>, is_lenient: bool) -> Option<Found<'_, T>> {
        let scheme = if request.is_secure { Scheme::Https } else { Scheme::Http };
        let serves = |(route, _): &(Route, T)| route.options.scheme.overlaps(scheme);
        let mut redirect = None;
        for group in &self.groups {
            let members = &self.routes[group.range.clone()];
            let first = &members[0].0;
            match group.matches(&first.path, request, is_lenient) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(miss) => return Some(Err(miss)),
            }
            let ends = (members.iter().position(serves)).zip(members.iter().rposition(serves));
            if let Some((from, to)) = ends {
                return Some(Ok(&members[from..=to]));
            }
            // The other scheme must not lead to a more general route for the same tasks.
            if request.is_secure && group.is_protected {
                return Some(Err(Miss::NoRoute));
            } else if !request.is_secure {
                redirect.get_or_insert(Err(Miss::NeedsHttps(first)));
                if group.is_protected || !first.path.is_empty() {
                    break;
                }
            }
        }
        redirect
    }
}

impl Group {
    fn matches<'a>(
        &self,
        prefix: &str,
        request: &Request<'_>,
        is_lenient: bool,
    ) -> Result<bool, Miss<'a>> {
        let is_below = if is_lenient {
            path::strip_ignoring_case(&path::canonical_pattern(prefix), request.path)
                .is_some_and(|rest| path::below("", rest).is_some())
        } else {
            path::below(prefix, request.path).is_some()
        };
        match &self.rule {
            Some(Ok(rule)) if is_below => {
                (rule.matches(request, is_lenient)).map_err(|TooLong| Miss::TooLong)
            }
            Some(Err(_)) if is_below => Err(Miss::UnknownRule),
            _ => Ok(is_below),
        }
    }
}

impl<T> Matcher<T> {
    /// Indexes routes.
    pub fn new(routes: impl IntoIterator<Item = (Route, T)>) -> Self {
        let mut by_host: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in routes {
            by_host.entry(entry.0.host.clone()).or_default().push(entry);
        }
        let any = by_host.remove(ANY_HOST).map(Host::new);
        let (mut hosts, mut wildcards) = (BTreeMap::new(), BTreeMap::new());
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

    fn candidates(&self, host: &str) -> [Option<&Host<T>>; 3] {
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
    pub fn lookup(&self, request: &Request<'_>) -> Found<'_, T> {
        let hosts = self.candidates(request.host);
        let found = best(hosts, request, false)?;
        if !needs_second_look(hosts) {
            return Ok(found);
        }
        // Servers decode and tidy paths in many ways. Whichever a task uses, the request must have
        // passed the protection of the path that it arrives at.
        let path = &*path::canonical(request.path).ok_or(Miss::Ambiguous)?;
        let other = best(hosts, &Request { path, ..*request }, true).or(Err(Miss::Ambiguous))?;
        let is_unpassed = |route: &Route| {
            let options = &route.options;
            options.is_protected() && options.middlewares != found[0].0.options.middlewares
        };
        if std::ptr::eq(other, found) || !self.of_host(request.host).any(is_unpassed) {
            Ok(found)
        } else {
            Err(Miss::Ambiguous)
        }
    }

    /// All routes.
    pub fn iter(&self) -> impl Iterator<Item = &(Route, T)> {
        let named = self.hosts.values().chain(self.wildcards.values());
        named.chain(&self.any).flat_map(|host| &host.routes)
    }
}

/// Returns whether another reading of a path could change what protects it.
fn needs_second_look<T>(hosts: [Option<&Host<T>>; 3]) -> bool {
    let hosts = hosts.iter().flatten();
    let mut groups = hosts.clone().flat_map(|host| &host.groups);
    hosts.clone().any(|host| host.is_guarded)
        && (groups.next().is_some_and(|first| first.rule.is_some()) || groups.next().is_some())
}

fn best<'a, T>(
    [exact, wildcard, any]: [Option<&'a Host<T>>; 3],
    request: &Request<'_>,
    is_lenient: bool,
) -> Found<'a, T> {
    let find = |host: Option<&'a Host<T>>| host?.find(request, is_lenient);
    let Some(named) = find(exact).or_else(|| find(wildcard)) else {
        return find(any).unwrap_or(Err(Miss::NoRoute));
    };
    // As in Traefik, a route for any host wins by priority, but only over a route that has one.
    let priority = |found: &Found<'a, T>| found.ok()?[0].0.options.priority;
    match priority(&named).and_then(|own| Some((own, find(any)?))) {
        Some((own, other)) if priority(&other) > Some(own) => other,
        // Plain HTTP must not lead around its protection.
        Some((own, redirect @ Err(Miss::NeedsHttps(other))))
            if other.options.is_protected() && other.options.priority > Some(own) =>
        {
            redirect
        }
        Some((_, refused @ Err(Miss::TooLong | Miss::UnknownRule))) => refused,
        _ => named,
    }
}
