//! Refuses a request that would reach a protected path without passing its protection.
//!
//! Suppose that `/admin` has a login. A request can avoid it in three ways:
//!
//! 1. The task normalizes the path. `//admin` misses the route, but many servers treat it as
//!    `/admin`. [`Readings`] stands for all the ways in which servers may read one path.
//! 2. Another route rewrites the path, so that `/v1/admin` reaches the task as `/admin`. We
//!    work out under which public path each route to the same tasks offers that page, and check
//!    whether that path is protected. A [`Mount`] maps a public prefix to a prefix of the task.
//! 3. A login service approves `/public/..%2Fadmin` by its prefix, and the task resolves the dots.
//!
//! See `design/decisions/0345-protect-the-paths-that-a-task-reads.md`.

use std::cmp::Ordering;

use super::Miss;
use super::precedence::{Group, Hit, Hits, Host, Hosts, search};
use crate::path;
use crate::path_map::{Mount, PathMap};
use crate::readings::{Fit, Readings};
use crate::request::Request;
use crate::rule::Rule;
use crate::table::Route;

type Result<T> = std::result::Result<T, Miss<'static>>;

/// A request, and the routes that it matches as it is written.
pub(super) struct Routed<'a, T> {
    pub(super) hosts: Hosts<'a, T>,
    pub(super) request: &'a Request<'a>,
    pub(super) chosen: Hit<'a, T>,
}

/// The path of a request after its route's rewrites.
struct TaskPath<'a> {
    readings: Readings<'a>,
    /// The length of the longest prefix of this path that the route names.
    prefix_length: usize,
    /// Whether the route may serve the very prefix that another route protects. It may if it
    /// restricts its clients in some way, or leaves the path as it is.
    may_share_prefix: bool,
}

impl<'a, T> Routed<'a, T> {
    /// Returns [`Miss::Ambiguous`] if the request may avoid a protection.
    pub(super) fn check(&self) -> Result<()> {
        let restricts_paths = self.hosts().any(|host| host.has_protection || host.has_rules);
        if !restricts_paths {
            return Ok(());
        }

        if self.has_forward_auth() && path::may_ascend(self.request.path) {
            return Err(Miss::Ambiguous);
        }
        if self.may_be_misread() {
            self.check_normalizations(self.request.path)?;
        }

        if self.hosts().any(|host| host.has_rewrites) {
            let has_protection = self.hosts().any(|host| host.has_protection);
            for ((route, _), map) in self.chosen.routes.iter().zip(self.chosen.maps) {
                self.check_split_segment(route, map)?;
                if has_protection {
                    self.check_task_path(route, map)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether another reading of the request could be protected, or have no route. If
    /// not, the request is spared a second search.
    fn may_be_misread(&self) -> bool {
        self.hosts().any(|host| host.has_protection)
            || self.chosen.group.rule().is_some_and(Rule::has_negation)
            || !path::is_plain(self.request.path)
    }

    fn has_forward_auth(&self) -> bool {
        self.chosen.route().options.has_forward_auth()
    }

    fn hosts(&self) -> impl Iterator<Item = &'a Host<T>> + use<'a, T> {
        self.hosts.into_iter().flatten()
    }

    /// Returns every route that the request could get with some reading of `path`.
    fn possible_routes(&self, path: &Readings<'_>) -> Result<Hits<'a, T>> {
        search(self.hosts, self.request.is_secure, |group| group.fit(self.request, path))
    }

    /// Returns whether other routes have a protection that the request does not pass.
    fn skips_protection_of(&self, other: &Hit<'_, T>) -> bool {
        let options = &other.route().options;
        !other.is_in(self.chosen.group)
            && options.is_protected()
            && !options.has_same_checks(&self.chosen.route().options)
    }

    /// Refuses a path that a task may normalize to a protected one, or to one without a route.
    fn check_normalizations(&self, written: &str) -> Result<()> {
        let path = Readings::of(written);
        let hits = self.possible_routes(&path)?;
        if hits.iter().any(|hit| self.skips_protection_of(&hit)) {
            return Err(Miss::Ambiguous);
        }

        let every_reading_has_route = hits.certain.is_some();
        if every_reading_has_route || self.has_route_when_normalized(&path)? {
            Ok(())
        } else {
            Err(Miss::Ambiguous)
        }
    }

    fn has_route_when_normalized(&self, path: &Readings<'_>) -> Result<bool> {
        // A rule such as !PathPrefix(`/admin`) hides a path by giving it no route. If servers
        // disagree on how this path ends, it may be the hidden one.
        let hides_paths = self.chosen.group.rule().is_some_and(Rule::has_negation);
        if hides_paths && path.is_open_ended() {
            return Ok(false);
        }

        let hits = self.possible_routes(&Readings::of(path.canonical()))?;
        if hides_paths {
            // The rule may exclude this path, so only another route counts.
            return Ok(hits.iter().any(|hit| !hit.is_in(self.chosen.group)));
        }
        Ok(hits.iter().next().is_some())
    }

    /// Checks `/appadmin` as `/app/admin` if the route strips `/app`, since both become `/admin`.
    fn check_split_segment(&self, route: &Route, map: &PathMap) -> Result<()> {
        if route.options.middlewares.is_empty() {
            return Ok(());
        }
        let Some(with_slash) = map.with_implied_slash(self.request.path)? else {
            return Ok(());
        };

        // A login service would be asked about the path without the slash.
        if self.has_forward_auth() {
            return Err(Miss::Ambiguous);
        }
        self.check_normalizations(&with_slash)
    }

    /// Refuses the request if another route to the same tasks protects the path that they get.
    fn check_task_path(&self, route: &Route, map: &PathMap) -> Result<()> {
        let internal = map.apply(self.request.path)?;
        let is_unchanged = internal == self.request.path;
        // The front page stays open if a protected path is rewritten to it.
        if is_unchanged && internal == "/" {
            return Ok(());
        }

        let readings = Readings::of(&internal);
        let mounts = map.mounts.iter().filter(|mount| mount.contains(&readings) == Fit::Always);
        let task_path = TaskPath {
            prefix_length: mounts.map(Mount::specificity).max().unwrap_or(0),
            may_share_prefix: is_unchanged
                || route.options.is_protected()
                || self.chosen.group.rule().is_some_and(Rule::selects_clients),
            readings,
        };

        for host in self.hosts() {
            for group in &host.groups {
                // If neither route rewrites, the check of the request's own path has covered it.
                let mounts = (group.range.clone())
                    .filter(|index| !is_unchanged || host.maps[*index].has_rewrites())
                    .filter(|index| host.routes[*index].0.has_same_tasks(route))
                    .flat_map(|index| &host.maps[index].mounts);
                for mount in mounts {
                    if let Some(public_path) = mount.public_path(&task_path.readings)
                        && self.is_protected(group, &public_path)?
                        && !self.is_exception(&task_path, group, mount)?
                    {
                        return Err(Miss::Ambiguous);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether the request's route deliberately opens a part of a protected prefix, as
    /// `/admin/public` does below `/admin`.
    fn is_exception(&self, path: &TaskPath<'_>, group: &Group, protected: &Mount) -> Result<bool> {
        let takes_precedence = match path.prefix_length.cmp(&protected.specificity()) {
            Ordering::Greater => true,
            Ordering::Equal => path.may_share_prefix,
            Ordering::Less => false,
        };

        // Only the protection of a whole prefix has exceptions, unlike one for `*.env`. An
        // arbitrary path below the prefix tells them apart.
        Ok(takes_precedence && self.is_protected(group, &Readings::of(&protected.sample()))?)
    }

    /// Returns whether a path of `group` is protected, by the group itself or by a route without
    /// tasks that precedes it, such as one with `deny`.
    fn is_protected(&self, group: &Group, public_path: &Readings<'_>) -> Result<bool> {
        if group.fit(self.request, public_path)? == Fit::Never {
            return Ok(false);
        }

        let answers_itself = |route: &Route| route.port().is_none() && route.url().is_none();
        let hits = self.possible_routes(public_path)?;
        Ok(hits
            .iter()
            .filter(|hit| hit.is_in(group) || answers_itself(hit.route()))
            .any(|hit| self.skips_protection_of(&hit)))
    }
}
