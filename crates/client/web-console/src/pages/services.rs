//! The list of services, and the page of one.

use docker_cli::parse::port;
use manager_client::out::human;
use types::Timestamp;
use wire::api;
use wire::swarm::v1 as pb;

use super::history::Subject;
use super::routes::{self, Ingress};
use super::{Snapshot, is_job, is_one_off, settings, suspects, utc};
use crate::view::{Cell, Page, Part, Table};

pub(super) const DEPLOY: &str = "swarmctl compose up -d";

pub(crate) fn list(snapshot: &Snapshot) -> Page {
    let all = snapshot.overview.services.iter();
    Page::new("services", "Services", vec![table(snapshot, "", all)])
}

fn badge(snapshot: &Snapshot, service: &pb::ServiceSummary) -> Cell {
    let (tone, state) = snapshot.service_state(service);
    Cell::badge(tone, state)
}

/// The running replicas of a service, or the tasks of a job's current run.
pub(super) fn tasks(service: &pb::ServiceSummary) -> Cell {
    let running = service.running;
    let desired = service.desired;
    if !is_job(service) {
        return Cell::meter(format!("{running}/{desired}"), running, desired);
    }
    let counts =
        [(running, "running"), (service.completed, "completed"), (service.failed, "failed")];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<_> = counts.map(|(n, state)| format!("{n} {state}")).collect();
    Cell::text(counts.join(", "))
}

/// How long it is until a job's next run, such as `in 3 hours`.
fn until_next_run(snapshot: &Snapshot, service: &pb::ServiceSummary) -> Option<String> {
    let left = Timestamp(service.next_run_ns).since(snapshot.now);
    (service.next_run_ns > 0).then(|| format!("in {}", human::duration(left).to_lowercase()))
}

fn ports(service: &pb::ServiceSummary) -> Cell {
    let ports: Vec<_> = service.ports.iter().map(port::shown).collect();
    Cell::styled("mono", ports.join(", "))
}

pub(super) fn table<'a>(
    snapshot: &Snapshot,
    title: &'static str,
    services: impl Iterator<Item = &'a pb::ServiceSummary>,
) -> Part {
    let row = |service: &pb::ServiceSummary| {
        let [cpu, memory] = snapshot.used(&service.id);
        let next_run = until_next_run(snapshot, service).map(|left| format!("next run {left}"));
        vec![
            Cell::link(&service.name, "service", &service.id).note(&service.image),
            badge(snapshot, service),
            tasks(service),
            Cell::text(&service.mode).note(next_run.unwrap_or_default()),
            cpu,
            memory,
            ports(service),
        ]
    };
    let head = (title, "Service,Status,Tasks,Mode,CPU,Memory,Ports");
    let empty = ("No services yet. Run this beside a compose file.", DEPLOY);
    Part::Table(Table::new(head, services.map(row), empty))
}

pub(crate) fn one(
    snapshot: &Snapshot,
    service: &pb::ServiceSummary,
    progress: Option<pb::ServiceProgress>,
    ingress: &Ingress,
    spec: Option<&api::ServiceSpec>,
) -> Page {
    let mut facts = vec![
        ("Tasks", tasks(service)),
        ("Mode", Cell::text(&service.mode)),
        ("Stack", Cell::link(&service.stack, "stack", &service.stack)),
        ("Ports", ports(service)),
        ("Networks", Cell::text(service.networks.join(", "))),
    ];
    if let Some(left) = until_next_run(snapshot, service) {
        facts.push(("Schedule", Cell::styled("mono", &service.schedule)));
        facts.push(("Next run", Cell::styled("moment", left).note(utc(service.next_run_ns))));
    }

    let progress = progress.filter(|progress| !progress.converged);
    let mut parts =
        Vec::from_iter(progress.map(|progress| progress_part(progress, service.canary_waits)));
    parts.extend(suspects::notice(snapshot, &[service]));
    parts.push(Part::Facts("Details", facts));
    parts.extend(routes::of_services(snapshot, ingress, &[service]));
    parts.push(snapshot.task_table());
    parts.extend(snapshot.logs(&service.name, "logs/service", &service.id));
    parts.push(snapshot.charts(None));
    parts.extend(spec.map(|spec| Part::Settings(settings::of(spec))));
    parts.push(snapshot.event_table("Events"));

    Page {
        subtitle: service.image.clone(),
        badge: Some(badge(snapshot, service)),
        buttons: buttons(snapshot, service),
        ..Page::new("services", &service.name, parts)
    }
}

fn buttons(snapshot: &Snapshot, service: &pb::ServiceSummary) -> Vec<Cell> {
    let restart = if is_job(service) { "Run now" } else { "Restart" };
    let offered = [
        ("Promote", "service/promote", service.can_promote),
        ("Scale", "service/scale", service.mode == "replicated"),
        (restart, "service/restart", !is_one_off(service)),
        ("Roll back", "service/rollback", service.can_roll_back),
    ];

    let object = (service.name.as_str(), service.id.as_str());
    let mut buttons: Vec<_> = offered
        .into_iter()
        .filter(|(.., is_offered)| *is_offered)
        .filter_map(|(text, action, _)| snapshot.button(text, action, object))
        .collect();

    if let Some(promote) = buttons.first_mut()
        && service.canary_waits
    {
        promote.class += " on";
    }

    buttons.extend(snapshot.overview.tasks.iter().find_map(|task| snapshot.shell_button(task)));
    buttons.extend(Subject { stack: &service.stack, service: &service.name }.buttons(snapshot));
    buttons
}

fn progress_part(progress: pb::ServiceProgress, canary_waits: bool) -> Part {
    let done = progress.tasks_up_to_date;
    let all = progress.tasks_desired;
    let phase = if canary_waits {
        "awaiting promotion".to_owned()
    } else {
        progress.phase().as_str_name().to_lowercase()
    };
    let done = Cell::meter(format!("{done} of {all} tasks"), done, all);
    let mut facts = vec![("Phase", Cell::text(phase.replace('_', " "))), ("Up to date", done)];
    let texts = [("Waiting for", progress.blocked_by), ("Failure", progress.failure)];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    facts.extend(texts.map(|(label, text)| (label, Cell::styled("wide", text))));
    Part::Facts("Progress", facts)
}
