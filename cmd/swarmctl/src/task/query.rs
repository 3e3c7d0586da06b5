//! Reading tasks page by page, with Docker's filters.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use wire::api::{self, Task, TaskState};

use crate::client::Client;
use crate::error::Result;
use crate::out::human;
use crate::out::listing::ListArgs;
use crate::parse::filter::Filters;
use crate::resolve::{self, Named};
use crate::show::rows::{self, Listed, Served, View};
use crate::{list, out};

const FILTERS: [&str; 7] = [
    "id",
    "name",
    "label",
    "node",
    "service",
    "desired-state",
    "up-to-date",
];

/// Flags of every command that lists tasks.
#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub list: ListArgs,
    /// Do not turn ids into names
    #[arg(long)]
    pub no_resolve: bool,
}

/// Which tasks are wanted.
pub(crate) struct Query {
    /// What the manager filters by.
    pub filters: api::list_tasks_request::Filters,
    /// Beginnings of names as tables show them, which the manager does not know.
    names: Vec<String>,
    outdated_only: bool,
}

impl Query {
    /// Reads the filters of a command line.
    ///
    /// # Errors
    /// If a filter makes no sense or names something that does not exist.
    pub(crate) async fn new(client: &Client, args: &QueryArgs) -> Result<Self> {
        let given = Filters::parse(&args.list.filter, &FILTERS)?;
        let mut filters = api::list_tasks_request::Filters {
            id_prefixes: given.get("id").to_vec(),
            labels: given.labels("label")?,
            desired_states: given.each("desired-state", |name| {
                let known = types::TaskState::from_name(&name.to_lowercase())?;
                TaskState::try_from(known.number()).ok().map(i32::from)
            })?,
            ..Default::default()
        };
        for name in given.get("node") {
            filters.node_ids.push(resolve::node(client, name).await?.id);
        }
        for name in given.get("service") {
            filters
                .service_ids
                .push(resolve::service(client, name).await?.id);
        }
        let up_to_date = given.each("up-to-date", |text| text.parse::<bool>().ok())?;
        filters.up_to_date = up_to_date == [true];
        Ok(Self {
            filters,
            names: given.get("name").to_vec(),
            outdated_only: up_to_date == [false],
        })
    }

    /// Prints the tasks.
    ///
    /// # Errors
    /// If the cluster cannot be asked or the format makes no sense.
    pub(crate) async fn print(&self, client: &Client, args: &QueryArgs) -> Result<()> {
        let mut current = BTreeSet::new();
        if self.outdated_only {
            let filters = api::list_tasks_request::Filters {
                up_to_date: true,
                ..self.filters.clone()
            };
            list::each_task(client, &filters, true, |task| _ = current.insert(task.id)).await?;
        }
        let (mut tasks, mut firsts) = (Vec::new(), FirstOfRun::new());
        let take = |task: Task| {
            if !current.contains(&task.id) {
                note_first(&mut firsts, &task);
                tasks.push(Listed::from(task));
            }
        };
        match args.list.quiet {
            true => list::each_task(client, &self.filters, true, take).await?,
            false => list::each_task_in_brief(client, &self.filters, take).await?,
        }
        let mut view = View {
            services: BTreeMap::new(),
            nodes: BTreeMap::new(),
            // Bare ids are for other commands, which may want them whole.
            no_trunc: args.list.no_trunc || args.list.quiet,
            now: human::now(),
        };
        let by_ids = args.list.quiet || args.no_resolve;
        if !by_ids || !self.names.is_empty() {
            view.services = services(client, &tasks, firsts).await?;
        }
        if !self.names.is_empty() {
            let begins = |name: String| self.names.iter().any(|prefix| name.starts_with(prefix));
            tasks.retain(|task| begins(view.name(task)));
        }
        if by_ids {
            view.services.clear();
        } else {
            let named = |n: api::Node| (n.id.clone(), n.name().to_owned());
            let ids = list::by_ids(tasks.iter().map(|task| &task.node_id));
            let nodes = list::nodes(client, ids).await?;
            note_down_nodes(&mut tasks, &nodes);
            view.nodes = nodes.into_iter().map(named).collect();
        }
        out::print_rendered(&rows::render(&tasks, &view, &args.list)?)
    }
}

/// Says of tasks on nodes that are down that their state is only the last one known.
fn note_down_nodes(tasks: &mut [Listed], nodes: &[api::Node]) {
    let is_down = |node: &&api::Node| {
        let status = node.status.as_ref();
        status.is_some_and(|s| s.state() == api::node_status::State::Down)
    };
    let down: BTreeSet<_> = nodes.iter().filter(is_down).map(|n| &n.id).collect();
    for task in tasks.iter_mut().filter(|t| down.contains(&t.node_id)) {
        task.note_node_down();
    }
}

/// For each job, the first task of its newest run: it tells when that began.
type FirstOfRun = BTreeMap<String, Task>;

fn note_first(firsts: &mut FirstOfRun, task: &Task) {
    let rank = |task: &Task| {
        let created = human::moment(task.meta.as_ref()?.created_at.as_ref());
        Some((task.job_iteration?.index, std::cmp::Reverse(created)))
    };
    if rank(task) > firsts.get(&task.service_id).and_then(rank) {
        firsts.insert(task.service_id.clone(), task.clone());
    }
}

async fn services(
    client: &Client,
    tasks: &[Listed],
    mut firsts: FirstOfRun,
) -> Result<BTreeMap<String, Served>> {
    if tasks.is_empty() {
        return Ok(BTreeMap::new());
    }
    let filters = api::list_services_request::Filters {
        id_prefixes: list::by_ids(tasks.iter().map(|task| &task.service_id)),
        ..<_>::default()
    };
    let mut all = BTreeMap::new();
    let take = |service: api::Service| {
        let served = Served::of(&service, firsts.remove(&service.id).as_slice());
        all.insert(service.id, served);
    };
    list::each_service(client, filters, take).await?;
    Ok(all)
}
