//! `service ls`.

use std::collections::BTreeMap;

use clap::Args;
use types::Timestamp;
use wire::api::list_service_statuses_response::ServiceStatus;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::{self, Service};

use crate::client::{Client, call};
use crate::error::Result;
use crate::list;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, human};
use crate::parse::filter::Filters;
use crate::parse::port;
use crate::resolve::Named;
use crate::show::rows::short;
use crate::spec::{mode, options};

/// The default table. It marks paused updates, so that the `Replicas` field stays unmarked.
const TABLE: &str = "{{.ID}}\t{{.Name}}\t{{.Mode}}\t\
    {{.Replicas}}{{if eq .Paused true}} (update paused){{end}}\t{{.Image}}\t{{.Ports}}";

/// Flags of `service ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    pub list: ListArgs,
}

/// Lists the services.
pub(crate) async fn run(client: &Client, args: &LsArgs) -> Result<()> {
    let filters = Filters::parse(&args.list.filter, &["id", "name", "label", "mode"])?;
    let wanted = api::list_services_request::Filters {
        id_prefixes: filters.get("id").to_vec(),
        name_prefixes: filters.get("name").to_vec(),
        labels: filters.labels("label")?,
        ..Default::default()
    };

    let modes = filters.get("mode");
    let now = human::now();
    let mut services = Vec::new();
    let add_row = |service: Service| {
        if modes.is_empty() || modes.iter().any(|mode| mode == mode_name(&service)) {
            services.push(ServiceRow::of(&service, args.list.no_trunc, now));
        }
    };
    list::each_service(client, wanted, add_row).await?;
    services.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));

    let ids = if args.list.quiet {
        Vec::new()
    } else {
        services.iter().map(|service| service.id.clone()).collect()
    };
    let request = api::ListServiceStatusesRequest { services: ids };
    let counted = call("count the tasks", client.control().list_service_statuses(request)).await?;
    let counts: BTreeMap<_, _> =
        counted.statuses.into_iter().map(|s| (s.service_id.clone(), s)).collect();

    out::print_rendered(&render(services, &counts, &args.list, now)?)
}

fn is_paused(service: &Service) -> bool {
    use api::update_status::UpdateState::{Paused, RollbackPaused};
    let state = service.update_status.as_ref().map(api::UpdateStatus::state);
    matches!(state, Some(Paused | RollbackPaused))
}

fn mode_name(service: &Service) -> &'static str {
    mode::name(service.spec.as_ref().and_then(|s| s.mode.as_ref()))
}

/// The listed fields of a service. All rows are buffered for sorting, and whole services are large.
struct ServiceRow {
    id: String,
    name: String,
    mode: Option<Mode>,
    /// The maximum number of tasks per node, or 0 for no limit.
    max_per_node: u64,
    next_run: Option<Timestamp>,
    image: String,
    ports: String,
    labels: String,
    is_paused: bool,
    is_stopped: bool,
}

impl ServiceRow {
    fn of(service: &Service, no_trunc: bool, now: Timestamp) -> Self {
        let spec = service.spec.as_ref();
        let ports: Vec<_> = port::of_service(service).iter().map(port::shown).collect();
        let labels: Vec<_> = spec
            .iter()
            .flat_map(|spec| options::read(spec).1)
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let placement = spec.and_then(|s| s.task.as_ref()?.placement.as_ref());

        Self {
            id: service.id.clone(),
            name: service.name().to_owned(),
            mode: spec.and_then(|s| s.mode),
            max_per_node: placement.map_or(0, |p| p.max_replicas),
            next_run: options::next_run(service, now),
            image: image(service, no_trunc),
            ports: ports.join(", "),
            labels: labels.join(","),
            is_paused: is_paused(service),
            is_stopped: spec.is_some_and(|spec| options::read(spec).0.stopped.is_some()),
        }
    }
}

fn render(
    services: Vec<ServiceRow>,
    counts: &BTreeMap<String, ServiceStatus>,
    args: &ListArgs,
    now: Timestamp,
) -> Result<String> {
    let no_tasks = ServiceStatus::default();
    let row = |service: ServiceRow| {
        let status = counts.get(&service.id).unwrap_or(&no_tasks);
        let replicas = with_next_run(replicas(&service, status), service.next_run, now);
        let id = if args.no_trunc { service.id } else { short(&service.id) };

        let mut row = Row::new();
        row.insert("ID".into(), id.into());
        row.insert("Name".into(), service.name.into());
        row.insert("Mode".into(), mode::name(service.mode.as_ref()).into());
        row.insert("Replicas".into(), replicas.into());
        row.insert("Image".into(), service.image.into());
        row.insert("Ports".into(), service.ports.into());
        row.insert("Labels".into(), service.labels.into());
        row.insert(out::object::unprinted("Paused"), service.is_paused.into());
        row
    };

    let listing = Listing {
        columns: &[
            ("ID", "ID"),
            ("Name", "NAME"),
            ("Mode", "MODE"),
            ("Replicas", "REPLICAS"),
            ("Image", "IMAGE"),
            ("Ports", "PORTS"),
        ],
        extra: &[("Labels", "LABELS"), ("Paused", "PAUSED")],
        table: Some(TABLE),
        rows: Vec::new(),
    };
    Ok(listing.render_rows(services.into_iter().map(row), args)?)
}

fn replicas(service: &ServiceRow, status: &ServiceStatus) -> String {
    let running = status.running_tasks;
    let desired = status.desired_tasks;
    let max_per_node = service.max_per_node;

    match &service.mode {
        _ if service.is_stopped => format!("{running}/{desired} (stopped)"),
        Some(Mode::ReplicatedJob(job)) => {
            let completed = status.completed_tasks;
            let total = job.total_completions;
            format!("{running}/{desired} ({completed}/{total} completed)")
        }
        Some(Mode::GlobalJob(_)) => {
            let completed = status.completed_tasks;
            let total = desired + status.completed_tasks;
            format!("{running}/{desired} ({completed}/{total} completed)")
        }
        Some(Mode::Replicated(_)) if max_per_node > 0 => {
            format!("{running}/{desired} (max {max_per_node} per node)")
        }
        _ => format!("{running}/{desired}"),
    }
}

/// Appends the time until a scheduled job's next run to the replica count.
fn with_next_run(replicas: String, next: Option<Timestamp>, now: Timestamp) -> String {
    let Some(next) = next else {
        return replicas;
    };
    let left = human::duration(next.since(now)).to_lowercase();
    match replicas.strip_suffix(')') {
        Some(open) => format!("{open}, next run in {left})"),
        None => format!("{replicas} (next run in {left})"),
    }
}

fn image(service: &Service, no_trunc: bool) -> String {
    let task = service.spec.as_ref().and_then(|s| s.task.as_ref());
    match task.and_then(|t| t.runtime.as_ref()) {
        Some(Runtime::Container(container)) if no_trunc => container.image.clone(),
        Some(Runtime::Container(container)) => {
            container.image.split('@').next().unwrap_or_default().to_owned()
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use wire::api::*;

    use super::*;

    fn service(name: &str, mode: Mode) -> Service {
        let container =
            ContainerSpec { image: "nginx:1@sha256:aa".into(), ..ContainerSpec::default() };
        let runtime = Some(Runtime::Container(container));
        Service {
            id: "0123456789abcdefghijklmno".into(),
            spec: Some(ServiceSpec {
                annotations: Some(Annotations { name: name.into(), ..<_>::default() }),
                task: Some(TaskSpec { runtime, ..<_>::default() }),
                mode: Some(mode),
                ..<_>::default()
            }),
            endpoint: Some(Endpoint {
                ports: vec![PortConfig { published_port: 8080, target_port: 80, ..<_>::default() }],
                ..<_>::default()
            }),
            ..<_>::default()
        }
    }

    #[test]
    fn the_table_has_dockers_columns() {
        let services = [service("web", Mode::Replicated(ReplicatedService { replicas: 3 }))];
        let counts = [(
            services[0].id.clone(),
            ServiceStatus { running_tasks: 2, desired_tasks: 3, ..<_>::default() },
        )];
        let now = Timestamp::ZERO;
        let listed = vec![ServiceRow::of(&services[0], false, now)];
        let text = render(listed, &counts.into(), &ListArgs::default(), now);
        assert_eq!(
            text.unwrap(),
            "ID             NAME   MODE         REPLICAS   IMAGE     PORTS\n\
             0123456789ab   web    replicated   2/3        nginx:1   *:8080->80/tcp\n"
        );
    }

    #[test]
    fn a_schedule_shows_when_it_is_due_next() {
        let now = Timestamp::from_secs(600);
        let next = Some(Timestamp::from_secs(840));
        let shown = |text: &str| with_next_run(text.to_owned(), next, now);
        assert_eq!(shown("0/1 (1/1 completed)"), "0/1 (1/1 completed, next run in 4 minutes)");
        assert_eq!(with_next_run("0/1".into(), None, now), "0/1");
    }

    #[test]
    fn jobs_show_completions() {
        let job = ReplicatedJob { max_concurrent: 2, total_completions: 5 };
        let status = ServiceStatus {
            running_tasks: 1,
            desired_tasks: 2,
            completed_tasks: 3,
            ..<_>::default()
        };
        let job = service("job", Mode::ReplicatedJob(job));
        let text = replicas(&ServiceRow::of(&job, false, Timestamp::ZERO), &status);
        assert_eq!(text, "1/2 (3/5 completed)");
    }
}
