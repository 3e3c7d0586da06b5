//! The queue of pending tasks. The scheduler decides when to retry them.
//!
//! Tasks that need a node are queued in groups, and tasks whose node is fixed are queued by node. A
//! plan tries only the groups that are *ready* and the nodes that are *unchecked*. The scheduler
//! clears that mark when the tasks do not fit, and sets it again after a change that may help.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use types::{NodeId, ServiceId, Task, TaskId, TaskState};

use crate::classes::{ClassId, Classes};
use crate::failures::SpecKey;
use crate::priority::Priority;

/// A priority that sorts so that the highest comes first.
pub(crate) type HighestFirst = Reverse<Priority>;

/// Identifies tasks that are scheduled together: same service, spec version and requirements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    pub(crate) priority: HighestFirst,
    pub(crate) service: Option<ServiceId>,
    pub(crate) spec_version: Option<u64>,
    pub(crate) class: ClassId,
}

impl GroupKey {
    /// Returns the key under which the group's failures are counted.
    pub(crate) fn spec(self) -> SpecKey {
        SpecKey { service: self.service, version: self.spec_version }
    }

    /// Whether a task has the group's service and spec version.
    fn is_of(self, task: &Task) -> bool {
        self.service == task.service_id && self.spec_version == task.spec_version
    }

    fn first(priority: HighestFirst) -> Self {
        Self { priority, service: None, spec_version: None, class: 0 }
    }

    fn last(priority: HighestFirst) -> Self {
        Self {
            priority,
            service: Some(ServiceId::MAX),
            spec_version: Some(u64::MAX),
            class: ClassId::MAX,
        }
    }
}

/// Identical tasks without a node.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The tasks.
    pub(crate) tasks: BTreeSet<TaskId>,
    /// The pending reason, if it was written to all of the tasks.
    pub(crate) reason: Option<Arc<str>>,
}

/// What a task waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// The task needs the scheduler to choose a node.
    Node,
    /// The task's node is fixed, and the scheduler must check that the task fits there.
    Check(NodeId),
    /// The task was cancelled before it was assigned, and must be marked as shut down.
    End,
    /// The task's volumes conflict, which an operator must resolve.
    Operator,
}

/// The restriction that volumes put on a task. A restricted task is not scheduled in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumePin {
    /// The task can run only on this node.
    Node(NodeId),
    /// No node can run the task.
    Blocked,
}

/// Tasks that wait for the scheduler.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    groups: BTreeMap<GroupKey, Group>,
    /// The groups to try. The others are known to be unschedulable.
    ready: BTreeSet<GroupKey>,
    preassigned: BTreeMap<NodeId, BTreeSet<TaskId>>,
    /// Nodes whose tasks are to be checked.
    unchecked: BTreeSet<NodeId>,
    cancelled: BTreeSet<TaskId>,
    pins: BTreeMap<TaskId, VolumePin>,
    /// The group of the last removed task. Tasks of a group are usually removed together, and a
    /// lookup is cheaper than computing their requirements again.
    last_removed_from: Option<GroupKey>,
}

impl Queue {
    fn wait_of(&self, task: &Task) -> Option<Wait> {
        if task.status.state != TaskState::Pending {
            return None;
        }
        if task.desired_state >= TaskState::Shutdown {
            return Some(Wait::End);
        }
        if let Some(node) = task.node_id {
            return Some(Wait::Check(node));
        }

        Some(match self.pins.get(&task.id) {
            Some(VolumePin::Node(node)) => Wait::Check(*node),
            Some(VolumePin::Blocked) => Wait::Operator,
            None => Wait::Node,
        })
    }

    /// Changes the pin of a pending task, and queues the task again.
    pub(crate) fn set_pin(&mut self, task: &Task, pin: Option<VolumePin>, classes: &mut Classes) {
        if let Some(wait) = self.wait_of(task) {
            self.remove(task, wait, classes);
        }
        match pin {
            Some(pin) => self.pins.insert(task.id, pin),
            None => self.pins.remove(&task.id),
        };
        if let Some(wait) = self.wait_of(task) {
            self.insert(task, wait, classes);
        }
    }

    /// Applies the creation, update or removal of a task.
    pub(crate) fn task_changed(
        &mut self,
        old: Option<&Task>,
        new: Option<&Task>,
        classes: &mut Classes,
    ) {
        let old_wait = old.and_then(|task| self.wait_of(task));
        let new_wait = new.and_then(|task| self.wait_of(task));
        if old_wait.is_none() && new_wait.is_none() {
            return;
        }

        if let (Some(old), Some(new)) = (old, new)
            && old_wait == new_wait
            && is_same_group(old, new)
        {
            // The scheduler's own status message needs no retry. Any other change does, because it
            // invalidates steps that guard the previous version.
            if old.status.err == new.status.err {
                self.retry(new, new_wait, classes);
            }
            return;
        }

        if let (Some(task), Some(wait)) = (old, old_wait) {
            self.remove(task, wait, classes);
            if new_wait.is_none() {
                self.pins.remove(&task.id);
            }
        }
        if let (Some(task), Some(wait)) = (new, new_wait) {
            self.insert(task, wait, classes);
        }
    }

    /// Returns a group.
    pub(crate) fn group(&self, key: GroupKey) -> Option<&Group> {
        self.groups.get(&key)
    }

    /// Returns a group mutably.
    pub(crate) fn group_mut(&mut self, key: GroupKey) -> Option<&mut Group> {
        self.groups.get_mut(&key)
    }

    /// Returns the first ready group of a priority that follows `after`.
    pub(crate) fn next_ready(
        &self,
        priority: HighestFirst,
        after: Option<GroupKey>,
    ) -> Option<GroupKey> {
        let from = after.map_or(Included(GroupKey::first(priority)), Excluded);
        let until = Included(GroupKey::last(priority));
        self.ready.range((from, until)).next().copied()
    }

    /// Returns a ready group with the service and priority of `like`, and the given spec version.
    pub(crate) fn ready_with_version(&self, version: u64, like: GroupKey) -> Option<GroupKey> {
        let first = GroupKey { spec_version: Some(version), class: 0, ..like };
        let last = GroupKey { class: ClassId::MAX, ..first };
        self.ready.range(first..=last).next().copied()
    }

    /// Returns the highest priority below `after` that has a ready group.
    pub(crate) fn next_priority(&self, after: Option<HighestFirst>) -> Option<HighestFirst> {
        debug_assert!(self.ready.len() <= self.groups.len(), "only groups with tasks are tried");
        let first = match after {
            None => self.ready.first(),
            Some(priority) => {
                let rest = Excluded(GroupKey::last(priority));
                self.ready.range((rest, std::ops::Bound::Unbounded)).next()
            }
        };
        first.map(|key| key.priority)
    }

    /// Returns the first ready group that belongs to one of `classes`.
    pub(crate) fn first_ready_in(&self, classes: &BTreeSet<ClassId>) -> Option<GroupKey> {
        self.ready.iter().find(|key| classes.contains(&key.class)).copied()
    }

    /// Marks a group for a retry.
    pub(crate) fn set_ready(&mut self, key: GroupKey) {
        if self.groups.contains_key(&key) {
            self.ready.insert(key);
        }
    }

    /// Marks a group as unschedulable.
    pub(crate) fn set_waiting(&mut self, key: GroupKey) {
        self.ready.remove(&key);
    }

    /// Nodes whose tasks are to be checked.
    pub(crate) fn unchecked(&self) -> impl Iterator<Item = NodeId> {
        self.unchecked.iter().copied()
    }

    /// Returns the pending tasks that are preassigned or pinned to a node.
    pub(crate) fn preassigned(&self, node: NodeId) -> impl Iterator<Item = TaskId> {
        self.preassigned.get(&node).into_iter().flatten().copied()
    }

    /// Marks the preassigned tasks of a node for a retry.
    pub(crate) fn set_unchecked(&mut self, node: NodeId) {
        if self.preassigned.contains_key(&node) {
            self.unchecked.insert(node);
        }
    }

    /// Marks all preassigned tasks for a retry.
    pub(crate) fn set_all_unchecked(&mut self) {
        self.unchecked.extend(self.preassigned.keys());
    }

    /// Marks all tasks of a spec for a retry.
    pub(crate) fn retry_spec(&mut self, spec: SpecKey) {
        self.set_all_unchecked();
        let groups = self.groups.keys().filter(|key| key.spec() == spec);
        self.ready.extend(groups);
    }

    /// Marks the preassigned tasks of a node as unschedulable.
    pub(crate) fn set_checked(&mut self, node: NodeId) {
        self.unchecked.remove(&node);
    }

    /// Returns the tasks that were cancelled before they were assigned.
    pub(crate) fn cancelled(&self) -> impl Iterator<Item = TaskId> {
        self.cancelled.iter().copied()
    }

    /// Returns all queued tasks.
    #[cfg(test)]
    pub(crate) fn tasks(&self) -> BTreeSet<TaskId> {
        let grouped = self.groups.values().flat_map(|group| &group.tasks);
        let preassigned = self.preassigned.values().flatten();
        grouped.chain(preassigned).chain(&self.cancelled).chain(self.pins.keys()).copied().collect()
    }

    fn retry(&mut self, task: &Task, wait: Option<Wait>, classes: &mut Classes) {
        match wait {
            Some(Wait::Node) => {
                let key = key_of(task, classes.id_of(task));
                if let Some(group) = self.groups.get_mut(&key) {
                    group.reason = None;
                    self.ready.insert(key);
                }
            }
            Some(Wait::Check(node)) => self.set_unchecked(node),
            Some(Wait::End | Wait::Operator) | None => {}
        }
    }

    fn insert(&mut self, task: &Task, wait: Wait, classes: &mut Classes) {
        match wait {
            Wait::Operator => {}
            Wait::End => {
                self.cancelled.insert(task.id);
            }
            Wait::Check(node) => {
                self.preassigned.entry(node).or_default().insert(task.id);
                self.unchecked.insert(node);
            }
            Wait::Node => {
                let key = key_of(task, classes.enter(task));
                let group = self.groups.entry(key).or_default();
                let is_new = group.tasks.insert(task.id);
                debug_assert!(is_new, "a task is queued once");
                group.reason = None;
                self.ready.insert(key);
            }
        }
    }

    fn remove(&mut self, task: &Task, wait: Wait, classes: &mut Classes) {
        match wait {
            Wait::Operator => {}
            Wait::End => {
                let was_queued = self.cancelled.remove(&task.id);
                debug_assert!(was_queued, "an unwanted task waits for its end");
            }
            Wait::Check(node) => self.remove_preassigned(node, task.id),
            Wait::Node => {
                if let Some(key) = self.last_removed_from.filter(|key| key.is_of(task))
                    && self.remove_from_group(key, task.id, classes)
                {
                    return;
                }

                let key = key_of(task, classes.id_of(task));
                let was_queued = self.remove_from_group(key, task.id, classes);
                debug_assert!(was_queued, "a task leaves the group that it entered");
                self.last_removed_from = Some(key);
            }
        }
    }

    fn remove_preassigned(&mut self, node: NodeId, task: TaskId) {
        debug_assert!(
            self.preassigned.get(&node).is_some_and(|tasks| tasks.contains(&task)),
            "a task waits for the node that it was made for"
        );

        let Some(tasks) = self.preassigned.get_mut(&node) else {
            return;
        };
        tasks.remove(&task);
        if tasks.is_empty() {
            self.preassigned.remove(&node);
            self.unchecked.remove(&node);
        }
    }

    /// Returns whether the task was in the group.
    fn remove_from_group(&mut self, key: GroupKey, task: TaskId, classes: &mut Classes) -> bool {
        let Some(group) = self.groups.get_mut(&key) else {
            return false;
        };
        if !group.tasks.remove(&task) {
            return false;
        }

        if group.tasks.is_empty() {
            self.groups.remove(&key);
            self.ready.remove(&key);
            if let Some(waiting) =
                classes.get_mut(key.class).and_then(|class| class.waiting.as_mut())
            {
                waiting.groups.remove(&key);
            }
        }
        classes.leave(key.class);
        true
    }
}

fn key_of(task: &Task, class: ClassId) -> GroupKey {
    GroupKey {
        priority: Reverse(Priority::of(&task.service_spec)),
        service: task.service_id,
        spec_version: task.spec_version,
        class,
    }
}

/// Whether two versions of a task belong to the same group.
fn is_same_group(old: &Task, new: &Task) -> bool {
    Arc::ptr_eq(&old.service_spec, &new.service_spec)
        && old.spec_version == new.spec_version
        && old.endpoint == new.endpoint
        && old.networks == new.networks
        && old.log_driver == new.log_driver
}
