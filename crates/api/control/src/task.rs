//! Finds, filters and removes tasks.

pub mod pages;
pub mod standalone;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, State};
use control_base::lookup::find_task;
use orchestrator::{Absence, JOB_ABSENCE_MAX, TaskInspector};
use prost::Message;
use types::naming::task_name;
use types::{NodeId, ServiceId, Task, TaskId, TaskState};
use volume_claims::sole_writer::awaited_mount;
use wire::api;

use crate::crud;
use crate::error::ControlError;
use crate::filter::{Prefixes, any, runtime_name};

type Result<T> = std::result::Result<T, ControlError>;

/// Removes a task. Its node stops it, and the orchestrator replaces it.
pub fn remove(draft: &mut Draft, id: &str) -> Result<()> {
    let id = find_task(draft.state(), id)?.id;
    crud::run(draft, Action::Remove(Key::Task(id)))
}

/// Returns why a task waits for a node that is down, if it does.
pub fn stranded(state: &State, task: &Task) -> Option<String> {
    let absence = orchestrator::absence(state, task)?;
    let node = state.node_name(task.node_id?);

    let detail = match (volume_claims::pinned_volume(state, task), absence) {
        (Some(volume), _) => format!(" and holds volume {volume:?}"),
        (None, Absence::Bound) => match awaited_mount(state, task, &task.service_spec) {
            Some(mount) => format!(
                "; the task may still write to {}, and x-exclusive: false allows a failover",
                mount.target
            ),
            None => match volume_claims::stock_engines::awaited_data(state, task) {
                Some(data) => format!(" and holds {}", data.what),
                None => "; no other node can run the task".to_owned(),
            },
        },
        (None, Absence::Timed) => {
            format!("; the task is given up after {} seconds", JOB_ABSENCE_MAX.as_secs())
        }
        (None, Absence::Replaced) => {
            return Some(format!(
                "its node is down; it stays if {node} returns before it is replaced"
            ));
        }
        (None, Absence::Kept | Absence::Lost) => String::new(),
    };
    Some(format!("waiting for node {node}, which is down{detail}"))
}

/// Returns a task for API clients. If its node is down, this adds an error that the node itself
/// cannot report.
pub fn for_clients<'a>(state: &State, task: &'a Arc<Task>) -> Cow<'a, Arc<Task>> {
    let Some(why) = stranded(state, task) else {
        return Cow::Borrowed(task);
    };
    let mut shown = Task::clone(task);
    shown.status.err = why.into();
    Cow::Owned(Arc::new(shown))
}

/// Task filters, ready to match.
pub struct TaskFilter {
    filters: api::list_tasks_request::Filters,
    ids: Prefixes,
    names: BTreeSet<String>,
    name_prefixes: Prefixes,
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    desired: BTreeSet<TaskState>,
}

impl TaskFilter {
    /// Reads the filters of a request.
    pub fn new(mut filters: api::list_tasks_request::Filters) -> Self {
        // An invalid ID matches nothing, like an unknown one.
        let services = filters.service_ids.iter().filter_map(|id| id.parse().ok()).collect();
        let nodes = filters.node_ids.iter().filter_map(|id| id.parse().ok()).collect();
        let known = |s: &i32| TaskState::from_number(*s);
        let desired = filters.desired_states.iter().filter_map(known).collect();
        wire::labels::escape(&mut filters.labels);

        Self {
            ids: Prefixes::new(filters.id_prefixes.drain(..)),
            names: filters.names.drain(..).collect(),
            name_prefixes: Prefixes::new(filters.name_prefixes.drain(..)),
            filters,
            services,
            nodes,
            desired,
        }
    }

    fn keep_matching<'a>(
        &'a self,
        state: &'a State,
        tasks: impl Iterator<Item = &'a Arc<Task>>,
    ) -> impl Iterator<Item = &'a Arc<Task>> {
        let mut comparisons = SpecComparisons::default();
        tasks.filter(move |task| {
            let passes = self.matches(task);
            passes && (!self.filters.up_to_date || comparisons.is_up_to_date(state, task))
        })
    }

    /// Applies all filters except `up_to_date`.
    fn matches(&self, task: &Task) -> bool {
        let filters = &self.filters;
        (self.names.is_empty() || self.names.contains(&task_name(task)))
            && self.name_prefixes.admit(|| task_name(task))
            && self.ids.admit(|| task.id.to_string())
            && self.labels_match(task)
            && matches_id(&filters.service_ids, &self.services, task.service_id)
            && matches_id(&filters.node_ids, &self.nodes, task.node_id)
            && (filters.desired_states.is_empty() || self.desired.contains(&task.desired_state))
            && any(&filters.runtimes, |r| r == runtime_name(&task.service_spec))
            // The containers of `docker run` are listed only by runtime or by ID.
            && (!task.is_unmanaged() || !filters.runtimes.is_empty() || self.ids.narrows())
    }

    fn labels_match(&self, task: &Task) -> bool {
        let service = &task.service_annotations().labels;
        let labels = task.labels().unwrap_or(service);
        crate::filter::has_labels(labels, &self.filters.labels)
    }

    /// Returns the matching tasks, using the most selective index.
    pub fn select<'a>(&'a self, state: &'a State) -> Vec<&'a Arc<Task>> {
        if let Some(tasks) = self.tasks_of_named_slot(state) {
            return self.keep_matching(state, tasks.into_values()).collect();
        }

        let tasks = state.tasks();
        let candidates: Box<dyn Iterator<Item = &Arc<Task>>> =
            if !self.filters.service_ids.is_empty() {
                Box::new(self.services.iter().flat_map(|id| tasks.of_service(*id)))
            } else if !self.filters.node_ids.is_empty() {
                Box::new(self.nodes.iter().flat_map(|id| tasks.on_node(*id)))
            } else if self.ids.narrows() {
                Box::new(self.ids.iter().flat_map(|prefix| tasks.by_id_prefix(prefix)))
            } else {
                Box::new(tasks.iter())
            };
        self.keep_matching(state, candidates).collect()
    }

    /// Returns the candidates if the name filter selects one numbered slot of one service.
    fn tasks_of_named_slot<'a>(&self, state: &'a State) -> Option<BTreeMap<TaskId, &'a Arc<Task>>> {
        let mut prefixes = self.name_prefixes.iter();
        let prefix = prefixes.next()?;
        if prefixes.next().is_some() || self.services.len() != 1 {
            return None;
        }
        let service = state.services().get(*self.services.first()?)?;
        if service.spec.mode.is_global() {
            return None;
        }

        // The prefix must have the form `SERVICE.SLOT.`.
        let after_name = prefix.strip_prefix(&service.spec.annotations.name)?;
        let slot = after_name.strip_prefix('.')?.strip_suffix('.')?.parse().ok()?;

        let explicitly_named = state.tasks().by_name_prefix(prefix);
        let tasks = state.tasks().of_slot(service.id, slot).chain(explicitly_named);
        Some(tasks.map(|task| (task.id, task)).collect())
    }

    /// Returns all matching tasks in one message.
    ///
    /// # Errors
    /// If they do not fit into one message.
    pub fn list(&self, state: &State) -> Result<api::ListTasksResponse> {
        let found = self.select(state);
        let count = found.len();
        let mut bytes = 0;
        let mut tasks = Vec::with_capacity(count);

        for task in found {
            let task = api::Task::from(&**for_clients(state, task));
            bytes += task.encoded_len();
            if bytes > crate::RESPONSE_BYTES_MAX {
                return Err(ControlError::TooLarge(format!(
                    "{count} tasks do not fit into one answer; narrow the filters down, or read \
                     them in pages with swarm.v1.Cluster/StreamTasks"
                )));
            }
            tasks.push(task);
        }
        Ok(api::ListTasksResponse { tasks })
    }
}

/// Applies a filter of IDs. `requested` tells whether there is a filter, because `valid_ids` is
/// also empty if all requested IDs are invalid.
fn matches_id<T: Ord>(requested: &[String], valid_ids: &BTreeSet<T>, id: Option<T>) -> bool {
    requested.is_empty() || id.is_some_and(|id| valid_ids.contains(&id))
}

/// Caches the spec comparison for each service and spec version.
#[derive(Default)]
struct SpecComparisons<'a>(BTreeMap<(ServiceId, Option<u64>), TaskInspector<'a>>);

impl<'a> SpecComparisons<'a> {
    /// Returns whether a task matches its service's spec. Its version may be older, because scaling
    /// also creates a version.
    fn is_up_to_date(&mut self, state: &'a State, task: &Arc<Task>) -> bool {
        let service = task.service_id.and_then(|id| state.services().get(id));
        let Some(service) = service else {
            return false;
        };
        if task.spec_version == Some(service.spec_version) {
            return true;
        }

        let inspector = self
            .0
            .entry((service.id, task.spec_version))
            .or_insert_with(|| TaskInspector::new(state, service, &[task]));
        !inspector.is_outdated(task)
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::{Service, ServiceMode, ServiceSpec, Timestamp};

    use super::*;
    use test_state::state_with;

    /// Updates a service with one running task, and returns whether the task is listed as up to
    /// date.
    fn passes_after(edit: impl FnOnce(&mut ServiceSpec)) -> bool {
        let mut task = executor::testing::task("web", |_| {});
        task.status.state = TaskState::Running;
        let mut spec = ServiceSpec::clone(&task.service_spec);
        edit(&mut spec);
        let service = Service { spec_version: 2, ..Service::new(task.service_id.unwrap(), spec) };
        let state = state_with(Timestamp::ZERO, [Object::from(service), Object::from(task)]);
        let filter = TaskFilter::new(api::list_tasks_request::Filters {
            up_to_date: true,
            ..Default::default()
        });
        !filter.select(&state).is_empty()
    }

    #[test]
    fn task_is_up_to_date_after_scaling_but_not_after_a_forced_update() {
        let scaled = ServiceMode::Replicated { replicas: 9 };
        assert!(passes_after(|s| s.mode = scaled));
        assert!(!passes_after(|s| s.task.force_update = 1));
    }
}
