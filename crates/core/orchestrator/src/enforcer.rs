//! The constraint enforcer: evicts tasks from nodes that no longer fit them, for example because a
//! label was removed, or a node returned with less memory or without a device.
//!
//! - A task that an update has not reached yet may stay if its node satisfies the task's original
//!   constraints, because the update will replace it. Tasks of paused updates and of jobs may stay
//!   on the same condition.
//! - For a global service, the orchestrator stops the task on a node that violates the constraints.
//! - A rollback can make tasks current again that were checked against a different spec when their
//!   node changed, so they are checked again.
//! - A task that stays on a drained node until its replacement runs must still fit there. Nothing
//!   is evicted from a paused node.
//! - Tasks that [share a network namespace](crate::shared_networks) are kept on one node.
//!
//! An eviction sets the desired state to `Shutdown` and records the reason. The replacement waits
//! until the task has ended, or the slot would run two containers. (SwarmKit reports the task as
//! ended immediately.)

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Change, Diff, Guard, Plan, State, Step};
use types::service::UpdateState;
use types::task::{EVICTED, TaskStatus};
use types::{
    Availability, GenericResource, Node, NodeId, Resources, Service, ServiceId, ServiceMode, Task,
    TaskSpec, TaskState, Timestamp,
};

use crate::budget::{Budget, Guarded};
use crate::node_fit;
use crate::service_view::ServiceView;
use crate::shared_networks::{SEPARATED, SharedNetworks};
use crate::slot::age;
use crate::spec_diff::Difference;

/// The stage that evicts tasks from nodes that no longer fit them.
#[derive(Debug, Default)]
pub struct Enforcer {
    dirty: BTreeSet<NodeId>,
    /// Services whose spec has changed.
    services: BTreeSet<ServiceId>,
    /// Services whose update may not have started yet. Cleared once every node is checked.
    recent: BTreeSet<ServiceId>,
    /// The guards of the latest plan. A change to one of them may have dropped an eviction.
    planned: Guarded,
    /// Whether the first plan is still to come.
    fresh: bool,
    shared_networks: SharedNetworks,
}

impl Enforcer {
    /// Creates the stage. Its first plan checks every node.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        Self {
            fresh: !view.nodes().is_empty(),
            shared_networks: SharedNetworks::new(view),
            ..Self::default()
        }
    }

    /// Marks the nodes and services that a change affects.
    pub fn observe(&mut self, change: &Change) {
        self.shared_networks.observe(change);
        let planned = &self.planned;
        match change {
            Change::Node(Diff { old, new: Some(new) })
                if old.as_ref().is_none_or(|old| eligibility_changed(old, new))
                    || planned.nodes.contains(&new.id) =>
            {
                self.dirty.insert(new.id);
            }
            Change::Service(Diff { old: Some(old), new: Some(new) }) => {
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

    /// Plans the evictions for the marked nodes.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        if std::mem::take(&mut self.fresh) {
            self.dirty.extend(nodes_with_requirements(view));
            // The previous leader may have stored a spec without starting its update.
            self.recent.extend(view.services().iter().map(|s| s.id));
        }
        let changed = std::mem::take(&mut self.services);
        for service in changed.iter().filter_map(|id| view.services().get(*id)) {
            self.dirty.extend(violating_nodes(view, service, now));
        }
        self.recent.extend(changed);
        let mut budget = Budget::new();
        while !budget.is_spent()
            && let Some(id) = self.dirty.pop_first()
        {
            let node = view.nodes().get(id);
            let is_enforced = |n: &&Arc<Node>| n.spec.availability != Availability::Pause;
            if let Some(node) = node.filter(is_enforced) {
                for eviction in evictions(view, node, &self.recent) {
                    budget.push(eviction.step(view, node, EVICTED, now));
                }
            }
        }
        for (task, node) in self.shared_networks.misplaced(view) {
            let crowded_by = Vec::new();
            budget.push(Eviction { task, crowded_by }.step(view, node, SEPARATED, now));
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

/// Returns the nodes that have tasks with placement or resource requirements, in one scan.
fn nodes_with_requirements(view: &State) -> BTreeSet<NodeId> {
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

/// Returns the nodes that violate a service's constraints and run up-to-date tasks of it. An
/// outdated task is left to the update, unless the node violates its own constraints too, which
/// means that only an intermediate spec allowed it there.
fn violating_nodes<'a>(
    view: &'a State,
    service: &'a Arc<Service>,
    now: Timestamp,
) -> impl Iterator<Item = NodeId> + 'a {
    let spec = &service.spec.task;
    let asks = spec.placement.as_ref().is_some_and(|p| !p.constraints.is_empty());
    let tasks = || view.tasks().of_service(service.id).filter(move |_| asks);
    let mut service_view = ServiceView::new(view, service, now);
    service_view.cache_differences(tasks());
    tasks().filter(|t| t.is_active()).filter_map(move |t| {
        let node = view.nodes().get(t.node_id?)?;
        let waits = service_view.is_outdated(t) && node_fit::constraints_hold(node, t.spec());
        (!waits && !node_fit::constraints_hold(node, spec)).then_some(node.id)
    })
}

pub(crate) fn eligibility_changed(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.role != new.role
        || old.status.addr != new.status.addr
        || old.description != new.description
}

/// A task that no longer fits its node.
struct Eviction<'a> {
    task: &'a Arc<Task>,
    /// The older tasks that hold the resources which `task` needs. They guard the eviction, because
    /// `task` may fit if one of them ends.
    crowded_by: Vec<&'a Arc<Task>>,
}

/// Returns the tasks to evict from a node; older tasks keep their resources. `recent` lists the
/// services whose update may not have started yet.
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
        if service.is_some_and(|s| is_stopped_by_orchestrator(s, node)) {
            continue;
        }
        let is_recent = service.is_some_and(|s| recent.contains(&s.id));
        let shares_node = |old: &Arc<Task>| old.node_id == task.node_id;
        let crowded_by = if !may_stay(service, task, node, is_recent) {
            Vec::new()
        } else if view.predecessor(task).is_some_and(shares_node) {
            continue;
        } else if left.as_mut().is_none_or(|left| take(left, task)) {
            kept.extend(Some(task).filter(|t| reserves_resources(t)));
            continue;
        } else {
            kept.clone()
        };
        evictions.push(Eviction { task, crowded_by });
    }
    evictions
}

/// Whether the orchestrator stops this global service's task on the node anyway.
fn is_stopped_by_orchestrator(service: &Service, node: &Node) -> bool {
    let is_global = service.spec.mode == ServiceMode::Global;
    is_global && !node_fit::constraints_hold(node, &service.spec.task)
}

/// Whether the node satisfies the service's constraints, or the task's own constraints while the
/// update is unfinished. `is_recent` means that the update may not have started.
fn may_stay(service: Option<&Arc<Service>>, task: &Task, node: &Node, is_recent: bool) -> bool {
    let own = || node_fit::constraints_hold(node, task.spec());
    service.map_or_else(own, |service| {
        let status = service.update_status.as_ref().map(|s| s.state);
        let over = match status.unwrap_or_default() {
            UpdateState::Unknown => !is_recent,
            UpdateState::Completed | UpdateState::RollbackCompleted => true,
            _ => false,
        };
        // An update with failure action `continue` can complete and leave outdated tasks behind.
        let left = || Difference::between(&task.service_spec, &service.spec) == Difference::Hard;
        let counts = || service.spec.mode.is_job() || !over || left();
        node_fit::constraints_hold(node, &service.spec.task) || (own() && counts())
    })
}

fn reserves_resources(task: &Task) -> bool {
    task.spec().reservations().is_some() || !task.assigned_generic_resources.is_empty()
}

/// Subtracts the task's resources from `left`. Returns false, and changes nothing, if they do not
/// fit.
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
    let fits = required_units(task).all(|unit| take_generic(&mut next.generic, &unit));
    if fits {
        *left = next;
    }
    fits
}

/// Returns a task's named units, and its largest count of each other kind. The scheduler requires
/// no more than that, so the sum of repeated reservations may exceed what the node has.
fn required_units(task: &Task) -> impl Iterator<Item = GenericResource> {
    let held = task.assigned_generic_resources.iter().cloned();
    let (named, counted): (Vec<_>, Vec<_>) =
        held.partition(|unit| matches!(unit, GenericResource::Named { .. }));
    let largest =
        |(kind, value): (&str, i64)| GenericResource::Discrete { kind: kind.to_owned(), value };
    let counted = types::resources::required_by_kind(&counted).into_iter();
    let counted: Vec<_> = counted.map(largest).collect();
    named.into_iter().chain(counted)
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
    fn step(&self, view: &State, node: &Node, why: &str, now: Timestamp) -> Step {
        let task = self.task;
        debug_assert!(!task.is_unmanaged(), "a client's container is never evicted");
        let service = task.service_id.and_then(|id| view.services().get(id));
        let guards = [Guard::task(task), Guard::node(node)].into_iter();
        let guards = guards.chain(service.map(|s| Guard::service(s)));
        let crowded_by = self.crowded_by.iter().map(|t| Guard::task(t));
        let status = TaskStatus { timestamp: now, err: why.into(), ..task.status.clone() };
        let report = Action::Report { task: task.id, status: Box::new(status) };
        let stop = Action::Desire { task: task.id, state: TaskState::Shutdown };
        let evict = Action::Evict { task: task.id, cause: types::task::Eviction::NodeUnfit };
        Step {
            guards: guards.chain(crowded_by).collect(),
            actions: [report, evict, stop].into_iter().collect(),
        }
    }
}
