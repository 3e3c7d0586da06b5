//! Renders a stream of tasks as rows, with the names of their services and nodes.

use std::collections::{BTreeMap, BTreeSet};

use wire::api::{self, Task};
use wire::swarm::v1::TaskOrder;

use super::query::QueryArgs;
use crate::client::Client;
use crate::error::Result;
use crate::list;
use crate::out::human;
use crate::out::listing::Printer;
use crate::resolve::Named;
use crate::show::rows::{self, ListedService, ListedTask, TaskFormatter};

/// A list of tasks that is being written.
pub(super) struct Rows<'a> {
    client: &'a Client,
    /// The name prefixes to match. An empty list matches all tasks.
    names: &'a [String],
    /// Whether services and nodes are shown by ID instead of by name.
    by_ids: bool,
    is_quiet: bool,
    view: TaskFormatter,
    down_nodes: BTreeSet<String>,
    /// The IDs of services and nodes that no longer exist.
    gone: BTreeSet<String>,
    /// The first task of each job's latest run, which gives the run's start time.
    firsts: BTreeMap<String, Task>,
    /// The tasks that are not rendered yet.
    held: Vec<ListedTask>,
    printer: Printer,
}

impl<'a> Rows<'a> {
    /// Creates an empty list. Fails if `--format` is invalid.
    pub(super) fn new(client: &'a Client, args: &QueryArgs, names: &'a [String]) -> Result<Self> {
        Ok(Self {
            client,
            names,
            by_ids: args.list.quiet || args.no_resolve,
            is_quiet: args.list.quiet,
            view: TaskFormatter {
                services: BTreeMap::new(),
                nodes: BTreeMap::new(),
                // `--quiet` output is input for other commands, which may need full IDs.
                no_trunc: args.list.no_trunc || args.list.quiet,
                now: human::now(),
            },
            down_nodes: BTreeSet::new(),
            gone: BTreeSet::new(),
            firsts: BTreeMap::new(),
            held: Vec::new(),
            printer: rows::printer(&args.list)?,
        })
    }

    /// Returns the sort order that allows printing rows before the list is complete.
    pub(super) fn order(&self) -> TaskOrder {
        if self.by_ids { TaskOrder::ServiceId } else { TaskOrder::ServiceName }
    }

    /// Buffers more tasks.
    pub(super) fn extend(&mut self, tasks: impl Iterator<Item = Task>) {
        let rank = |task: &Task| {
            let created = human::to_timestamp(task.meta.as_ref()?.created_at.as_ref());
            Some((task.job_iteration?.index, std::cmp::Reverse(created)))
        };
        for task in tasks {
            let first = || self.firsts.get(&task.service_id);
            if self.reads_services() && rank(&task) > first().and_then(rank) {
                self.firsts.insert(task.service_id.clone(), task.clone());
            }
            self.held.push(task.into());
        }
    }

    /// Renders the buffered tasks, except those of the last slot, which may be incomplete. The
    /// tasks must be sorted by [`Self::order`].
    pub(super) async fn whole_slots(&mut self) -> Result<String> {
        let Some(last) = self.held.last() else {
            return Ok(String::new());
        };
        let whole = self.held.partition_point(|task| !last.is_in_batch_with(task));
        let whole = self.held.drain(..whole).collect();
        self.show(whole).await?;
        Ok(self.printer.take())
    }

    /// Renders the remaining tasks.
    pub(super) async fn finish(mut self) -> Result<String> {
        let rest = std::mem::take(&mut self.held);
        self.show(rest).await?;
        Ok(self.printer.finish()?)
    }

    fn reads_services(&self) -> bool {
        !self.by_ids || !self.names.is_empty()
    }

    async fn show(&mut self, mut tasks: Vec<ListedTask>) -> Result<()> {
        if self.reads_services() {
            self.load_services(&tasks).await?;
        }
        if !self.names.is_empty() {
            let begins = |name: String| self.names.iter().any(|prefix| name.starts_with(prefix));
            tasks.retain(|task| begins(self.view.name(task)));
        }

        self.view.now = human::now();
        if !self.is_quiet {
            self.load_nodes(&tasks).await?;
            for task in &mut tasks {
                if self.down_nodes.contains(&task.node_id) {
                    task.note_node_down();
                }
            }
        }

        if self.by_ids {
            let nameless =
                TaskFormatter { services: BTreeMap::new(), nodes: BTreeMap::new(), ..self.view };
            return Ok(nameless.show(&tasks, &mut self.printer)?);
        }
        Ok(self.view.show(&tasks, &mut self.printer)?)
    }

    /// Reads the services of these tasks that are not known yet.
    async fn load_services(&mut self, tasks: &[ListedTask]) -> Result<()> {
        let ids = tasks.iter().map(|task| &task.service_id);
        let unknown = unknown(ids, &self.view.services, &self.gone);
        if unknown.is_empty() {
            return Ok(());
        }

        let filters = api::list_services_request::Filters {
            id_prefixes: list::by_ids(unknown.iter().copied()),
            ..<_>::default()
        };
        let remember = |service: api::Service| {
            // Do not cache other services, because the first task of their run may arrive later.
            if unknown.contains(&service.id) {
                let listed =
                    ListedService::of(&service, self.firsts.remove(&service.id).as_slice());
                self.view.services.insert(service.id, listed);
            }
        };
        list::each_service(self.client, filters, remember).await?;
        self.gone.extend(missing(unknown, &self.view.services));
        Ok(())
    }

    /// Reads the nodes of these tasks that are not known yet.
    async fn load_nodes(&mut self, tasks: &[ListedTask]) -> Result<()> {
        let ids = tasks.iter().map(|task| &task.node_id);
        let unknown = unknown(ids, &self.view.nodes, &self.gone);
        if unknown.is_empty() {
            return Ok(());
        }
        for node in list::nodes(self.client, list::by_ids(unknown.iter().copied())).await? {
            let state = node.status.as_ref().map(api::NodeStatus::state);
            if state == Some(api::node_status::State::Down) {
                self.down_nodes.insert(node.id.clone());
            }
            let name = node.name().to_owned();
            self.view.nodes.insert(node.id, name);
        }
        self.gone.extend(missing(unknown, &self.view.nodes));
        Ok(())
    }
}

/// Returns the IDs that have not been looked up yet.
fn unknown<'a, T>(
    ids: impl Iterator<Item = &'a String>,
    known: &BTreeMap<String, T>,
    gone: &BTreeSet<String>,
) -> BTreeSet<&'a String> {
    ids.filter(|id| !id.is_empty() && !known.contains_key(*id) && !gone.contains(*id)).collect()
}

/// Returns the IDs that a lookup did not find.
fn missing<T>(
    asked: BTreeSet<&String>,
    known: &BTreeMap<String, T>,
) -> impl Iterator<Item = String> {
    let missing = asked.into_iter().filter(|id| !known.contains_key(*id));
    missing.cloned()
}
