//! Tracks which assignments a node has received, and builds its next message.
//!
//! Only IDs are kept. Each message is built from the latest committed state, so a slow node costs a
//! set of IDs rather than a queue of messages.
//!
//! The first message of a stream is complete. After that, [`AssignmentSet::mark`] collects the
//! tasks that change, and each message carries only those. A secret or config is sent before the
//! first task that uses it, and removed after the last one. See `design/dispatcher.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::assignment::Order;
use types::task::{ResourceKind, Task};
use types::{NodeId, TaskId, TaskState, Timestamp};

use crate::first_start::{mark_co_writers, mark_first_start};
use crate::input::{AssignmentChange, AssignmentKind, Assignments, Item, ItemId, StreamId};
use crate::limits::ASSIGNMENTS_TASKS_MAX;
use crate::repairs::RepairableSpecs;

/// The part of a task's assignment that is out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dirty {
    /// The node has reported the task's end, so only its secrets and configs are released.
    Dependencies,
    /// The task itself must be sent.
    Task,
}

/// The assignments stream of one session.
#[derive(Debug)]
pub(crate) struct AssignmentSet {
    pub(crate) stream: StreamId,
    /// A message waits in the stream's queue.
    pub(crate) busy: bool,
    pub(crate) last_sent_at: Timestamp,
    /// The number of the last message, or zero before the first.
    sequence: u64,
    /// The tasks that were sent to the node.
    sent: BTreeSet<TaskId>,
    dirty: BTreeMap<TaskId, Dirty>,
    /// The live tasks that use each secret or config.
    users: BTreeMap<ItemId, BTreeSet<TaskId>>,
    /// The inverse of `users`. Tasks without dependencies have no entry.
    uses: BTreeMap<TaskId, Vec<ItemId>>,
}

/// Changes of one message, in the order they are sent.
#[derive(Default)]
struct Message {
    /// The secrets and configs that the node does not have yet.
    new_dependencies: Vec<AssignmentChange>,
    tasks: Vec<AssignmentChange>,
    /// The secrets and configs that lost their last user. A later task may acquire one again.
    released: BTreeSet<ItemId>,
    repairable: RepairableSpecs,
}

impl AssignmentSet {
    /// A stream on which nothing was sent.
    pub(crate) fn new(stream: StreamId) -> Self {
        Self {
            stream,
            busy: false,
            last_sent_at: Timestamp::ZERO,
            sequence: 0,
            sent: BTreeSet::new(),
            dirty: BTreeMap::new(),
            users: BTreeMap::new(),
            uses: BTreeMap::new(),
        }
    }

    /// Marks a changed task, and returns whether it needs a message.
    pub(crate) fn mark(&mut self, old: Option<&Task>, new: Option<&Task>) -> bool {
        let Some(id) = new.or(old).map(|t| t.id) else {
            return false;
        };
        let Some(outdated) = outdated_part(old, new) else {
            return false;
        };

        // There is nothing to remove or release if the node never received it.
        if new.is_none() && !self.sent.contains(&id) && !self.dirty.contains_key(&id) {
            return false;
        }
        if outdated == Dirty::Dependencies && !self.uses.contains_key(&id) {
            return false;
        }

        let entry = self.dirty.entry(id).or_insert(outdated);
        *entry = (*entry).max(outdated);
        true
    }

    /// Marks every task of the node.
    pub(crate) fn mark_all(&mut self, view: &State, node: NodeId) {
        let stored = view.tasks().on_node(node).map(|t| t.id);
        let task_ids: Vec<_> = stored.chain(self.sent.iter().copied()).collect();
        self.dirty.extend(task_ids.into_iter().map(|id| (id, Dirty::Task)));
    }

    /// Whether there is something to send.
    pub(crate) fn is_dirty(&self) -> bool {
        self.sequence == 0 || !self.dirty.is_empty()
    }

    /// Builds the next message, or returns `None` if the node is up to date.
    pub(crate) fn next_message(&mut self, view: &State, node: NodeId) -> Option<Assignments> {
        let mut message = Message::default();
        let kind = if self.sequence == 0 {
            self.dirty.clear();
            for task in view.tasks().on_node(node).filter(|t| is_for_node(t)) {
                self.send_task(view, task, &mut message);
            }
            AssignmentKind::Complete
        } else {
            while message.is_empty(&self.users) {
                if self.dirty.is_empty() {
                    return None;
                }
                self.add_dirty_tasks(view, node, &mut message);
            }
            AssignmentKind::Incremental
        };

        debug_assert_eq!(
            self.users.is_empty(),
            self.uses.is_empty(),
            "a secret or config is held as long as a task uses it"
        );
        debug_assert!(
            self.uses.len() <= self.sent.len(),
            "only tasks that the node was told hold anything"
        );

        let applies_to = self.sequence;
        self.sequence += 1;
        Some(Assignments {
            kind,
            applies_to,
            results_in: self.sequence,
            changes: message.finish(&self.users),
        })
    }

    fn add_dirty_tasks(&mut self, view: &State, node: NodeId, message: &mut Message) {
        for _ in 0..ASSIGNMENTS_TASKS_MAX {
            let Some((id, outdated)) = self.dirty.pop_first() else {
                break;
            };

            let task =
                view.tasks().get(id).filter(|task| task.node_id == Some(node) && is_for_node(task));
            match task {
                Some(task) if outdated == Dirty::Task || !self.sent.contains(&id) => {
                    self.send_task(view, task, message);
                }
                Some(task) => self.sync_dependencies(view, task, message),
                None if self.sent.remove(&id) => {
                    self.release_dependencies(id, message);
                    message.tasks.push(AssignmentChange::Remove(ItemId::Task(id)));
                }
                None => {}
            }
        }
    }

    fn send_task(&mut self, view: &State, task: &Arc<Task>, message: &mut Message) {
        self.sync_dependencies(view, task, message);
        debug_assert!(is_for_node(task), "a node sees only what was committed to it");
        self.sent.insert(task.id);
        let sent = prepare_for_agent(view, task, &mut message.repairable);
        message.tasks.push(AssignmentChange::Update(Item::Task(sent)));
    }

    /// Acquires the dependencies of an active task, or releases those of a finished one.
    fn sync_dependencies(&mut self, view: &State, task: &Task, message: &mut Message) {
        if !task.is_active() {
            self.release_dependencies(task.id, message);
            return;
        }
        if self.uses.contains_key(&task.id) {
            return;
        }

        let mut held = Vec::new();
        for dependency in dependencies(task) {
            // Skip a missing secret or config. The node reports the error.
            let Some(item) = lookup(view, dependency) else {
                continue;
            };

            let users = self.users.entry(dependency).or_default();
            if users.is_empty() {
                message.new_dependencies.push(AssignmentChange::Update(item));
            }
            users.insert(task.id);
            held.push(dependency);
        }

        if !held.is_empty() {
            self.uses.insert(task.id, held);
        }
    }

    fn release_dependencies(&mut self, id: TaskId, message: &mut Message) {
        for dependency in self.uses.remove(&id).into_iter().flatten() {
            let Some(users) = self.users.get_mut(&dependency) else {
                continue;
            };

            let was_user = users.remove(&id);
            debug_assert!(was_user, "users and uses are each other's reverse");
            if users.is_empty() {
                self.users.remove(&dependency);
                message.released.insert(dependency);
            }
        }
    }
}

/// Tells the node which volumes it must not create.
fn mark_required_volumes(view: &State, task: &Task, sent: &mut Arc<Task>) {
    for source in volume_claims::must_exist(view, task) {
        Order::RequireVolume(source).add_to(sent);
    }
    for source in volume_claims::recovered_mounts(view, &task.service_spec) {
        Order::UseSingleCopy(source).add_to(sent);
    }

    let names = volume_claims::required_image_volumes(view, task);
    if !names.is_empty() {
        Order::RequireImageVolumes(&names).add_to(sent);
    }
}

/// Gives a stopping task the grace period that applies now, which a service update may have
/// changed.
fn update_stop_grace_period(view: &State, task: &Task, sent: &mut Arc<Task>) {
    let is_stopping = task.desired_state >= TaskState::Shutdown && task.is_active();
    if !is_stopping {
        return;
    }
    let Some(service) = task.service_id.and_then(|id| view.services().get(id)) else {
        return;
    };

    let grace = task.stop_grace_period(&service.spec);
    if grace != task.spec().stop_grace_period() {
        let spec = Arc::make_mut(&mut Arc::make_mut(sent).service_spec);
        if let Some(container) = spec.task.container_mut() {
            container.stop_grace_period = Some(grace);
        }
    }
}

/// Gives the address of localhost to the ports in mode host that are open only there.
fn limit_host_ports(view: &State, task: &Task, sent: &mut Arc<Task>) {
    if let Some(ports) = overlay::host_ports::assigned(view, task)
        && task.endpoint.as_ref().is_some_and(|endpoint| endpoint.ports != ports)
        && let Some(endpoint) = &mut Arc::make_mut(sent).endpoint
    {
        Arc::make_mut(endpoint).ports = ports;
    }
}

/// Returns the task as its agent receives it. The task is copied only if it must be adjusted.
fn prepare_for_agent(
    view: &State,
    task: &Arc<Task>,
    repairable: &mut RepairableSpecs,
) -> Arc<Task> {
    let mut sent = repairable.mark(view, task);
    update_stop_grace_period(view, task, &mut sent);
    mark_required_volumes(view, task, &mut sent);
    crate::stock_engines::restore_binds(view, task, &mut sent);
    crate::image_volumes::keep_by_default(view, &mut sent);
    members::add_identity(view, &mut sent);
    crate::image_fallback::mark_image_fallback(view, &mut sent);
    crate::failover::mark_failover(view, &mut sent);
    mark_first_start(view, &mut sent);
    mark_co_writers(view, &mut sent);
    limit_host_ports(view, task, &mut sent);
    crate::copies::rank_below_production(view, &mut sent);
    sent
}

impl Message {
    fn is_empty(&self, users: &BTreeMap<ItemId, BTreeSet<TaskId>>) -> bool {
        self.new_dependencies.is_empty()
            && self.tasks.is_empty()
            && self.released.iter().all(|id| users.contains_key(id))
    }

    /// Orders the changes: new dependencies, then tasks, then the removal of unused dependencies.
    fn finish(self, users: &BTreeMap<ItemId, BTreeSet<TaskId>>) -> Vec<AssignmentChange> {
        let unused = self.released.into_iter().filter(|id| !users.contains_key(id));
        let mut changes = self.new_dependencies;
        changes.extend(self.tasks);
        changes.extend(unused.map(AssignmentChange::Remove));
        changes
    }
}

/// Whether the node may see the task: the scheduler has committed it there.
fn is_for_node(task: &Task) -> bool {
    task.status.state >= TaskState::Assigned && !task.is_attachment()
}

/// Returns the part of the assignment that a task change invalidates, if any.
fn outdated_part(old: Option<&Task>, new: Option<&Task>) -> Option<Dirty> {
    let Some(new) = new else {
        return Some(Dirty::Task);
    };
    if !is_for_node(new) {
        return None;
    }
    let Some(old) = old else {
        return Some(Dirty::Task);
    };

    let ended = !old.status.state.is_terminal() && new.status.state.is_terminal();
    // Managers set this state, so the node must learn of it and stop the task.
    let orphaned = new.status.state == TaskState::Orphaned;
    if new.status.state == TaskState::Assigned
        || (ended && orphaned)
        || !is_same_assignment(old, new)
    {
        Some(Dirty::Task)
    } else {
        ended.then_some(Dirty::Dependencies)
    }
}

/// Whether two versions of a task are identical from the agent's point of view.
fn is_same_assignment(old: &Task, new: &Task) -> bool {
    let same_spec = std::sync::Arc::ptr_eq(&old.service_spec, &new.service_spec)
        || old.service_spec == new.service_spec;
    same_spec
        && old.desired_state == new.desired_state
        && old.annotations == new.annotations
        && old.networks == new.networks
        && old.endpoint == new.endpoint
        && old.log_driver == new.log_driver
        && old.assigned_generic_resources == new.assigned_generic_resources
        && old.volumes == new.volumes
}

/// Secrets and configs a task may read, each once.
fn dependencies(task: &Task) -> BTreeSet<ItemId> {
    let spec = task.spec();
    let container = spec.container();
    let secrets = container.into_iter().flat_map(|c| &c.secrets);
    let configs = container.into_iter().flat_map(|c| &c.configs);
    let listed = spec.resource_references.iter().filter_map(|reference| match reference.kind {
        ResourceKind::Secret => reference.resource_id.parse().ok().map(ItemId::Secret),
        ResourceKind::Config => reference.resource_id.parse().ok().map(ItemId::Config),
        ResourceKind::Task | ResourceKind::Volume => None,
    });

    secrets
        .map(|reference| ItemId::Secret(reference.secret_id))
        .chain(configs.map(|reference| ItemId::Config(reference.config_id)))
        .chain(listed)
        .collect()
}

fn lookup(view: &State, id: ItemId) -> Option<Item> {
    match id {
        ItemId::Secret(id) => view.secrets().get(id).cloned().map(Item::Secret),
        ItemId::Config(id) => view.configs().get(id).cloned().map(Item::Config),
        ItemId::Task(id) => view.tasks().get(id).cloned().map(Item::Task),
    }
}
