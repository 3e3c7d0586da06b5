//! Builds the prefix of a log line: `name.slot.id@node | `.

use std::collections::BTreeMap;

use wire::api::{self, LogContext};
use wire::swarm::v1::LoggedTask;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::escape;
use crate::resolve::Named;
use crate::show::rows::{ListedService, short};

/// The maximum padding, which limits the effect of one very long host name.
const WIDTH_MAX: usize = 200;

/// How prefixes are shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Prefix {
    /// Whether to include the task ID.
    pub task_ids: bool,
    /// Whether to show IDs in full.
    pub whole_ids: bool,
    /// Whether to show IDs instead of resolving them to names.
    pub ids_only: bool,
}

/// A cache of names. Objects that cannot be found are shown by ID.
pub(super) struct Names {
    client: Client,
    services: BTreeMap<String, Option<ListedService>>,
    nodes: BTreeMap<String, String>,
    slots: BTreeMap<String, u64>,
    /// The names of the services of kept lines, by ID.
    logged_services: BTreeMap<String, String>,
    /// Whether a leader can be asked.
    pub(super) has_quorum: bool,
    width: usize,
}

impl Names {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            services: BTreeMap::new(),
            nodes: BTreeMap::new(),
            slots: BTreeMap::new(),
            logged_services: BTreeMap::new(),
            has_quorum: true,
            width: 0,
        }
    }

    /// Remembers the names that came with kept lines, whose objects may be gone.
    pub(super) fn learn(&mut self, tasks: Vec<LoggedTask>) {
        for task in tasks {
            self.slots.insert(task.id, task.slot);
            self.nodes.insert(task.node_id, task.node);
            self.logged_services.insert(task.service_id, task.service);
        }
    }

    /// Returns a line's prefix, padded to the longest one so far.
    pub(super) async fn prefix(&mut self, context: &LogContext, style: Prefix) -> String {
        let id = |id: &str| {
            if style.whole_ids { id.to_owned() } else { short(id) }
        };

        let (task, node) = if style.ids_only {
            (id(&context.task_id), id(&context.node_id))
        } else {
            let slot = self.slot(&context.task_id).await;
            let service =
                if self.has_quorum { self.service(&context.service_id).await } else { None };
            let node = self.node(&context.node_id).await;

            // If the service is unknown, assume that slot 0 means a global service.
            let by_node = service.as_ref().map_or(slot == 0, |s| s.by_node);
            let place = if by_node { id(&context.node_id) } else { slot.to_string() };
            let logged = || self.logged_services.get(&context.service_id).cloned();
            let service = service
                .map(|s| s.name)
                .or_else(logged)
                .unwrap_or_else(|| short(&context.service_id));
            let task = if style.task_ids {
                format!("{service}.{place}.{}", id(&context.task_id))
            } else {
                format!("{service}.{place}")
            };
            (task, node)
        };

        let name = escape::line(&format!("{task}@{node}"));
        self.width = self.width.max(name.chars().count()).min(WIDTH_MAX);
        format!("{name:<0$}    | ", self.width)
    }

    /// Returns a task's slot, or 0 if the task cannot be looked up.
    async fn slot(&mut self, id: &str) -> u64 {
        if let Some(slot) = self.slots.get(id) {
            return *slot;
        }
        let request = api::GetTaskRequest { task_id: id.to_owned() };
        let answer = call("look up the task", self.client.control().get_task(request)).await;
        let Some(known) = cacheable(answer) else {
            return 0;
        };
        let slot = known.and_then(|a| a.task).map_or(0, |t| t.slot);
        self.slots.insert(id.to_owned(), slot);
        slot
    }

    async fn service(&mut self, id: &str) -> Option<ListedService> {
        if let Some(service) = self.services.get(id) {
            return service.clone();
        }
        let request = api::GetServiceRequest { service_id: id.to_owned(), ..<_>::default() };
        let answer = call("look up the service", self.client.control().get_service(request)).await;
        let service = cacheable(answer)?.and_then(|a| a.service);
        let service = service.as_ref().map(|s| ListedService::of(s, &[]));
        self.services.insert(id.to_owned(), service.clone());
        service
    }

    async fn node(&mut self, id: &str) -> String {
        if let Some(name) = self.nodes.get(id) {
            return name.clone();
        }
        let request = api::GetNodeRequest { node_id: id.to_owned() };
        let answer = call("look up the node", self.client.control().get_node(request)).await;
        let Some(known) = cacheable(answer) else {
            return short(id);
        };
        let name = known.and_then(|a| a.node).map(|n| n.name().to_owned());
        let name = name.filter(|n| !n.is_empty()).unwrap_or_else(|| short(id));
        self.nodes.insert(id.to_owned(), name.clone());
        name
    }
}

/// Returns `Some` for a result that can be cached, and `None` for a transient error.
fn cacheable<T>(answer: Result<T>) -> Option<Option<T>> {
    match answer {
        Ok(found) => Some(Some(found)),
        Err(error) if error.is_transient() => None,
        Err(_) => Some(None),
    }
}
