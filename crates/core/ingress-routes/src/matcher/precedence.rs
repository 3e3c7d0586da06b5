//! The order in which routes are tried, within a host and among the hosts that cover a name.
//!
//! [`search`] serves two purposes. With conditions that hold or fail, it finds a request's route.
//! With conditions that possibly hold, it finds every route that some reading would get.

use std::cmp::Reverse;
use std::ops::Range;

use types::route::{ANY_HOST, Scheme};

use super::Miss;
use crate::path;
use crate::path_map::PathMap;
use crate::readings::{Fit, Readings, Suffix};
use crate::request::Request;
use crate::rule::Rule;
use crate::table::Route;

/// The routes of one host, in the order in which they are tried.
#[derive(Debug)]
pub(super) struct Host<T> {
    pub(super) routes: Vec<(Route, T)>,
    /// The map of each route, at the same index.
    pub(super) maps: Vec<PathMap>,
    pub(super) groups: Vec<Group>,
    pub(super) has_protection: bool,
    pub(super) has_rules: bool,
    pub(super) has_rewrites: bool,
    /// Whether a route may win over that of a more specific host.
    may_outrank: bool,
}

/// The routes for a name: its own, those of its wildcard, and those for any host.
pub(super) type Hosts<'a, T> = [Option<&'a Host<T>>; 3];

/// Routes that differ only in their scheme or their service.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) range: Range<usize>,
    prefix: String,
    rule: Option<Result<Rule, String>>,
    is_protected: bool,
}

/// The routes of a group that get a request. There is at least one.
pub(super) struct Hit<'a, T> {
    pub(super) group: &'a Group,
    pub(super) routes: &'a [(Route, T)],
    pub(super) maps: &'a [PathMap],
    /// If not, the routes only keep the request from more general ones.
    pub(super) serves_scheme: bool,
}

/// The result of a search.
pub(super) struct Hits<'a, T> {
    /// The routes that only some readings get.
    possible: Vec<Hit<'a, T>>,
    /// The routes that all other readings get.
    pub(super) certain: Option<Hit<'a, T>>,
}

/// Finds the routes that win among those whose group fits.
pub(super) fn search<'a, T>(
    hosts: Hosts<'a, T>,
    is_secure: bool,
    fit: impl Fn(&Group) -> Result<Fit, Miss<'static>>,
) -> Result<Hits<'a, T>, Miss<'static>> {
    let mut hits = Hits { possible: Vec::new(), certain: None };
    for host in hosts.into_iter().flatten() {
        if hits.certain.is_none() {
            let general = host.search(is_secure, &fit)?;
            hits = if hits.possible.is_empty() { general } else { hits.merge(&general) };
        } else if host.may_outrank && hits.iter().any(|hit| hit.can_be_outranked()) {
            hits = hits.merge(&host.search(is_secure, &fit)?);
        }
    }
    Ok(hits)
}

/// The place of a route among those of its host. The greatest is tried first: the longest path,
/// then the highest priority, then the longest rule. The alphabet decides the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank<'a> {
    path_length: usize,
    priority: i64,
    rule_length: Option<usize>,
    path: Reverse<&'a str>,
    rule: Reverse<Option<&'a str>>,
}

impl<'a> Rank<'a> {
    /// Returns the rank of a route as its service declares it.
    pub fn of(route: &'a types::route::Route) -> Self {
        Self::new(&route.path, route.priority, route.rule.as_deref())
    }

    fn in_table(route: &'a Route) -> Self {
        Self::new(&route.path, route.options.priority, route.options.rule.as_deref())
    }

    fn new(path: &'a str, priority: Option<i64>, rule: Option<&'a str>) -> Self {
        Self {
            path_length: path.len(),
            priority: priority.unwrap_or(0),
            rule_length: rule.map(str::len),
            path: Reverse(path),
            rule: Reverse(rule),
        }
    }
}

impl<T> Host<T> {
    pub(super) fn new(mut routes: Vec<(Route, T)>) -> Self {
        // In this order, the routes of a group that serve one scheme are neighbors.
        let schemes = [Scheme::Https, Scheme::Both, Scheme::Http];
        let position = |route: &Route| schemes.iter().position(|s| *s == route.options.scheme);
        routes.sort_by(|(first, _), (second, _)| {
            let highest_first = Rank::in_table(second).cmp(&Rank::in_table(first));
            highest_first.then_with(|| position(first).cmp(&position(second)))
        });

        let mut groups = Vec::new();
        let mut maps = Vec::new();
        for members in routes.chunk_by(|a, b| Rank::in_table(&a.0) == Rank::in_table(&b.0)) {
            let (first, _) = &members[0];
            let group = Group {
                range: maps.len()..maps.len() + members.len(),
                prefix: first.path.clone(),
                rule: first.options.rule.as_deref().map(str::parse),
                is_protected: members.iter().any(|(route, _)| route.options.is_protected()),
            };
            maps.extend(members.iter().map(|(route, _)| {
                PathMap::new(&route.path, route.strip, group.rule(), &route.options.middlewares)
            }));
            groups.push(group);
        }

        let has_protection = groups.iter().any(|group| group.is_protected);
        Self {
            has_protection,
            has_rules: groups.iter().any(|group| group.rule.is_some()),
            has_rewrites: maps.iter().any(PathMap::has_rewrites),
            may_outrank: has_protection || routes.iter().any(|(route, _)| route.host == ANY_HOST),
            routes,
            maps,
            groups,
        }
    }

    /// Returns whether the host has a single route, which is open and covers all paths over the
    /// scheme of a request.
    pub(super) fn takes_every_request(&self, request: &Request<'_>) -> bool {
        let [(route, _)] = &self.routes[..] else {
            return false;
        };

        let scheme = if request.is_secure { Scheme::Https } else { Scheme::Http };
        !self.has_protection
            && !self.has_rules
            && route.path.is_empty()
            && route.options.scheme.overlaps(scheme)
            && request.path.starts_with('/')
    }

    fn search(
        &self,
        is_secure: bool,
        fit: impl Fn(&Group) -> Result<Fit, Miss<'static>>,
    ) -> Result<Hits<'_, T>, Miss<'static>> {
        let mut possible = Vec::new();
        let mut redirect = None;

        for group in &self.groups {
            let fit = fit(group)?;
            if fit == Fit::Never {
                continue;
            }

            // The other scheme must not lead around a protection, to a more general route.
            let hit = self.hit(group, is_secure);
            if hit.serves_scheme || group.is_protected {
                if fit == Fit::Always {
                    return Ok(Hits { possible, certain: Some(hit) });
                }
                possible.push(hit);
            } else if !is_secure && fit == Fit::Always {
                redirect.get_or_insert(hit);
                if !group.prefix.is_empty() {
                    break;
                }
            }
        }
        Ok(Hits { possible, certain: redirect })
    }

    /// Returns the routes of a group that serve a scheme, or all of them if none does.
    fn hit<'a>(&'a self, group: &'a Group, is_secure: bool) -> Hit<'a, T> {
        let scheme = if is_secure { Scheme::Https } else { Scheme::Http };
        let serves = |index: &usize| self.routes[*index].0.options.scheme.overlaps(scheme);
        let first = group.range.clone().find(serves);
        let last = group.range.clone().rfind(serves);

        let range = first.zip(last).map_or(group.range.clone(), |(first, last)| first..last + 1);
        Hit {
            group,
            routes: &self.routes[range.clone()],
            maps: &self.maps[range],
            serves_scheme: first.is_some(),
        }
    }
}

impl Group {
    pub(super) fn rule(&self) -> Option<&Rule> {
        self.rule.as_ref()?.as_ref().ok()
    }

    /// Returns whether a request matches as it is written.
    pub(super) fn matches(&self, request: &Request<'_>) -> Result<bool, Miss<'static>> {
        if path::below(&self.prefix, request.path).is_none() {
            return Ok(false);
        }
        match &self.rule {
            Some(Ok(rule)) => Ok(rule.matches(request)?),
            Some(Err(_)) => Err(Miss::UnknownRule),
            None => Ok(true),
        }
    }

    /// Returns for which readings a request matches. `path` replaces the request's own.
    pub(super) fn fit(
        &self,
        request: &Request<'_>,
        path: &Readings<'_>,
    ) -> Result<Fit, Miss<'static>> {
        let prefix_fit = path.fit_literal(&self.prefix, Suffix::Segments);
        if prefix_fit == Fit::Never {
            return Ok(Fit::Never);
        }
        match &self.rule {
            Some(Ok(rule)) => Ok(prefix_fit.min(rule.fit(request, path)?)),
            Some(Err(_)) => Err(Miss::UnknownRule),
            None => Ok(prefix_fit),
        }
    }
}

// Deriving these would require them of `T`.
impl<T> Copy for Hit<'_, T> {}

impl<T> Clone for Hit<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<'a, T> Hit<'a, T> {
    /// Returns the route whose middleware the request passes.
    pub(super) fn route(&self) -> &'a Route {
        &self.routes[0].0
    }

    pub(super) fn is_in(&self, group: &Group) -> bool {
        std::ptr::eq(self.group, group)
    }

    fn can_be_outranked(&self) -> bool {
        self.serves_scheme && self.route().options.priority.is_some()
    }

    /// Returns whether this hit wins over that of a more specific host, by its priority.
    fn outranks(&self, specific: &Self) -> bool {
        let route = self.route();
        let rival = specific.route();
        if !specific.can_be_outranked() || route.options.priority <= rival.options.priority {
            return false;
        }

        // Plain HTTP must not lead around a protection.
        let answers = self.serves_scheme || route.options.scheme == Scheme::Https;
        let protects = answers && route.options.is_protected();
        if route.host == ANY_HOST {
            return self.serves_scheme || protects;
        }

        // A deployer's wildcard must not take the requests for another owner's host.
        protects && route.owner.has_authority_over(&rival.owner) && self.is_bypassed_by(specific)
    }

    /// Returns whether the route of a named host would lead around this protected wildcard.
    fn is_bypassed_by(&self, named: &Self) -> bool {
        let route = self.route();
        let rival = named.route();
        if rival.options.has_protections_of(&route.options) {
            return false;
        }

        let is_own_target =
            |other| self.routes.iter().any(|(route, _)| route.has_same_tasks(other));
        if named.routes.iter().any(|(other, _)| is_own_target(other)) {
            return true;
        }

        // Other tasks are a site of their own. A wildcard can keep visitors from a part of it, but
        // it replaces neither the whole site nor its login.
        let is_partial = !route.path.is_empty() || route.options.rule.is_some();
        is_partial && (route.options.denies() || !rival.options.is_protected())
    }

    /// Returns whether this hit takes the place of a more specific one. A wildcard that wins but
    /// lacks the other's protection leaves it among the hits, so that the request is refused.
    fn replaces(&self, specific: &Self) -> bool {
        let route = self.route();
        self.outranks(specific)
            && (route.host == ANY_HOST
                || route.options.has_protections_of(&specific.route().options))
    }
}

impl<'a, T> Hits<'a, T> {
    pub(super) fn iter(&self) -> impl Iterator<Item = Hit<'a, T>> {
        self.possible.iter().copied().chain(self.certain)
    }

    /// Combines these hits with those of a more general host.
    fn merge(&self, general: &Self) -> Self {
        let certain = match (self.certain, general.certain) {
            (Some(specific), Some(general)) if general.outranks(&specific) => Some(general),
            (specific, general) => specific.or(general),
        };

        let may_stay = |hit: &Hit<'a, T>| {
            general.certain.is_none() || general.iter().any(|rival| !rival.replaces(hit))
        };
        let may_win = |hit: &Hit<'a, T>| {
            self.certain.is_none() || self.iter().any(|rival| hit.outranks(&rival))
        };
        let possible = self
            .iter()
            .filter(may_stay)
            .chain(general.iter().filter(may_win))
            .filter(|hit| certain.is_none_or(|certain| !hit.is_in(certain.group)))
            .collect();
        Self { possible, certain }
    }
}
