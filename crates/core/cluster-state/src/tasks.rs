//! The task table, with indexes by service and slot, and by node.

use std::sync::Arc;

use imbl::OrdSet;
use types::task_state::ALL_STATES;
use types::{Meta, NodeId, ServiceId, Task, TaskId, TaskState};

use crate::error::ApplyError;
use crate::table::{Replaced, Table};

const STATES: usize = ALL_STATES.len();

/// The tasks. Cloning is O(1), and later changes do not affect a clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskTable {
    table: Table<Task>,
    by_slot: OrdSet<(ServiceId, u64, TaskId)>,
    by_node: OrdSet<(NodeId, TaskId)>,
    by_state: [usize; STATES],
}

impl TaskTable {
    /// Returns the task with this ID.
    pub fn get(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.table.get(id)
    }

    /// All tasks in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.table.iter()
    }

    /// The tasks after `id` in the order of their ids, for paging.
    pub fn iter_after(&self, id: Option<TaskId>) -> impl Iterator<Item = &Arc<Task>> {
        self.table.iter_after(id)
    }

    /// Returns the number of tasks.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Returns the number of tasks in an observed state.
    pub fn count(&self, state: TaskState) -> usize {
        self.by_state[state_index(state)]
    }

    /// Tasks of a service, slot by slot.
    pub fn of_service(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.slots((id, 0, TaskId::MIN), (id, u64::MAX, TaskId::MAX))
    }

    /// Tasks of one slot of a service.
    pub fn of_slot(&self, id: ServiceId, slot: u64) -> impl Iterator<Item = &Arc<Task>> {
        self.slots((id, slot, TaskId::MIN), (id, slot, TaskId::MAX))
    }

    /// Returns the slots that hold more than `limit` tasks, using only the index. All tasks of a
    /// global service count as one slot.
    pub fn crowded_slots(&self, limit: usize) -> impl Iterator<Item = (ServiceId, u64)> + '_ {
        let (mut last, mut count) = (None, 0usize);
        self.by_slot.iter().filter_map(move |(service, slot, _)| {
            let slot = (*service, *slot);
            count = if last == Some(slot) { count + 1 } else { 1 };
            last = Some(slot);
            (count == limit.saturating_add(1)).then_some(slot)
        })
    }

    /// Returns the tasks assigned to a node, in any state.
    pub fn on_node(&self, id: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_node
            .range((id, TaskId::MIN)..=(id, TaskId::MAX))
            .filter_map(|(_, task)| self.table.get(*task))
    }

    /// Returns a service's tasks on a node, in no particular order. Scans the service's tasks or
    /// the node's, whichever are fewer.
    pub fn of_service_on_node(&self, service: ServiceId, node: NodeId) -> Vec<&Arc<Task>> {
        let slots = (service, 0, TaskId::MIN)..=(service, u64::MAX, TaskId::MAX);
        let mut there = self.by_node.range((node, TaskId::MIN)..=(node, TaskId::MAX));
        let is_both = |t: &&Arc<Task>| t.service_id == Some(service) && t.node_id == Some(node);
        if self.by_slot.range(slots).all(|_| there.next().is_some()) {
            self.of_service(service).filter(is_both).collect()
        } else {
            self.on_node(node).filter(is_both).collect()
        }
    }

    /// Returns the tasks that wait for the allocator or the scheduler. This scans all tasks, so use
    /// it only when a stage starts. An index would add two updates to every placement.
    pub fn unplaced(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.iter().filter(|t| t.status.state < TaskState::Assigned)
    }

    /// Returns the tasks with this explicit name.
    pub fn by_name(&self, name: &str) -> impl Iterator<Item = &Arc<Task>> {
        self.table.by_name(name)
    }

    /// Returns the tasks whose explicit name starts with `prefix`, ignoring case.
    pub fn by_name_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<Task>> {
        self.table.by_name_prefix(prefix)
    }

    /// Returns the tasks whose ID, as text, starts with `prefix`.
    pub fn by_id_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<Task>> {
        self.table.by_id_prefix(prefix)
    }

    /// Returns a table with `edit` applied to each task. `edit` must keep the indexed fields: ID,
    /// name, service, spec version, slot, node and observed state.
    ///
    /// `earlier` is the input and the output of a previous call with the same `edit`, or two empty
    /// tables. Only tasks that have changed since then are edited again.
    #[must_use]
    pub fn map(
        &self,
        earlier: (&Self, &Self),
        mut edit: impl FnMut(&Arc<Task>) -> Arc<Task>,
    ) -> Self {
        let keys = |t: &Task| (t.service_id, t.spec_version, t.slot, t.node_id, t.status.state);
        let checked = |task: &Arc<Task>| {
            let new = edit(task);
            assert!(keys(task) == keys(&new), "the indexes remain right");
            new
        };
        Self {
            table: self.table.map((&earlier.0.table, &earlier.1.table), checked),
            ..self.clone()
        }
    }

    fn slots(
        &self,
        from: (ServiceId, u64, TaskId),
        to: (ServiceId, u64, TaskId),
    ) -> impl Iterator<Item = &Arc<Task>> {
        self.by_slot.range(from..=to).filter_map(|(_, _, id)| self.table.get(*id))
    }

    pub(crate) fn expect(&self, id: TaskId) -> Result<&Arc<Task>, ApplyError> {
        self.table.expect(id)
    }

    pub(crate) fn create(&mut self, task: Task, stamp: Meta) -> Result<Arc<Task>, ApplyError> {
        let task = self.table.create(task, stamp)?;
        self.index(&task);
        Ok(task)
    }

    pub(crate) fn update(&mut self, task: Task, stamp: Meta) -> Result<Replaced<Task>, ApplyError> {
        let replaced = self.table.update(task, stamp)?;
        self.reindex(&replaced);
        Ok(replaced)
    }

    pub(crate) fn change(
        &mut self,
        id: TaskId,
        stamp: Meta,
        edit: impl FnOnce(&Task) -> Result<Task, ApplyError>,
    ) -> Result<Replaced<Task>, ApplyError> {
        let replaced = self.table.change(id, stamp, edit)?;
        self.reindex(&replaced);
        Ok(replaced)
    }

    pub(crate) fn remove(&mut self, id: TaskId) -> Result<Arc<Task>, ApplyError> {
        let task = self.table.remove(id)?;
        self.unindex(&task);
        assert_eq!(
            self.by_state.iter().sum::<usize>(),
            self.len(),
            "every task is counted in one state"
        );
        Ok(task)
    }

    pub(crate) fn load(&mut self, task: Arc<Task>) {
        self.index(&task);
        self.table.load(task);
    }

    /// Updates only the indexes that the change affects.
    fn reindex(&mut self, replaced: &Replaced<Task>) {
        let (old, new) = (&replaced.old, &replaced.new);
        if (old.service_id, old.slot) != (new.service_id, new.slot) {
            self.unindex_slot(old);
            self.index_slot(new);
        }
        if old.node_id != new.node_id {
            self.unindex_node(old);
            self.index_node(new);
        }
        self.by_state[state_index(old.status.state)] -= 1;
        self.by_state[state_index(new.status.state)] += 1;
    }

    fn index(&mut self, task: &Task) {
        self.index_slot(task);
        self.index_node(task);
        self.by_state[state_index(task.status.state)] += 1;
    }

    fn unindex(&mut self, task: &Task) {
        self.unindex_slot(task);
        self.unindex_node(task);
        self.by_state[state_index(task.status.state)] -= 1;
    }

    fn index_slot(&mut self, task: &Task) {
        if let Some(service) = task.service_id {
            let before = self.by_slot.insert((service, task.slot, task.id));
            assert!(before.is_none(), "a task is in its slot once");
        }
    }

    fn unindex_slot(&mut self, task: &Task) {
        if let Some(service) = task.service_id {
            let before = self.by_slot.remove(&(service, task.slot, task.id));
            assert!(before.is_some(), "a task of a service is found by its slot");
        }
    }

    fn index_node(&mut self, task: &Task) {
        if let Some(node) = task.node_id {
            let before = self.by_node.insert((node, task.id));
            assert!(before.is_none(), "a task is on its node once");
        }
    }

    fn unindex_node(&mut self, task: &Task) {
        if let Some(node) = task.node_id {
            let before = self.by_node.remove(&(node, task.id));
            assert!(before.is_some(), "a task with a node is found by it");
        }
    }
}

fn state_index(state: TaskState) -> usize {
    ALL_STATES.iter().position(|s| *s == state).unwrap_or(0)
}
