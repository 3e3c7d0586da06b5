//! `compose ls`.

use std::collections::BTreeMap;

use clap::Args;
use compose::STACK_LABEL;
use regex_lite::Regex;
use serde_json::{Value, json};
use wire::api::{Service, Task, TaskState};

use super::replicas;
use crate::client::Client;
use crate::error::Result;
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;

/// Flags of `compose ls`.
#[derive(Debug, Args)]
pub(super) struct LsArgs {
    /// Also show projects and tasks that do not run
    #[arg(short, long)]
    all: bool,
    /// Show only the projects whose names match a regular expression (may be repeated)
    #[arg(long, value_name = "name=PATTERN")]
    filter: Vec<String>,
    /// "table", "json", "table TEMPLATE" or a Go template such as '{{.Name}} {{.Status}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Show only the names of the projects
    #[arg(short, long)]
    quiet: bool,
}

pub(super) async fn run(client: &Client, args: &LsArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let patterns = filters.each("name", |text| Regex::new(text).ok())?;

    let services = deploy::services(client, None).await?;
    let tasks = replicas::of(client, &services).await?;
    let mut projects = count_states_by_project(&services, &tasks, args.all);
    projects.retain(|name, _| patterns.is_empty() || patterns.iter().any(|p| p.is_match(name)));
    if args.quiet {
        return projects.keys().try_for_each(|name| out::print(name));
    }

    let rows: Vec<_> = projects.iter().map(|(name, counts)| row(name, counts)).collect();
    // Unlike other lists, Docker Compose prints this one as one array.
    if args.format.as_deref() == Some("json") {
        return out::print(&Value::from(rows).to_string());
    }

    let listing = Listing {
        columns: &[("Name", "NAME"), ("Status", "STATUS"), ("ConfigFiles", "CONFIG FILES")],
        extra: &[],
        table: None,
        rows,
    };
    let list = ListArgs { format: args.format.clone(), ..<_>::default() };
    out::list(&listing, &list)
}

/// The number of replicas in each of Docker's container states.
type Counts = BTreeMap<&'static str, usize>;

fn count_states_by_project<'a>(
    services: &'a [Service],
    tasks: &[Task],
    all: bool,
) -> BTreeMap<&'a str, Counts> {
    let project = |service: &'a Service| {
        let labels = &service.spec.as_ref()?.annotations.as_ref()?.labels;
        Some((service.id.as_str(), labels.get(STACK_LABEL)?.as_str()))
    };
    let names: BTreeMap<_, _> = services.iter().filter_map(project).collect();

    let mut projects = BTreeMap::new();
    if all {
        projects.extend(names.values().map(|name| (*name, Counts::new())));
    }

    for task in tasks.iter().filter(|task| all || replicas::runs(task)) {
        let state = if replicas::runs(task) {
            "running"
        } else if replicas::state(task) < TaskState::Running {
            "created"
        } else {
            "exited"
        };
        if let Some(name) = names.get(task.service_id.as_str()) {
            *projects.entry(*name).or_default().entry(state).or_default() += 1;
        }
    }
    projects
}

fn row(name: &str, counts: &Counts) -> Row {
    let states = counts.iter().map(|(state, count)| format!("{state}({count})"));
    let status = states.collect::<Vec<_>>().join(", ");
    // The cluster does not know the paths on the machine that deployed.
    let fields = [("Name", name), ("Status", &status), ("ConfigFiles", "N/A")];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), json!(value))))
}
