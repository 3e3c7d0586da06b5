//! Counts the tasks of all services and nodes in one pass.
//!
//! The indexes of the task table cost a lookup for each task, which makes them several times slower
//! than this when every service is asked for.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use control::service::TaskCounts;
use types::{NodeId, Service, ServiceId, SlotKey, Task, TaskState};

/// The tasks of one service.
pub(crate) struct ServiceTasks<'a> {
    pub(crate) service: &'a Service,
    pub(crate) counts: TaskCounts,
    /// The failed tasks that are still on record.
    pub(crate) failed: Vec<&'a Task>,
    /// The slots with a task that is still starting or has finished. A job has none.
    pub(crate) starting_or_finished: BTreeSet<SlotKey>,
}

/// The active tasks of one node, and what they reserve.
#[derive(Clone, Copy, Default)]
pub(crate) struct NodeTasks {
    pub(crate) count: u64,
    pub(crate) nano_cpus: u64,
    pub(crate) memory_bytes: u64,
}

/// The tasks of a cluster. Every service has an entry; a node without tasks has none.
pub(crate) struct Census<'a> {
    pub(crate) services: BTreeMap<ServiceId, ServiceTasks<'a>>,
    pub(crate) nodes: BTreeMap<NodeId, NodeTasks>,
}

impl<'a> Census<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let services = state.services().iter();
        let mut census = Self {
            services: services.map(|s| (s.id, ServiceTasks::new(s))).collect(),
            nodes: BTreeMap::new(),
        };
        for task in state.tasks().iter() {
            if let Some(tasks) = task.service_id.and_then(|id| census.services.get_mut(&id)) {
                tasks.add(state, task);
            }
            if let Some(node) = task.node_id
                && task.is_active()
                && !task.is_attachment()
            {
                census.nodes.entry(node).or_default().add(task);
            }
        }
        census
    }
}

impl<'a> ServiceTasks<'a> {
    pub(crate) fn new(service: &'a Service) -> Self {
        Self {
            service,
            counts: TaskCounts::without_tasks(service),
            failed: Vec::new(),
            starting_or_finished: BTreeSet::new(),
        }
    }

    fn add(&mut self, state: &State, task: &'a Task) {
        self.counts.add(state, self.service, task);
        if task.status.has_failed() {
            self.failed.push(task);
        }

        let is_starting = task.is_runnable() && task.status.state < TaskState::Running;
        if (is_starting || task.status.has_finished()) && !self.service.spec.mode.is_job() {
            self.starting_or_finished.insert(SlotKey::of(task));
        }
    }
}

impl NodeTasks {
    fn add(&mut self, task: &Task) {
        self.count += 1;
        if let Some(reserved) = task.spec().reservations() {
            let add = |sum: &mut u64, more: i64| *sum = sum.saturating_add(more.unsigned_abs());
            add(&mut self.nano_cpus, reserved.nano_cpus);
            add(&mut self.memory_bytes, reserved.memory_bytes);
        }
    }
}
