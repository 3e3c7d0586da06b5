//! The list of stacks, and the page of one.

use std::collections::BTreeSet;

use wire::swarm::v1 as pb;

use super::history::Subject;
use super::routes::{self, Ingress};
use super::volumes::{self, Storage};
use super::{Snapshot, cluster, is_job, releases, services, suspects};
use crate::view::{Cell, Page, Part, Table, path, tone};

/// The worst state among a stack's services and routes.
fn badge(snapshot: &Snapshot, ingress: &Ingress, services: &[&pb::ServiceSummary]) -> Cell {
    let of_routes = ingress.of(services).into_iter();
    let of_routes: Vec<_> = of_routes.map(|r| ingress.state(snapshot, r)).collect();
    let with_tone = |tone: &str| {
        let mut states = services.iter().map(|service| snapshot.service_state(service));
        let of_service = states.find(|state| state.0 == tone).map(|state| state.1);
        let has_route = of_routes.iter().any(|state| state.class.ends_with(tone));
        match (tone, of_service) {
            (tone::GOOD, Some(_)) => Some(Cell::badge(tone, "healthy")),
            (_, Some(state)) => Some(Cell::badge(tone, state)),
            (tone::BAD | tone::WARN, None) if has_route => Some(Cell::badge(tone, "route errors")),
            _ => None,
        }
    };
    let order = [tone::BAD, tone::WARN, tone::BUSY, tone::OLD, tone::GOOD, tone::IDLE];
    let worst = order.into_iter().find_map(with_tone);
    worst.unwrap_or_else(|| Cell::badge(tone::IDLE, "no services"))
}

pub(crate) fn list(snapshot: &Snapshot, ingress: &Ingress) -> Page {
    let mut names: BTreeSet<&str> =
        snapshot.overview.services.iter().map(|service| service.stack.as_str()).collect();
    names.remove("");

    let row = |name: &str| {
        let services: Vec<_> = snapshot.services_of(name).collect();
        let long_running = || services.iter().filter(|service| !is_job(service));
        let running = long_running().map(|service| service.running).sum();
        let desired = long_running().map(|service| service.desired).sum();
        let site = ingress.of(&services).first().map(|route| ingress.link(route));
        vec![
            Cell::link(name, "stack", name),
            badge(snapshot, ingress, &services),
            site.unwrap_or_else(|| Cell::text("")),
            Cell::text(services.len()),
            Cell::meter(format!("{running}/{desired}"), running, desired),
        ]
    };

    let empty = "No stacks yet. Deploy a compose file to get one.";
    let head = ("", "Stack,Status,URL,Services,Tasks");
    let table = Table::new(head, names.into_iter().map(row), (empty, services::DEPLOY));
    Page::new("stacks", "Stacks", vec![Part::Table(table)])
}

pub(crate) fn one(
    snapshot: &Snapshot,
    name: &str,
    ingress: &Ingress,
    kept: &[pb::Release],
    storage: &Storage,
) -> Page {
    let members: Vec<_> = snapshot.services_of(name).collect();
    let mut parts = Vec::from_iter(kept.first().and_then(releases::banner));
    parts.extend(suspects::notice(snapshot, &members));
    parts.extend(routes::of_services(snapshot, ingress, &members));
    parts.push(services::table(snapshot, "Services", members.iter().copied()));
    parts.extend(releases::table(snapshot, kept));
    if snapshot.account.owns_stack(name) && !members.is_empty() {
        // The browser opens the stream again when this changes, and then gets a new service's logs.
        let services: String = members.iter().map(|service| format!("{:.4}", service.id)).collect();
        parts.push(Part::Logs(format!("{}&of={services}", path("logs/stack", name))));
    }
    parts.extend(volumes::of_services(snapshot, storage, &members));
    parts.extend([cluster::map(snapshot), snapshot.event_table("Events")]);

    let url = ingress.of(&members).into_iter().find_map(|route| ingress.url(route));
    let site = url.map(|url| Cell::styled("button external", "Open the site").to(url));
    let current = kept.iter().find(|release| release.is_current);
    Page {
        subtitle: current.map_or("Stack".into(), |release| releases::summary(snapshot, release)),
        badge: Some(badge(snapshot, ingress, &members)),
        buttons: site
            .into_iter()
            .chain(Subject { stack: name, service: "" }.buttons(snapshot))
            .collect(),
        ..Page::new("stacks", name, parts)
    }
}
