//! Routes with their traffic and certificates, and the nodes at which visitors reach them.

use manager_client::out::human;
use types::Timestamp;
use wire::swarm::v1 as pb;

use super::{Snapshot, entry, lacks_tasks};
use crate::view::{Cell, Page, Part, Table, tone};

/// What the leader knows about the ingress.
#[derive(Default)]
pub(crate) struct Ingress {
    pub(crate) status: pb::IngressStatus,
    pub(crate) routes: Vec<pb::RouteStatus>,
}

const COLUMNS: &str = "Route,Status,Service,Requests a minute,Errors,Certificate";

impl Ingress {
    /// Returns a route's URL, unless its host is a wildcard. The name of a route begins with
    /// `http://` if it has no HTTPS, and may end in a rule.
    pub(crate) fn url(&self, route: &pb::RouteStatus) -> Option<String> {
        let name = route.route.split(' ').next().unwrap_or_default();
        let settings = self.status.settings.as_ref()?;
        let (scheme, rest, port, usual) = match name.strip_prefix("http://") {
            Some(rest) => ("http", rest, settings.http_port, 80),
            None => ("https", name, settings.https_port, 443),
        };
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let port = if port == usual { None } else { Some(format!(":{port}")) };
        let url = format!("{scheme}://{host}{}{path}", port.unwrap_or_default());
        // A Traefik router that was refused has a row, but neither a host nor a target.
        let is_router = name == "router" && route.target.is_empty();
        (!host.starts_with('*') && !is_router).then_some(url)
    }

    /// Returns the routes of these services, those that redirect last.
    pub(super) fn of(&self, services: &[&pb::ServiceSummary]) -> Vec<&pb::RouteStatus> {
        let is_own = |route: &&pb::RouteStatus| services.iter().any(|s| s.name == route.service);
        let mut own: Vec<_> = self.routes.iter().filter(is_own).collect();
        own.sort_by_key(|route| (needs_no_task(route), route.route.len()));
        own
    }

    /// A link to the route's site.
    pub(super) fn link(&self, route: &pb::RouteStatus) -> Cell {
        let rule = route.route.split_once(' ').map_or("", |(_, rule)| rule);
        let middlewares = route.middlewares.join(", ");
        match self.url(route) {
            Some(url) => {
                let note = format!("{rule}\n{middlewares}");
                Cell::styled("external", &url).to(url).note(note.trim())
            }
            None => Cell::styled("strong", &route.route).note(middlewares),
        }
    }

    /// A route is `ok` only if a request would reach a task, and recent ones have not failed.
    pub(crate) fn state(&self, snapshot: &Snapshot, route: &pb::RouteStatus) -> Cell {
        let serves = |proxy: &pb::ProxyStatus| proxy.entry && proxy.state == "ready";
        let lacks_task = route.ready_tasks == 0 && !needs_no_task(route);
        let service = snapshot.service(&route.service);
        let is_stopped = service.is_some_and(|service| service.desired == 0);
        let is_starting =
            service.is_some_and(|service| service.expected_missing > 0 && !lacks_tasks(service));
        let badge = match route.errors {
            _ if !route.problem.is_empty() => {
                return Cell::badge(tone::BAD, "problem").note(&route.problem);
            }
            _ if !self.status.nodes.iter().any(serves) => Cell::badge(tone::BAD, "no entry node"),
            0 if lacks_task && is_stopped => Cell::badge(tone::IDLE, "no replicas"),
            // It is an outage as soon as a visitor gets an error.
            0 if lacks_task && is_starting => Cell::badge(tone::BUSY, "starting"),
            _ if lacks_task => Cell::badge(tone::BAD, "no ready task"),
            0 => Cell::badge(tone::GOOD, "ok"),
            errors if errors >= route.responses.div_ceil(2) => Cell::badge(tone::BAD, "failing"),
            _ => Cell::badge(tone::WARN, "errors"),
        };
        badge.note(&route.last_error)
    }

    fn row(&self, snapshot: &Snapshot, route: &pb::RouteStatus) -> Vec<Cell> {
        let left = Timestamp(route.not_after_ns).since(snapshot.now);
        let expiry = if route.not_after_ns == 0 {
            String::new()
        } else if left.is_zero() {
            "expired".into()
        } else {
            format!("expires in {}", human::duration(left).to_lowercase())
        };

        let target = if !needs_no_task(route) {
            match route.weight {
                None => format!("{} ready", route.ready_tasks),
                Some(weight) => format!("{} ready, weight {weight}", route.ready_tasks),
            }
        } else if route.target.is_empty() {
            String::new()
        } else {
            format!("redirects to {}", route.target)
        };

        let share = 100.0 * route.errors as f64 / route.responses.max(1) as f64;
        let errors = match route.errors {
            0 => Cell::text(0),
            count => Cell::text(format!("{count} ({share:.1}%)")),
        };
        let (service, requests, errors) = match route.service.as_str() {
            // Nobody counts the console's requests.
            "" => (Cell::text("web console"), Cell::text(""), Cell::text("")),
            name => (Cell::link(name, "service", name), Cell::text(route.responses), errors),
        };

        vec![
            self.link(route),
            self.state(snapshot, route),
            service.note(target),
            requests,
            errors,
            Cell::text(&route.issuer).note(expiry),
        ]
    }
}

/// Whether the proxy answers by itself, with a redirect or through middleware.
fn needs_no_task(route: &pb::RouteStatus) -> bool {
    // The target of a route to tasks is their port, as in `:8000`.
    !route.service.is_empty() && !route.target.starts_with(':')
}

/// The routes of these services.
pub(super) fn of_services(
    snapshot: &Snapshot,
    ingress: &Ingress,
    services: &[&pb::ServiceSummary],
) -> Option<Part> {
    let own = ingress.of(services).into_iter();
    Table::unless_empty(("URLs", COLUMNS), own.map(|r| ingress.row(snapshot, r)))
}

pub(crate) fn list(snapshot: &Snapshot, ingress: &Ingress) -> Page {
    let empty = if ingress.status.enabled {
        ("No service has a route yet.", "")
    } else {
        ("The HTTPS ingress is off.", "swarmctl ingress enable")
    };
    let rows = ingress.routes.iter().map(|route| ingress.row(snapshot, route));
    let mut parts = vec![Part::Table(Table::new(("", COLUMNS), rows, empty))];
    parts.extend(entry::parts(snapshot, &ingress.status));

    let proxy = |proxy: &pb::ProxyStatus| {
        let tone = match proxy.state.as_str() {
            "ready" => tone::GOOD,
            "down" | "failing" => tone::BAD,
            _ => tone::WARN,
        };
        vec![
            Cell::link(&proxy.node, "node", &proxy.node),
            Cell::badge(tone, &proxy.state).note(proxy.problems.join("; ")),
            Cell::text(if proxy.entry { "yes" } else { "no" }),
        ]
    };
    let mut proxies: Vec<_> = ingress.status.nodes.iter().collect();
    proxies.sort_by(|a, b| a.node.cmp(&b.node));
    let proxies = proxies.into_iter().map(proxy);
    parts.extend(Table::unless_empty(("Proxies", "Node,Status,Entry node"), proxies));

    Page::new("routes", "Routes and certificates", parts)
}
