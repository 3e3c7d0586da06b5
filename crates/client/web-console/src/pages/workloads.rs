//! Stacks, services and tasks.

use std::collections::BTreeMap;

use docker_cli::parse::port;
use wire::swarm::v1 as pb;

use super::{Snapshot, service_state, task_badge};
use crate::view::{Cell, Page, Part, Table, tone};

const DEPLOY: &str = "swarmctl compose up -d";

pub(crate) fn stacks(snapshot: &Snapshot) -> Page {
    let mut stacks = BTreeMap::<&str, Vec<&pb::ServiceSummary>>::new();
    for service in snapshot
        .overview
        .services
        .iter()
        .filter(|s| !s.stack.is_empty())
    {
        stacks.entry(&service.stack).or_default().push(service);
    }
    let row = |(name, services): (&str, Vec<&pb::ServiceSummary>)| {
        let states = || services.iter().map(|service| service_state(service));
        let order = [
            tone::BAD,
            tone::WARN,
            tone::BUSY,
            tone::OLD,
            tone::GOOD,
            tone::IDLE,
        ];
        let worst = order
            .iter()
            .find_map(|tone| states().find(|s| s.0 == *tone));
        let (tone, state) = worst.unwrap_or_default();
        let running = services.iter().map(|service| service.running).sum();
        let desired = services.iter().map(|service| service.desired).sum();
        vec![
            Cell::link(name, "stack", name),
            Cell::badge(tone, state),
            Cell::text(services.len()),
            Cell::meter(format!("{running}/{desired}"), running, desired),
        ]
    };
    let empty = ("No stacks yet. Deploy a compose file to get one.", DEPLOY);
    let head = ("", "Stack,Status,Services,Tasks");
    let table = Table::new(head, stacks.into_iter().map(row), empty);
    Page::new("stacks", "Stacks", vec![Part::Table(table)])
}

pub(crate) fn stack(snapshot: &Snapshot, name: &str) -> Page {
    let mut parts = vec![service_table(snapshot, name), super::cluster::map(snapshot)];
    parts.push(snapshot.event_table("Events"));
    Page::new("stacks", name, parts)
}

pub(crate) fn services(snapshot: &Snapshot) -> Page {
    Page::new("services", "Services", vec![service_table(snapshot, "")])
}

fn service_badge(service: &pb::ServiceSummary) -> Cell {
    let (tone, state) = service_state(service);
    Cell::badge(tone, state)
}

fn replicas(service: &pb::ServiceSummary) -> Cell {
    let (running, desired) = (service.running, service.desired);
    let cell = Cell::meter(format!("{running}/{desired}"), running, desired);
    match service.completed {
        0 => cell,
        count => cell.note(format!("{count} completed")),
    }
}

fn ports(service: &pb::ServiceSummary) -> Cell {
    let ports: Vec<_> = service.ports.iter().map(port::shown).collect();
    Cell::styled("mono", ports.join(", "))
}

/// The services of a stack, or all of them.
pub(super) fn service_table(snapshot: &Snapshot, stack: &str) -> Part {
    let row = |service: &pb::ServiceSummary| {
        let [cpu, memory] = snapshot.used(&service.id);
        vec![
            Cell::link(&service.name, "service", &service.id).note(&service.image),
            service_badge(service),
            replicas(service),
            Cell::text(&service.mode),
            cpu,
            memory,
            ports(service),
        ]
    };
    let all = snapshot.overview.services.iter();
    let rows = all
        .filter(|s| stack.is_empty() || s.stack == stack)
        .map(row);
    let head = ("", "Service,Status,Replicas,Mode,CPU,Memory,Ports");
    let empty = ("No services yet. Run this beside a compose file.", DEPLOY);
    Part::Table(Table::new(head, rows, empty))
}

pub(crate) fn service(
    snapshot: &Snapshot,
    service: &pb::ServiceSummary,
    progress: Option<pb::ServiceProgress>,
    routes: &[pb::RouteStatus],
) -> Page {
    let routes = routes.iter().filter(|route| route.service == service.name);
    let routes: Vec<_> = routes.map(|route| route.route.as_str()).collect();
    let facts = vec![
        ("Replicas", replicas(service)),
        ("Mode", Cell::text(&service.mode)),
        ("Stack", Cell::link(&service.stack, "stack", &service.stack)),
        ("Ports", ports(service)),
        ("Networks", Cell::text(service.networks.join(", "))),
        ("Routes", Cell::styled("mono", routes.join(", "))),
    ];
    let progress = progress.filter(|p| !p.converged);
    let mut parts = Vec::from_iter(progress.map(|p| progress_part(p, service.canary_waits)));
    parts.extend([Part::Facts("Details", facts), snapshot.charts()]);
    parts.push(snapshot.task_table());
    parts.extend(snapshot.logs(&service.name, "logs/service", &service.id));
    parts.push(snapshot.event_table("Events"));
    let offered = [
        ("Promote", "service/promote", service.can_promote),
        ("Scale", "service/scale", service.mode == "replicated"),
        ("Restart", "service/restart", true),
        ("Roll back", "service/rollback", service.can_roll_back),
    ];
    let offered = offered.into_iter().filter(|(.., is_offered)| *is_offered);
    let object = (service.name.as_str(), service.id.as_str());
    let buttons = offered.filter_map(|(text, action, _)| snapshot.button(text, action, object));
    let mut buttons: Vec<_> = buttons.collect();
    if let Some(promote) = buttons.first_mut().filter(|_| service.canary_waits) {
        promote.class += " on";
    }
    Page {
        subtitle: service.image.clone(),
        badge: Some(service_badge(service)),
        buttons,
        ..Page::new("services", &service.name, parts)
    }
}

fn progress_part(progress: pb::ServiceProgress, canary_waits: bool) -> Part {
    let (done, all) = (progress.tasks_up_to_date, progress.tasks_desired);
    let phase = match canary_waits {
        true => "awaiting promotion".to_owned(),
        false => progress.phase().as_str_name().to_lowercase(),
    };
    let done = Cell::meter(format!("{done} of {all} tasks"), done, all);
    let mut facts = vec![
        ("Phase", Cell::text(phase.replace('_', " "))),
        ("Up to date", done),
    ];
    let texts = [
        ("Waiting for", progress.blocked_by),
        ("Failure", progress.failure),
    ];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    facts.extend(texts.map(|(label, text)| (label, Cell::styled("wide", text))));
    Part::Facts("Progress", facts)
}

pub(crate) fn task(
    snapshot: &Snapshot,
    task: &pb::TaskSummary,
    explained: Option<pb::ExplainResponse>,
) -> Page {
    let facts = vec![
        (
            "Service",
            Cell::link(&task.service, "service", &task.service),
        ),
        ("Node", Cell::link(&task.node, "node", &task.node_id)),
        ("Image", Cell::styled("mono", &task.image)),
        ("Desired state", Cell::text(&task.desired_state)),
        ("Since", snapshot.ago(task.since_ns)),
        ("Restarts", Cell::text(task.restarts)),
    ];
    let mut parts = explained.map(explanation).unwrap_or_default();
    parts.push(Part::Facts("Details", facts));
    if !task.node_id.is_empty() {
        parts.push(snapshot.charts());
        parts.extend(snapshot.logs(&task.service, "logs/task", &task.id));
    }
    parts.push(snapshot.event_table("Events"));
    Page {
        subtitle: task.id.clone(),
        badge: Some(task_badge(task)),
        ..Page::new("services", &task.name, parts)
    }
}

fn explanation(explained: pb::ExplainResponse) -> Vec<Part> {
    let wide = |label, text: &String| (label, Cell::styled("wide", text));
    let mut facts = vec![wide("Status", &explained.summary)];
    facts.extend(
        explained
            .requirements
            .iter()
            .map(|text| wide("Needs", text)),
    );
    facts.extend(explained.hints.iter().map(|text| wide("Hint", text)));
    let mut parts = vec![Part::Facts("Why it is in this state", facts)];
    let refusals = explained.filters.iter().flat_map(|verdict| {
        verdict.examples.iter().map(|refusal| {
            vec![
                Cell::link(&refusal.hostname, "node", &refusal.node_id),
                Cell::badge(tone::WARN, &verdict.filter),
                Cell::text(&refusal.reason),
            ]
        })
    });
    let head = ("Nodes that cannot run it", "Node,Filter,Reason");
    let table = Table::new(head, refusals, ("", ""));
    if explained.node_id.is_empty() && !table.rows.is_empty() {
        parts.push(Part::Table(table));
    }
    parts
}
