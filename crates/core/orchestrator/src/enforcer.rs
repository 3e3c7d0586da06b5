//! Evicts tasks from nodes that no longer fit them: a label was taken away, a node came back with
//! less memory or without a device.
//!
//! Tasks that an update has yet to reach, or never will since it paused, are judged by the
//! constraints that they were made with as well: it replaces them in their turn. So are those of
//! jobs, which no update replaces.
//!
//! A service with a task per node gives a node up that does not satisfy its constraints: the
//! orchestrator tells its task to stop, and makes no other.
//!
//! A service that goes back to an earlier spec may come back to tasks of that spec which were
//! judged by another one when their node changed: they are looked at again.
//!
//! The task is told to stop, with the reason in its status. Its slot gets another like it, which
//! waits until this one has ended: two containers of a slot would run otherwise. (SwarmKit reports
//! the task as ended at once.) What stays on a drained node until its replacement runs has to fit
//! there too; a pause asks for nothing to be moved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use store::{Action, Change, Diff, Guard, Plan, State, Step};
use types::service::UpdateState;
use types::task::{EVICTED, TaskStatus};
use types::{
    Availability, GenericResource, Node, NodeId, Resources, Service, ServiceId, ServiceMode, Task,
    TaskSpec, TaskState, Timestamp,
};

use crate::budget::{Budget, Guarded};
use crate::fit;
use crate::service_view::ServiceView;
use crate::slot::age;
use crate::spec_diff::Difference;

/// Watches over tasks that have a node.
#[derive(Debug, Default)]
pub struct Enforcer {
    dirty: BTreeSet<NodeId>,
    /// Services that have another spec.
    services: BTreeSet<ServiceId>,
    /// Services of which an update may have yet to begin, until every node was looked at.
    recent: BTreeSet<ServiceId>,
    /// The tasks that the latest plan evicts, those that take their room, their nodes and their
    /// services: whatever moves one of them may have dropped an eviction.
    planned: Guarded,
    /// Nothing was looked at yet.
    fresh: bool,
}

impl Enforcer {
    /// A stage that has every node to look at.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        Self {
            fresh: !view.nodes().is_empty(),
            ..Self::default()
        }
    }

    /// Notes where to look again.
    pub fn observe(&mut self, change: &Change) {
        let planned = &self.planned;
        match change {
            Change::Node(Diff {
                old,
                new: Some(new),
            }) if old.as_ref().is_none_or(|old| offers_differ(old, new))
                || planned.nodes.contains(&new.id) =>
            {
                self.dirty.insert(new.id);
            }
            Change::Service(Diff {
                old: Some(old),
                new: Some(new),
            }) => {
                if old.spec_version != new.spec_version {
                    self.services.insert(new.id);
                }
                if planned.services.contains(&new.id) {
                    self.dirty.extend(&planned.nodes);
                }
            }
            Change::Task(diff) if planned.tasks.contains(&diff.latest().id) => {
                self.dirty.extend(diff.latest().node_id);
            }
            _ => {}
        }
    }

    /// What to change now.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        if std::mem::take(&mut self.fresh) {
            self.dirty.extend(demanding(view));
            // Who led before may have come no further than to write the spec.
            self.recent.extend(view.services().iter().map(|s| s.id));
        }
        let changed = std::mem::take(&mut self.services);
        for service in changed.iter().filter_map(|id| view.services().get(*id)) {
            self.dirty.extend(outgrown(view, service, now));
        }
        self.recent.extend(changed);
        let mut budget = Budget::new();
        while !budget.is_spent()
            && let Some(id) = self.dirty.pop_first()
        {
            let node = view.nodes().get(id);
            let judged = |n: &&Arc<Node>| n.spec.availability != Availability::Pause;
            if let Some(node) = node.filter(judged) {
                for eviction in evictions(view, node, &self.recent) {
                    budget.push(eviction.step(view, node, now));
                }
            }
        }
        let mut plan = budget.into_plan();
        self.planned = Guarded::by(&plan);
        if self.dirty.is_empty() {
            self.recent.clear();
        } else {
            plan.wake(now);
        }
        plan
    }
}

/// Nodes with tasks that ask something of them, read in one go.
fn demanding(view: &State) -> BTreeSet<NodeId> {
    let mut services: BTreeMap<ServiceId, bool> = BTreeMap::new();
    let asks = |spec: &TaskSpec| spec.placement.is_some() || spec.reservations().is_some();
    let mut found = BTreeSet::new();
    for task in view.tasks().iter() {
        let Some(node) = task.node_id else { continue };
        let asked = match task.service_id {
            Some(id) => *services.entry(id).or_insert_with(|| {
                let service = view.services().get(id);
                service.is_none_or(|s| asks(&s.spec.task))
            }),
            None => true,
        };
        if asked || asks(task.spec()) || !task.assigned_generic_resources.is_empty() {
            found.insert(node);
        }
    }
    found
}

/// Nodes that no longer satisfy the constraints of a service that has tasks there which are as its
/// present spec asks for, whichever version they were made from. What is not is left to its update,
/// unless its own constraints do not allow it there either: it stayed by those of a spec between.
fn outgrown<'a>(
    view: &'a State,
    service: &'a Arc<Service>,
    now: Timestamp,
) -> impl Iterator<Item = NodeId> + 'a {
    let spec = &service.spec.task;
    let asks = spec
        .placement
        .as_ref()
        .is_some_and(|p| !p.constraints.is_empty());
    let tasks = || view.tasks().of_service(service.id).filter(move |_| asks);
    let mut service_view = ServiceView::new(view, service, now);
    service_view.learn(tasks());
    tasks().filter(|t| t.is_active()).filter_map(move |t| {
        let node = view.nodes().get(t.node_id?)?;
        let waits = service_view.is_outdated(t) && fit::constraints_hold(node, t.spec());
        (!waits && !fit::constraints_hold(node, spec)).then_some(node.id)
    })
}

fn offers_differ(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.role != new.role
        || old.status.addr != new.status.addr
        || old.description != new.description
}

/// A task that does not fit where it is.
struct Eviction<'a> {
    task: &'a Arc<Task>,
    /// Older tasks that take the room it would need: should one of them end, it may stay.
    crowded_by: Vec<&'a Arc<Task>>,
}

/// The tasks that do not fit, when older tasks keep what they have. `recent` are services of which
/// an update may have yet to begin.
fn evictions<'a>(view: &'a State, node: &Node, recent: &BTreeSet<ServiceId>) -> Vec<Eviction<'a>> {
    let mut tasks: Vec<_> = view
        .tasks()
        .on_node(node.id)
        .filter(|t| t.is_active() && t.desired_state <= TaskState::Complete)
        .filter(|t| !t.is_unmanaged())
        .collect();
    tasks.sort_by_key(|t| age(t));
    let mut left = node.description.as_ref().map(|d| d.resources.clone());
    let mut kept = Vec::new();
    let mut evictions = Vec::new();
    for task in tasks {
        let service = task.service_id.and_then(|id| view.services().get(id));
        if service.is_some_and(|s| gives_up(s, node)) {
            continue;
        }
        let is_recent = service.is_some_and(|s| recent.contains(&s.id));
        let shares_room = |old: &Arc<Task>| old.node_id == task.node_id;
        let crowded_by = if !may_stay(service, task, node, is_recent) {
            Vec::new()
        } else if view.predecessor(task).is_some_and(shares_room) {
            continue;
        } else if left.as_mut().is_none_or(|left| take(left, task)) {
            kept.extend(Some(task).filter(|t| takes_room(t)));
            continue;
        } else {
            kept.clone()
        };
        evictions.push(Eviction { task, crowded_by });
    }
    evictions
}

/// Whether a service with a task per node wants none on this one, and stops what it has there.
fn gives_up(service: &Service, node: &Node) -> bool {
    let is_global = service.spec.mode == ServiceMode::Global;
    is_global && !fit::constraints_hold(node, &service.spec.task)
}

/// Whether the constraints of its service leave a task where it is, or what it was made with does
/// and its update is not over. That of a recent spec has yet to begin.
fn may_stay(service: Option<&Arc<Service>>, task: &Task, node: &Node, is_recent: bool) -> bool {
    let own = || fit::constraints_hold(node, task.spec());
    service.map_or_else(own, |service| {
        let status = service.update_status.as_ref().map(|s| s.state);
        let over = match status.unwrap_or_default() {
            UpdateState::Unknown => !is_recent,
            UpdateState::Completed | UpdateState::RollbackCompleted => true,
            _ => false,
        };
        // What runs something else was left by an update that went on over failures.
        let left = || Difference::between(&task.service_spec, &service.spec) == Difference::Hard;
        let counts = || service.spec.mode.is_job() || !over || left();
        fit::constraints_hold(node, &service.spec.task) || (own() && counts())
    })
}

fn takes_room(task: &Task) -> bool {
    task.spec().reservations().is_some() || !task.assigned_generic_resources.is_empty()
}

/// Takes what the task holds out of what is left, or takes nothing.
fn take(left: &mut Resources, task: &Task) -> bool {
    let mut next = left.clone();
    let spec: &TaskSpec = task.spec();
    if let Some(reserved) = spec.reservations() {
        next.nano_cpus -= reserved.nano_cpus;
        next.memory_bytes -= reserved.memory_bytes;
        let short = (reserved.nano_cpus > 0 && next.nano_cpus < 0)
            || (reserved.memory_bytes > 0 && next.memory_bytes < 0);
        if short {
            return false;
        }
    }
    let mut held = task.assigned_generic_resources.iter();
    let fits = held.all(|unit| take_generic(&mut next.generic, unit));
    if fits {
        *left = next;
    }
    fits
}

fn take_generic(left: &mut Vec<GenericResource>, unit: &GenericResource) -> bool {
    match unit {
        GenericResource::Named { .. } => {
            let place = left.iter().position(|have| have == unit);
            place.map(|at| left.remove(at)).is_some()
        }
        GenericResource::Discrete { kind, value } => left.iter_mut().any(|have| match have {
            GenericResource::Discrete { kind: k, value: v } if k == kind && *v >= *value => {
                *v -= value;
                true
            }
            _ => false,
        }),
    }
}

impl Eviction<'_> {
    fn step(&self, view: &State, node: &Node, now: Timestamp) -> Step {
        let task = self.task;
        debug_assert!(
            !task.is_unmanaged(),
            "a client's container is never evicted"
        );
        let service = task.service_id.and_then(|id| view.services().get(id));
        let guards = [Guard::task(task), Guard::node(node)].into_iter();
        let guards = guards.chain(service.map(|s| Guard::service(s)));
        let crowded_by = self.crowded_by.iter().map(|t| Guard::task(t));
        let status = TaskStatus {
            timestamp: now,
            err: EVICTED.into(),
            ..task.status.clone()
        };
        let report = Action::Report {
            task: task.id,
            status: Box::new(status),
        };
        let stop = Action::Desire {
            task: task.id,
            state: TaskState::Shutdown,
        };
        let evict = Action::Evict {
            task: task.id,
            cause: types::task::Eviction::NodeUnfit,
        };
        Step {
            guards: guards.chain(crowded_by).collect(),
            actions: [report, evict, stop].into_iter().collect(),
        }
    }
}
