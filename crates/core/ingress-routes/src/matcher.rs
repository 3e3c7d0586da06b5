//! Finds the route of a request: exact host before wildcard, then the longest path prefix.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::path;
use crate::table::Route;

/// An index of routes by host. The caller attaches a value of type `T` to each route.
#[derive(Debug)]
pub struct Matcher<T>(BTreeMap<String, Vec<(Route, T)>>);

/// The wildcard that covers a host. As in certificates, it stands for exactly one label.
pub fn wildcard_of(host: &str) -> Option<String> {
    let (label, parent) = host.split_once('.')?;
    (!label.is_empty()).then(|| format!("*.{parent}"))
}

impl<T> Matcher<T> {
    /// Indexes routes.
    pub fn new(routes: impl IntoIterator<Item = (Route, T)>) -> Self {
        let mut hosts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in routes {
            hosts.entry(entry.0.host.clone()).or_default().push(entry);
        }
        for routes in hosts.values_mut() {
            routes.sort_by_cached_key(|(route, _)| (Reverse(route.path.len()), route.path.clone()));
        }
        Self(hosts)
    }

    /// Whether a route has exactly this host.
    pub fn has_host(&self, host: &str) -> bool {
        self.0.contains_key(host)
    }

    /// All routes that can serve a host: its own, and those of its wildcard.
    pub fn of_host(&self, host: &str) -> impl Iterator<Item = &Route> {
        let wildcard = wildcard_of(host).and_then(|wildcard| self.0.get(&wildcard));
        let routes = self.0.get(host).into_iter().chain(wildcard).flatten();
        routes.map(|(route, _)| route)
    }

    /// The route for a host in lower case and a path.
    pub fn find(&self, host: &str, path: &str) -> Option<&(Route, T)> {
        self.find_all(host, path).first()
    }

    /// Like [`Self::find`], but returns all routes with that host and path.
    pub fn find_all(&self, host: &str, path: &str) -> &[(Route, T)] {
        let under = |host: &str| {
            let mut groups = self.0.get(host)?.chunk_by(|a, b| a.0.path == b.0.path);
            groups.find(|group| path::below(&group[0].0.path, path).is_some())
        };
        let found = under(host).or_else(|| under(&wildcard_of(host)?));
        found.unwrap_or_default()
    }

    /// All routes.
    pub fn iter(&self) -> impl Iterator<Item = &(Route, T)> {
        self.0.values().flatten()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::Target;

    fn matcher<'a>(routes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Matcher<usize> {
        Matcher::new(routes.into_iter().enumerate().map(|(at, (host, path))| {
            let route = Route {
                host: host.to_owned(),
                path: path.to_owned(),
                strip: false,
                target: Target::Redirect(String::new()),
                owner: <_>::default(),
            };
            (route, at)
        }))
    }

    #[test]
    fn an_exact_host_wins_over_a_wildcard_with_a_longer_path() {
        let routes = matcher([("*.a.test", "/x/y"), ("w.a.test", "/x"), ("*.a.test", "")]);
        let found = |host, path| routes.find(host, path).map(|(_, at)| *at);
        assert_eq!(found("w.a.test", "/x/y"), Some(1));
        assert_eq!(found("w.a.test", "/xy"), Some(2));
        assert_eq!(found("v.a.test", "/x/y/z"), Some(0));
        for host in ["a.test", ".a.test", "u.v.a.test"] {
            assert_eq!(found(host, "/"), None, "{host}");
        }
    }

    #[test]
    fn routes_that_share_a_path_are_found_together() {
        let routes = matcher([("h", "/a"), ("h", "/b"), ("h", ""), ("h", "/a")]);
        let found: Vec<_> = routes.find_all("h", "/a/x").iter().map(|r| r.1).collect();
        assert_eq!(found, [0, 3]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn the_longest_prefix_of_whole_segments_wins(
            prefixes in prop::collection::btree_set("(/[ab]{1,2}){0,3}", 0..12),
            path in "(/[ab]{0,2}){1,4}",
        ) {
            let segments: Vec<_> = path.split('/').collect();
            let fits = |p: &&String| segments.starts_with(&p.split('/').collect::<Vec<_>>());
            let expected = prefixes.iter().filter(fits).max_by_key(|prefix| prefix.len());
            let routes = matcher(prefixes.iter().map(|prefix| ("h", prefix.as_str())));
            prop_assert_eq!(routes.find("h", &path).map(|(route, _)| &route.path), expected);
        }

        #[test]
        fn a_host_gets_its_own_route_or_else_that_of_the_wildcard_one_label_up(
            routes in prop::collection::btree_set(("[ab*](\\.[ab]){1,2}", "(/[ab]){0,2}"), 0..24),
            host in "[ab]?(\\.[ab]){0,3}",
            path in "(/[ab]){1,3}",
        ) {
            let labels: Vec<_> = host.split('.').collect();
            let covers = |pattern: &str| {
                let wanted: Vec<_> = pattern.split('.').collect();
                let is_same = |(a, b): (&&str, &&str)| a == b || (*a == "*" && !b.is_empty());
                wanted.len() == labels.len() && wanted.iter().zip(&labels).all(is_same)
            };
            let fitting = routes.iter().enumerate();
            let fitting = fitting.filter(|(_, (h, p))| covers(h) && path.starts_with(p.as_str()));
            let best = fitting.max_by_key(|(_, (h, p))| (*h == host, p.len()));
            let routes = matcher(routes.iter().map(|(h, p)| (h.as_str(), p.as_str())));
            prop_assert_eq!(routes.find(&host, &path).map(|(_, at)| *at), best.map(|(at, _)| at));
        }
    }
}
