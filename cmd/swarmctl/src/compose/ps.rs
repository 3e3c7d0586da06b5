//! `compose ps`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::json;
use wire::api::{self, Task, TaskState};

use super::ProjectArgs;
use crate::client::Client;
use crate::error::Result;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::port;
use crate::resolve::Named;
use crate::service::update::image_of;
use crate::show::rows::short;
use crate::{list, out};

/// Flags of `compose ps`.
#[derive(Debug, Args)]
pub(super) struct PsArgs {
    /// Also show tasks that have ended
    #[arg(short, long)]
    all: bool,
    /// Show only the ids of the tasks
    #[arg(short, long)]
    quiet: bool,
    /// Show only the names of the services
    #[arg(long = "services")]
    names_only: bool,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.Service}} {{.State}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

pub(super) async fn run(client: &Client, project: &ProjectArgs, args: &PsArgs) -> Result<()> {
    let deployed = project.visible(client, &args.services).await?;
    let mut tasks = Vec::new();
    if !deployed.services.is_empty() {
        let service_ids = deployed.services.values().map(|service| service.id.clone()).collect();
        let filters = api::list_tasks_request::Filters { service_ids, ..<_>::default() };
        tasks = list::tasks(client, &filters, false).await?;
    }
    tasks.retain(|task| args.all || state(task) <= TaskState::Running);
    tasks.sort_by_key(|task| (task.slot, state(task) > TaskState::Running));

    let node_ids: BTreeSet<_> =
        tasks.iter().map(|task| &task.node_id).filter(|id| !id.is_empty()).collect();
    let nodes = list::nodes(client, list::by_ids(node_ids)).await?;
    let nodes: BTreeMap<_, _> = nodes.iter().map(|node| (&node.id, node)).collect();

    let mut rows = Vec::new();
    for (name, service) in &deployed.services {
        let mut service_tasks =
            tasks.iter().filter(|task| task.service_id == service.id).peekable();
        if args.names_only && service_tasks.peek().is_some() {
            out::print(name)?;
        }
        let node = |task: &Task| nodes.get(&task.node_id).copied();
        rows.extend(service_tasks.map(|task| row(name, service, task, node(task))));
    }

    let listing = Listing {
        columns: &[
            ("Name", "NAME"),
            ("Image", "IMAGE"),
            ("Service", "SERVICE"),
            ("Node", "NODE"),
            ("Status", "STATUS"),
            ("Ports", "PORTS"),
        ],
        extra: &[("ID", "ID"), ("State", "STATE")],
        table: None,
        rows,
    };
    let list = ListArgs { quiet: args.quiet, format: args.format.clone(), ..<_>::default() };
    if args.names_only { Ok(()) } else { out::list(&listing, &list) }
}

fn state(task: &Task) -> TaskState {
    task.status.as_ref().map_or(TaskState::New, api::TaskStatus::state)
}

/// Whether a task's last report is stale, because its node is down or has been removed.
fn is_lost(task: &Task, node: Option<&api::Node>) -> bool {
    let status = node.and_then(|node| node.status.as_ref());
    (TaskState::Assigned..=TaskState::Running).contains(&state(task))
        && status.is_none_or(|status| status.state() == api::node_status::State::Down)
}

fn row(name: &str, service: &api::Service, task: &Task, node: Option<&api::Node>) -> Row {
    let state = if is_lost(task, node) {
        "lost".to_owned()
    } else {
        state(task).as_str_name().to_lowercase()
    };
    let status = match task.status.as_ref().map_or("", |status| &status.err) {
        "" => state.clone(),
        why => format!("{state}: {why}"),
    };

    let spec = api::ServiceSpec { task: task.spec.clone(), ..<_>::default() };
    let image = image_of(Some(&spec)).split('@').next().unwrap_or_default();
    let ports: Vec<_> = port::of_service(service).iter().map(port::shown).collect();
    let slot = if crate::wait::Target::of(service).global {
        short(&task.node_id)
    } else {
        task.slot.to_string()
    };

    let fields = [
        ("ID", task.id.as_str()),
        ("Name", &format!("{}.{slot}", service.name())),
        ("Image", image),
        ("Service", name),
        ("Node", node.map_or("", Named::name)),
        ("State", &state),
        ("Status", &status),
        ("Ports", &ports.join(", ")),
    ];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), json!(value))))
}
