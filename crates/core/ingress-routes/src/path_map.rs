//! How a route maps the paths of clients to the paths of its tasks.
//!
//! A protection is written for a public path, but it is meant for what the task serves there. A
//! [`Mount`] ties the two together: ``PathPrefix(`/app/admin`)`` with `strip-prefix=/app` mounts
//! the task's `/admin` at `/app/admin`. A regular expression cannot be inverted, so mounts are
//! found by rewriting a sample path below each prefix that the route names.

use std::borrow::Cow;

use types::route::Route;
use types::route::middleware::MiddlewareKey;

use crate::RouteOptions;
use crate::matcher::wildcard_of;
use crate::middleware::Rewrite;
use crate::path;
use crate::pattern::TooLong;
use crate::readings::{Fit, Readings, Suffix};
use crate::rule::Rule;

/// A segment that no route names, and that therefore stands for any.
const SAMPLE_SEGMENT: &str = "/zqxsamplexqz";

/// The rewrites of one route, and the mounts that result from them.
#[derive(Debug)]
pub(crate) struct PathMap {
    rewrites: Vec<Rewrite>,
    pub(crate) mounts: Vec<Mount>,
}

/// A part of a task's paths, and where clients find it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    public: String,
    internal: String,
    /// Whether these are two whole paths. Otherwise they are prefixes without a final slash.
    is_single_path: bool,
}

impl Mount {
    /// Returns how narrowly the mount names its part. It is 0 for all of a task's paths.
    pub(crate) fn specificity(&self) -> usize {
        self.internal.len()
    }

    /// Returns whether the mount contains a task's path.
    pub(crate) fn contains(&self, internal: &Readings<'_>) -> Fit {
        let suffix = if self.is_single_path { Suffix::Nothing } else { Suffix::Anything };
        internal.fit_literal(&self.internal, suffix)
    }

    /// Returns the public path of a task's path, unless the mount cannot contain it.
    pub(crate) fn public_path(&self, internal: &Readings<'_>) -> Option<Readings<'_>> {
        if self.is_single_path {
            return (self.contains(internal) != Fit::Never).then(|| Readings::of(&self.public));
        }
        internal.replace_prefix(&self.internal, &self.public)
    }

    /// Returns a public path that stands for the whole mount.
    pub(crate) fn sample(&self) -> String {
        let rest = if self.is_single_path { "" } else { SAMPLE_SEGMENT };
        format!("{}{rest}", self.public)
    }
}

impl PathMap {
    pub(crate) fn new(
        prefix: &str,
        strips_prefix: bool,
        rule: Option<&Rule>,
        middlewares: &[MiddlewareKey],
    ) -> Self {
        let mut rewrites: Vec<_> =
            middlewares.iter().filter_map(|(key, value)| Rewrite::new(key, value).ok()).collect();
        if strips_prefix && !prefix.is_empty() {
            rewrites.push(Rewrite::StripPrefix(vec![prefix.to_owned()]));
        }

        let mut map = Self { rewrites, mounts: Vec::new() };
        for public in map.named_prefixes(prefix, rule) {
            map.add_mounts(&public);
        }
        map
    }

    /// Returns the prefixes that a route matches, and the longer ones that its rewrites look for.
    fn named_prefixes(&self, prefix: &str, rule: Option<&Rule>) -> Vec<String> {
        let mut prefixes: Vec<_> = rule
            .map_or_else(|| vec![String::new()], Rule::path_prefixes)
            .iter()
            .map(|named| path::as_sent(if named.len() > prefix.len() { named } else { prefix }))
            .collect();

        for rewritten in self.rewrites.iter().flat_map(Rewrite::prefixes) {
            if prefixes.iter().any(|matched| rewritten.starts_with(matched)) {
                prefixes.push(rewritten);
            }
        }
        prefixes
    }

    fn add_mounts(&mut self, public: &str) {
        let base = public.trim_end_matches('/');
        let sample = format!("{base}{SAMPLE_SEGMENT}");
        let itself = path::rooted(public);
        let (Ok(below), Ok(internal)) = (self.apply(&sample), self.apply(&itself)) else {
            return;
        };

        let mount = match below.split_once(&SAMPLE_SEGMENT[1..]) {
            Some((internal_base, _)) => Mount {
                public: base.to_owned(),
                internal: internal_base.trim_end_matches('/').to_owned(),
                is_single_path: false,
            },
            None => Mount { internal: below.into_owned(), public: sample, is_single_path: true },
        };

        // An expression may treat the prefix itself differently from the paths below it.
        if mount.is_single_path || internal.trim_end_matches('/') != mount.internal {
            let internal = internal.into_owned();
            self.add_mount(Mount { public: itself, internal, is_single_path: true });
        }
        self.add_mount(mount);
    }

    fn add_mount(&mut self, mount: Mount) {
        if !self.mounts.contains(&mount) {
            self.mounts.push(mount);
        }
    }

    pub(crate) fn has_rewrites(&self) -> bool {
        !self.rewrites.is_empty()
    }

    /// Returns the path that the task gets.
    pub(crate) fn apply<'a>(&self, public: &'a str) -> Result<Cow<'a, str>, TooLong> {
        let mut current = Cow::Borrowed(public);
        for rewrite in &self.rewrites {
            if let Some(rewritten) = rewrite.apply(&current)? {
                current = rewritten.path.into();
            }
        }
        Ok(current)
    }

    /// Returns `/app/admin` for `/appadmin` if `/app` is stripped, since the task cannot tell them
    /// apart. Returns `None` if no prefix ends within a segment.
    pub(crate) fn with_implied_slash(&self, public: &str) -> Result<Option<String>, TooLong> {
        let mut stripped = String::new();
        let mut rest = public.to_owned();
        let mut splits_segment = false;

        for rewrite in &self.rewrites {
            let Some(rewritten) = rewrite.apply(&rest)? else { continue };
            let Some(prefix) = rewritten.stripped_prefix() else { break };
            splits_segment |= !prefix.ends_with('/') && path::below(prefix, &rest).is_none();
            stripped.push_str(prefix.trim_end_matches('/'));
            rest = rewritten.path;
        }
        Ok(splits_segment.then(|| stripped + &rest))
    }
}

/// What happens where an open route leads to the paths that another route protects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overlap {
    /// The requests for the protected paths are refused.
    PartlyRefused,
    /// All requests under a prefix of the open route are refused.
    Refused,
    /// The requests are served without the protection.
    Served,
}

/// Returns whether each of two routes has a protection that the other lacks.
fn have_rival_protections(first: &Route, second: &Route) -> bool {
    let first = RouteOptions::of(first);
    let second = RouteOptions::of(second);
    !first.has_protections_of(&second) && !second.has_protections_of(&first)
}

impl Overlap {
    /// Compares two routes of one service, for a warning. It looks only at their prefixes; the
    /// [`Matcher`](crate::Matcher) decides about each request.
    pub fn between(open: &Route, protected: &Route) -> Option<Self> {
        let shares_tasks = open.has_tasks() && open.port == protected.port;
        if !shares_tasks || !protected.is_protected() {
            return None;
        }

        let is_outranked = wildcard_of(&open.host).as_ref() == Some(&protected.host)
            && open.host != protected.host
            && open.priority.is_some()
            && open.priority < protected.priority;
        if open.is_protected() && !(is_outranked && have_rival_protections(open, protected)) {
            return None;
        }

        let rule_of = |route: &Route| route.rule.as_ref()?.parse::<Rule>().ok();
        let map_of = |route: &Route| {
            PathMap::new(&route.path, route.strip, rule_of(route).as_ref(), &route.middlewares)
        };
        if rule_of(open).is_some_and(|rule| rule.selects_clients()) {
            return None;
        }
        let has_pattern = rule_of(protected).is_some_and(|rule| rule.has_path_pattern());

        let compare = |outer: &Mount, inner: &Mount| {
            if open.is_protected() {
                let is_nested = path::below(&outer.public, &inner.public).is_some()
                    || path::below(&inner.public, &outer.public).is_some();
                return is_nested.then_some(Self::PartlyRefused);
            }

            let rest = path::below(&outer.internal, &inner.internal)?;
            if open.host != protected.host && !is_outranked {
                Some(Self::Served)
            } else if inner.public.strip_prefix(&outer.public) == Some(rest) {
                // Both routes have these paths at one address, so their precedence decides.
                None
            } else if !rest.is_empty() || has_pattern {
                Some(Self::PartlyRefused)
            } else if outer.public == outer.internal {
                Some(Self::Served)
            } else {
                Some(Self::Refused)
            }
        };
        let protected_mounts = map_of(protected).mounts;
        map_of(open)
            .mounts
            .iter()
            .flat_map(|outer| protected_mounts.iter().filter_map(|inner| compare(outer, inner)))
            .max()
    }
}
