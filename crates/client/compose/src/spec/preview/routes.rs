//! Moves the routes of a project to the hosts of a preview.

use std::collections::{BTreeMap, BTreeSet};

use ingress_routes::middleware::read_route;
use serde_json::Value;
use types::copies::further_host;
use types::route::Route;
use types::route::middleware::{USERS_SECRET, kind};

use super::Preview;
use crate::error::Result;
use crate::field::Field;

/// Keeps search engines from listing a preview.
const NO_INDEX: (&str, &str) = ("response-header", "X-Robots-Tag: noindex");

/// Rewrites the `x-routes` of all services, and returns the hosts that they then have.
pub(super) fn move_to_preview(
    model: &mut Value,
    preview: &Preview,
    left_out: &mut BTreeSet<String>,
) -> Result<BTreeSet<String>> {
    let mut routes = BTreeMap::<String, Vec<Route>>::new();
    for (name, service) in Field::at("services", &model["services"]).map()? {
        for item in service.items_of("x-routes")?.iter().filter(|item| !item.is_empty()) {
            let text = crate::spec::routes::text(item)?;
            let route = read_route(&text).or_else(|why| item.fail(why))?;

            // These lead to production's hosts, or to servers outside the cluster.
            let kept = routes.entry(name.to_owned()).or_default();
            if route.redirect.is_some() || route.url().is_some() {
                left_out.insert(format!("the route {}", route.address()));
            } else {
                kept.push(route);
            }
        }
    }

    let hosts = new_hosts(routes.values().flatten(), &preview.host);
    for (name, routes) in routes {
        let moved = routes.into_iter().map(|route| moved(route, &hosts, preview).to_string());
        model["services"][&name]["x-routes"] = moved.collect();
    }
    Ok(hosts.into_values().collect())
}

/// Maps each host to one of the preview. The shortest name, which is usually that of the site, gets
/// the main host, unless the files use that themselves.
fn new_hosts<'a>(routes: impl Iterator<Item = &'a Route>, main: &str) -> BTreeMap<String, String> {
    let mut old: Vec<&str> = routes.map(|route| route.host.as_str()).collect();
    old.sort_by_key(|host| (*host != main, host.starts_with('*'), host.len(), *host));
    old.dedup();

    let mut hosts = BTreeMap::new();
    for (index, host) in old.into_iter().enumerate() {
        let first_label = host.split('.').next().unwrap_or_default();
        let is_own = host.strip_suffix(main).and_then(|start| start.strip_suffix("--"));
        let mut new = match is_own {
            _ if index == 0 => main.to_owned(),
            Some(label) => further_host(label, main),
            None => further_host(first_label, main),
        };
        if hosts.values().any(|known| *known == new) {
            new = further_host(host, main);
        }
        hosts.insert(host.to_owned(), new);
    }
    hosts
}

fn moved(mut route: Route, hosts: &BTreeMap<String, String>, preview: &Preview) -> Route {
    route.host = hosts.get(&route.host).unwrap_or(&preview.host).clone();
    route.certificate = None;
    route.challenge = None;

    // A request has one header for its credentials, so the preview's login replaces the others.
    if !preview.login.is_empty() {
        route.middlewares.retain(|(key, _)| !["basic-auth", "forward-auth"].contains(&kind(key)));
        route.middlewares.insert(0, (USERS_SECRET.to_owned(), preview.login.clone()));
    }
    route.middlewares.push((NO_INDEX.0.to_owned(), NO_INDEX.1.to_owned()));
    route
}
