//! Refuses a request that would reach a protected path without passing its protection.
//!
//! A request can get there in three ways:
//!
//! 1. The task reads its path differently: `//admin` misses the route `/admin`.
//! 2. Its route rewrites the path: `/v1/admin` becomes `/admin`. The task's path is mapped
//!    back through each route to the same tasks, and each such *alias* is looked up too.
//! 3. A service for forward authentication approves one path, and the task reads another.
//!
//! See `design/decisions/0345-protect-the-paths-that-a-task-reads.md`.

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

/// The path that a task gets, and the claim of the chosen route to it.
struct Delivery<'a> {
    path: Readings<'a>,
    /// That of the route's narrowest mount that contains the path.
    specificity: usize,
    /// Whether the route is served beside a protected one that mounts the same paths.
    wins_ties: bool,
}

fn refuse_if(is_ambiguous: bool) -> Result<()> {
    if is_ambiguous { Err(Miss::Ambiguous) } else { Ok(()) }
}

impl<'a, T> Routed<'a, T> {
    pub(super) fn check(&self) -> Result<()> {
        let has_protection = self.hosts().any(|host| host.has_protection);
        if !has_protection && !self.hosts().any(|host| host.has_rules) {
            return Ok(());
        }

        let written = self.request.path;
        let asks_service = self.chosen.route().options.has_forward_auth();
        refuse_if(asks_service && path::may_ascend(written))?;
        self.check_readings(written)?;

        if !self.hosts().any(|host| host.has_rewrites) {
            return Ok(());
        }
        for ((route, _), map) in self.chosen.routes.iter().zip(self.chosen.maps) {
            if !route.options.middlewares.is_empty()
                && let Some(respelled) = map.with_implied_slash(written)?
            {
                refuse_if(asks_service)?;
                self.check_readings(&respelled)?;
            }
            if has_protection {
                self.check_aliases(route, map)?;
            }
        }
        Ok(())
    }

    fn hosts(&self) -> impl Iterator<Item = &'a Host<T>> + use<'a, T> {
        self.hosts.into_iter().flatten()
    }

    fn search(&self, path: &Readings<'_>) -> Result<Hits<'a, T>> {
        search(self.hosts, self.request.is_secure, |group| group.fit(self.request, path))
    }

    /// Returns whether other routes have a protection that the request does not pass.
    fn skips_protection_of(&self, other: &Hit<'_, T>) -> bool {
        let options = &other.route().options;
        !other.is_in(self.chosen.group)
            && options.is_protected()
            && !options.has_same_checks(&self.chosen.route().options)
    }

    fn check_readings(&self, written: &str) -> Result<()> {
        let path = Readings::of(written);
        let hits = self.search(&path)?;
        refuse_if(hits.iter().any(|hit| self.skips_protection_of(&hit)))?;
        refuse_if(hits.certain.is_none() && self.may_be_unrouted(&path)?)
    }

    /// Returns whether a task may read a path as one that the routes leave out.
    fn may_be_unrouted(&self, path: &Readings<'_>) -> Result<bool> {
        let excludes_paths = self.chosen.group.rule().is_some_and(Rule::has_negation);
        if excludes_paths && path.is_open_ended() {
            return Ok(true);
        }

        let hits = self.search(&Readings::of(path.canonical()))?;
        let is_routed = hits.iter().any(|hit| !excludes_paths || !hit.is_in(self.chosen.group));
        Ok(!is_routed)
    }

    fn check_aliases(&self, route: &Route, map: &PathMap) -> Result<()> {
        let internal = map.apply(self.request.path)?;
        let is_rewritten = internal != self.request.path;
        // The front page stays open if a protected path is rewritten to it.
        if !is_rewritten && internal == "/" {
            return Ok(());
        }

        let path = Readings::of(&internal);
        let mounts = map.mounts.iter().filter(|mount| mount.contains(&path) == Fit::Always);
        let delivery = Delivery {
            specificity: mounts.map(Mount::specificity).max().unwrap_or(0),
            wins_ties: !is_rewritten
                || route.options.is_protected()
                || self.chosen.group.rule().is_some_and(Rule::selects_clients),
            path,
        };

        for host in self.hosts() {
            for group in &host.groups {
                let mounts = (group.range.clone())
                    .filter(|index| is_rewritten || host.maps[*index].has_rewrites())
                    .filter(|index| host.routes[*index].0.has_same_tasks(route))
                    .flat_map(|index| &host.maps[index].mounts);
                for mount in mounts {
                    self.check_mount(&delivery, group, mount)?;
                }
            }
        }
        Ok(())
    }

    /// Refuses a delivery whose alias in one mount of `group` is protected.
    fn check_mount(&self, delivery: &Delivery<'_>, group: &Group, mount: &Mount) -> Result<()> {
        let Some(alias) = mount.public_path(&delivery.path) else {
            return Ok(());
        };
        if !self.is_protected(group, &alias)? {
            return Ok(());
        }

        // As among public paths, a narrower route is an exception to a protected prefix. A
        // protection that picks single paths out of its mount has no exceptions.
        let is_exception = delivery.specificity > mount.specificity()
            || (delivery.specificity == mount.specificity() && delivery.wins_ties);
        refuse_if(!is_exception || !self.is_protected(group, &Readings::of(&mount.sample()))?)
    }

    /// Returns whether a path of `group` is protected, by the group itself or by a route without
    /// tasks that precedes it, such as one with `deny`.
    fn is_protected(&self, group: &Group, alias: &Readings<'_>) -> Result<bool> {
        if group.fit(self.request, alias)? == Fit::Never {
            return Ok(false);
        }

        let hits = self.search(alias)?;
        Ok(hits
            .iter()
            .filter(|hit| hit.is_in(group) || hit.route().port().is_none())
            .any(|hit| self.skips_protection_of(&hit)))
    }
}
