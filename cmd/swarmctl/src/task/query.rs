//! Reading tasks page by page, with Docker's filters.

use std::collections::BTreeSet;

use clap::Args;
use wire::api::{self, TaskState};
use wire::swarm::v1::StreamTasksRequest;

use super::rows::Rows;
use crate::client::Client;
use crate::error::Result;
use crate::list::{self, TaskPages};
use crate::out::Spool;
use crate::out::listing::ListArgs;
use crate::parse::filter::Filters;
use crate::resolve;

const FILTERS: [&str; 7] =
    ["id", "name", "label", "node", "service", "desired-state", "up-to-date"];

/// Flags of every command that lists tasks.
#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub list: ListArgs,
    /// Do not resolve IDs to names
    #[arg(long)]
    pub no_resolve: bool,
}

/// The parsed filters of a task list.
pub(crate) struct Query {
    /// The filters that the manager applies.
    pub filters: api::list_tasks_request::Filters,
    /// Prefixes of display names. The client applies them, because the manager lacks these names.
    names: Vec<String>,
    outdated_only: bool,
}

impl Query {
    /// Reads the filters of a command line.
    ///
    /// # Errors
    /// Fails if a filter is invalid or names an object that does not exist.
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
            filters.service_ids.push(resolve::service(client, name).await?.id);
        }

        let up_to_date = given.each("up-to-date", |text| text.parse::<bool>().ok())?;
        filters.up_to_date = up_to_date == [true];
        Ok(Self {
            filters,
            names: given.get("name").to_vec(),
            outdated_only: up_to_date == [false],
        })
    }

    /// Prints the matching tasks.
    pub(crate) async fn print(&self, client: &Client, args: &QueryArgs) -> Result<()> {
        let spool = Spool::start();
        let listed = self.list(client, args, &spool).await;
        spool.finish().await.and(listed)
    }

    async fn list(&self, client: &Client, args: &QueryArgs, spool: &Spool) -> Result<()> {
        let mut up_to_date_ids = BTreeSet::new();
        if self.outdated_only {
            let filters =
                api::list_tasks_request::Filters { up_to_date: true, ..self.filters.clone() };
            list::each_task(client, &filters, true, |task| _ = up_to_date_ids.insert(task.id))
                .await?;
        }

        let mut rows = Rows::new(client, args, &self.names)?;
        let request = StreamTasksRequest {
            filters: Some(self.filters.clone()),
            summary: args.list.quiet,
            brief: !args.list.quiet,
            order: rows.order().into(),
            ..<_>::default()
        };

        let mut pages = TaskPages::open(client, request).await?;
        while let Some(page) = pages.next().await? {
            spool.write(rows.whole_slots().await?)?;
            let tasks = page.tasks.into_iter();
            rows.extend(tasks.filter(|task| !up_to_date_ids.contains(&task.id)));
        }
        spool.write(rows.finish().await?)
    }
}
