//! `docker ps` in the cluster view, newest first. Local and standalone containers are listed by
//! their engines. The other rows are derived from tasks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Record, State};
use control::filter::{any, has_labels};
use regex_lite::Regex;
use serde_json::Value;
use types::naming::task_name;
use types::{Labels, NodeId, Task, Timestamp};

use super::{id, show};
use crate::objects::Items;
use crate::{ApiError, Filters, Query, Result, find, standalone};

const FILTERS: &str = "ancestor before expose exited health id is-task isolation label name \
                       network node publish since status volume";

/// Filters that only an engine can evaluate. They exclude all rows that are derived from tasks.
const ENGINE_FILTERS: [&str; 7] =
    ["before", "expose", "health", "isolation", "publish", "since", "volume"];

/// A parsed request to list containers.
pub struct Listing {
    state: Arc<State>,
    filters: Filters,
    names: Vec<Regex>,
    labels: Labels,
    nodes: Vec<NodeId>,
    is_task: Vec<bool>,
    all: bool,
    size: bool,
    limit: Option<usize>,
}

enum Row {
    Engine(NodeId, Value),
    Task(Arc<Task>),
}

impl Listing {
    /// Parses the query parameters.
    ///
    /// # Errors
    /// Fails if a parameter is invalid.
    pub fn new(state: Arc<State>, query: &Query) -> Result<Self> {
        let filters = Filters::of(query)?.only(FILTERS)?;
        let limit = match query.text("limit") {
            "" => 0,
            given => given.parse::<i64>().map_err(|_| {
                ApiError::invalid(format!("invalid limit {given:?}: expected a number"))
            })?,
        };

        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
        let nodes =
            filters.get("node").iter().map(|name| Ok(find::object(state.nodes(), name)?.id));
        Ok(Self {
            nodes: nodes.collect::<Result<_>>()?,
            names: filters.patterns("name")?,
            labels: filters.labels("label"),
            is_task: filters.booleans("is-task")?,
            all: query.flag("all") || limit.is_some() || !filters.get("status").is_empty(),
            size: query.flag("size"),
            limit,
            filters,
            state,
        })
    }

    /// Returns the path to request from the local engine, or `None` if the filters exclude its
    /// node.
    pub fn engine_path(&self, local_node: NodeId) -> Option<String> {
        any(&self.nodes, |node| *node == local_node).then(|| self.path(&self.filters))
    }

    /// Returns the path to request from remote engines, and the nodes with standalone containers.
    pub fn remote_query(&self, local_node: Option<NodeId>) -> (String, BTreeSet<NodeId>) {
        let mut nodes = standalone::nodes(&self.state);
        nodes.retain(|id| Some(*id) != local_node && any(&self.nodes, |node| node == id));
        (self.path(&self.filters.of_standalone()), nodes)
    }

    fn path(&self, filters: &Filters) -> String {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("all", &self.all.to_string())
            .append_pair("size", &self.size.to_string())
            .append_pair("limit", &self.limit.unwrap_or(0).to_string())
            .append_pair("filters", &filters.text_without("node"))
            .finish();
        format!("/containers/json?{query}")
    }

    /// Merges the rows of the local engine, of the remote engines that responded, and of tasks.
    pub fn rows(
        self,
        local: Option<(NodeId, Vec<Value>)>,
        mut responses: BTreeMap<NodeId, Vec<Value>>,
        now: Timestamp,
    ) -> Items {
        let local_node = local.as_ref().map(|(local_node, _)| *local_node);
        let known: BTreeSet<_> = standalone::tasks(&self.state).map(|task| id(task)).collect();
        // Hide containers without a task, because no other command could resolve them.
        let is_known = |row: &Value| row["Id"].as_str().is_some_and(|id| known.contains(id));
        responses.values_mut().for_each(|rows| rows.retain(is_known));

        // The cluster state supplies the rows that no engine has listed.
        let is_listed = |task: &Task| {
            let has_answered = task.node_id.is_some_and(|node| responses.contains_key(&node));
            task.node_id == local_node || (has_answered && task.is_standalone())
        };
        let has_tasks = ENGINE_FILTERS.iter().all(|key| self.filters.get(key).is_empty());
        let tasks: Vec<_> = self
            .state
            .tasks()
            .iter()
            .filter(|task| has_tasks && !is_listed(task) && self.passes(task))
            .map(|task| (task.meta.created_at.secs(), Row::Task(task.clone())))
            .collect();

        let listed = local.into_iter().chain(responses).flat_map(|(node, rows)| {
            let created = |row: &Value| row["Created"].as_u64().unwrap_or(0);
            rows.into_iter().map(move |row| (created(&row), Row::Engine(node, row)))
        });
        let mut rows: Vec<_> = listed.chain(tasks).collect();
        rows.sort_by_key(|(created, _)| Reverse(*created));
        rows.truncate(self.limit.unwrap_or(usize::MAX));

        let state = self.state;
        Box::new(rows.into_iter().map(move |(_, row)| match row {
            Row::Task(task) => show::row(&state, &task, now),
            Row::Engine(node, mut row) => {
                if let Some(node) = state.nodes().get(node) {
                    show::add_to_row(&state, node, &mut row);
                }
                row
            }
        }))
    }

    fn passes(&self, task: &Task) -> bool {
        let filters = &self.filters;
        let status = show::container_state(&self.state, task);

        let is_named = |pattern: &Regex| {
            let name = task_name(task);
            pattern.is_match(&name) || pattern.is_match(&format!("/{name}"))
        };
        let is_on_network = |wanted: &String| {
            let mut networks = task.networks.iter().map(|attached| &attached.network);
            networks.any(|network| {
                network.name() == wanted || network.id.to_string().starts_with(wanted)
            })
        };
        let has_ended_with =
            |code: &String| status == "exited" && *code == show::exit_code(task).to_string();
        let may_run =
            status == "running" || (task.is_standalone() && show::is_up(&self.state, task));

        !id(task).is_empty()
            && (self.all || may_run)
            && filters.allows("status", status)
            && any(&self.is_task, |wanted| *wanted != task.is_standalone())
            && any(&self.nodes, |node| task.node_id == Some(*node))
            && any(filters.get("id"), |prefix| id(task).starts_with(prefix))
            && any(filters.get("exited"), has_ended_with)
            && any(filters.get("ancestor"), |image| is_image(show::image(task), image))
            && any(filters.get("network"), is_on_network)
            && any(&self.names, is_named)
            && (self.labels.is_empty()
                || has_labels(&show::labels(&self.state, task), &self.labels))
    }
}

/// Whether the image reference `named` matches `wanted`, which may omit the digest or `:latest`.
pub(crate) fn is_image(named: &str, wanted: &str) -> bool {
    let tagged = named.split('@').next().unwrap_or(named);
    named == wanted || tagged.trim_end_matches(":latest") == wanted.trim_end_matches(":latest")
}
