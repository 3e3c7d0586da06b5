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
//! - Tasks that have not started [leave an impaired node](crate::impaired_nodes).
//! - A task is replaced if its [ports in mode host](overlay::host_ports) contradict the firewall.
//!
//! An eviction sets the desired state to `Shutdown` and records the reason. The replacement waits
//! until the task has ended, or the slot would run two containers. (SwarmKit reports the task as
//! ended immediately.) See "Eviction" in `design/orchestration.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Change, Diff, Guard, Plan, State, Step};
use members::Purpose;
use spec_diff::Difference;
use types::service::UpdateState;
use types::task::{EVICTED, LEFT_IMPAIRED_NODE, TaskStatus};
use types::{
    Availability, GenericResource, Node, NodeId, Resources, Service, ServiceId, ServiceMode, Task,
    TaskSpec, TaskState, Timestamp,
};

use crate::budget::{Budget, Guarded};
use crate::impaired_nodes::ImpairedNodes;
use crate::node_fit;
use crate::service_view::ServiceView;
use crate::shared_networks::{SEPARATED, SharedNetworks};
use crate::slot::age;

/// The status of a task that makes way for one whose ports follow the firewall.
const FIREWALL_CHANGED: &str = "the firewall of its node now opens or closes one of its ports";

/// The stage that evicts tasks from nodes that no longer fit them.
#[derive(Debug, Default)]
pub struct Enforcer {
    /// The nodes whose tasks must be checked.
    dirty_nodes: BTreeSet<NodeId>,
    /// The nodes with a member of a set to evict. Any change may give that member its turn.
    nodes_with_members: BTreeSet<NodeId>,
    /// Services whose spec has changed.
    services: BTreeSet<ServiceId>,
    /// Services whose update may not have started yet. Cleared once every node is checked.
    recent: BTreeSet<ServiceId>,
    /// The guards of the latest plan. A change to one of them may have dropped an eviction.
    planned: Guarded,
    /// Whether the first plan is still to come.
    is_first_plan: bool,
    shared_networks: SharedNetworks,
    impaired_nodes: ImpairedNodes,
}

impl Enforcer {
    /// Creates the stage. Its first plan checks every node.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        Self {
            is_first_plan: !view.nodes().is_empty(),
            shared_networks: SharedNetworks::new(view),
            impaired_nodes: ImpairedNodes::new(view),
            ..Self::default()
        }
    }

    /// Marks the nodes and services that a change affects.
    pub fn observe(&mut self, change: &Change) {
        self.shared_networks.observe(change);
        self.impaired_nodes.observe(change);

        let planned = &self.planned;
        match change {
            Change::Node(Diff { old, new: Some(new) })
                if old.as_ref().is_none_or(|old| eligibility_changed(old, new))
                    || planned.nodes.contains(&new.id) =>
            {
                self.dirty_nodes.insert(new.id);
            }
            Change::Service(Diff { old: Some(old), new: Some(new) }) => {
                if old.spec_version != new.spec_version {
                    self.services.insert(new.id);
                }
                if planned.services.contains(&new.id) {
                    self.dirty_nodes.extend(&planned.nodes);
                }
            }
            // A firewall may have changed since a task that reports its ports was assigned.
            Change::Task(diff)
                if planned.tasks.contains(&diff.latest().id)
                    || !diff.latest().status.ports.is_empty() =>
            {
                self.dirty_nodes.extend(diff.latest().node_id);
            }
            _ => {}
        }
    }

    /// Plans the evictions for the marked nodes.
    pub fn plan(&mut self, view: &State, now: Timestamp) -> Plan {
        if std::mem::take(&mut self.is_first_plan) {
            self.dirty_nodes.extend(nodes_with_requirements(view));
            // The previous leader may have stored a spec without starting its update.
            self.recent.extend(view.services().iter().map(|service| service.id));
        }
        let changed = std::mem::take(&mut self.services);
        for service in changed.iter().filter_map(|id| view.services().get(*id)) {
            self.dirty_nodes.extend(violating_nodes(view, service, now));
            self.dirty_nodes.extend(nodes_with_host_ports(view, service));
        }
        self.recent.extend(changed);
        self.dirty_nodes.append(&mut self.nodes_with_members);

        let mut budget = Budget::new();
        let mut retry_times = Vec::new();
        while !budget.is_spent()
            && let Some(id) = self.dirty_nodes.pop_first()
        {
            if let Some(node) = view.nodes().get(id)
                && node.spec.availability != Availability::Pause
            {
                for eviction in find_evictions(view, node, &self.recent) {
                    let is_rebound = must_bind_again(view, eviction.task);
                    let reason = if is_rebound { FIREWALL_CHANGED } else { EVICTED };
                    let mut step = eviction.step(view, node, reason, now);
                    if members::Set::of_task(view, eviction.task).is_some() {
                        self.nodes_with_members.insert(id);
                    }
                    match members::may_stop(view, eviction.task, Purpose::Drain, now) {
                        Ok(permit) => {
                            step.guards.extend(permit.guards);
                            budget.push(step);
                        }
                        Err(wait) => retry_times.extend(wait.retry_at),
                    }
                }
            }
        }

        for (task, node) in self.shared_networks.misplaced(view) {
            let eviction = Eviction { task, crowded_by: Vec::new() };
            budget.push(eviction.step(view, node, SEPARATED, now));
        }

        let departures = self.impaired_nodes.departures(view, now);
        retry_times.extend(departures.next_at);
        for (task, node) in departures.due {
            // The applied steps cause the next plan, which finds the remaining tasks.
            if budget.is_spent() {
                break;
            }
            let eviction = Eviction { task, crowded_by: Vec::new() };
            budget.push(eviction.step(view, node, LEFT_IMPAIRED_NODE, now));
        }

        let mut plan = budget.into_plan();
        retry_times.into_iter().for_each(|at| plan.wake(at));
        self.planned = Guarded::by(&plan);
        if self.dirty_nodes.is_empty() {
            self.recent.clear();
        } else {
            plan.wake(now);
        }
        plan
    }
}

/// Returns the nodes that have tasks with placement, resource or port requirements, in one scan.
fn nodes_with_requirements(view: &State) -> BTreeSet<NodeId> {
    let mut by_service: BTreeMap<ServiceId, bool> = BTreeMap::new();
    let has_requirements =
        |spec: &TaskSpec| spec.placement.is_some() || spec.reservations().is_some();

    let mut nodes = BTreeSet::new();
    for task in view.tasks().iter() {
        let Some(node) = task.node_id else { continue };
        let service_has_requirements = match task.service_id {
            Some(id) => *by_service.entry(id).or_insert_with(|| {
                let service = view.services().get(id);
                service.is_none_or(|service| has_requirements(&service.spec.task))
            }),
            None => true,
        };
        if service_has_requirements
            || has_requirements(task.spec())
            || !task.assigned_generic_resources.is_empty()
            || !task.status.ports.is_empty()
        {
            nodes.insert(node);
        }
    }
    nodes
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
    let has_constraints =
        spec.placement.as_ref().is_some_and(|placement| !placement.constraints.is_empty());
    let tasks: Vec<_> =
        if has_constraints { view.tasks().of_service(service.id).collect() } else { Vec::new() };

    let mut service_view = ServiceView::new(view, service, now);
    service_view.cache_differences(tasks.iter().copied());

    tasks.into_iter().filter(|task| task.is_active()).filter_map(move |task| {
        let node = view.nodes().get(task.node_id?)?;
        let is_left_to_update =
            service_view.is_outdated(task) && node_fit::constraints_hold(node, task.spec());
        (!is_left_to_update && !node_fit::constraints_hold(node, spec)).then_some(node.id)
    })
}

/// Returns the nodes on which a service has bound ports, if it leaves any of them to the defaults,
/// or did so before its last change.
fn nodes_with_host_ports(view: &State, service: &Service) -> Vec<NodeId> {
    let mut specs = service.previous_spec.iter().chain([&service.spec]);
    if !specs.any(|spec| overlay::reach::has_defaults(spec)) {
        return Vec::new();
    }

    let tasks = view.tasks().of_service(service.id);
    tasks.filter(|task| !task.status.ports.is_empty()).filter_map(|task| task.node_id).collect()
}

/// A job is not interrupted, because it could not continue.
fn must_bind_again(view: &State, task: &Task) -> bool {
    !task.service_spec.mode.is_job() && overlay::host_ports::contradicts_firewall(view, task)
}

/// Whether a node has changed in a way that constraints or reservations can depend on.
pub(crate) fn eligibility_changed(old: &Node, new: &Node) -> bool {
    old.spec != new.spec
        || old.reboot.maintenance != new.reboot.maintenance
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
fn find_evictions<'a>(
    view: &'a State,
    node: &Node,
    recent: &BTreeSet<ServiceId>,
) -> Vec<Eviction<'a>> {
    let mut tasks: Vec<_> = view
        .tasks()
        .on_node(node.id)
        .filter(|task| task.is_active() && task.desired_state <= TaskState::Complete)
        .filter(|task| !task.is_unmanaged())
        .collect();
    tasks.sort_by_key(|task| age(task));

    // The tasks may have been placed before the ratio was lowered.
    let overcommit = view.highest_overcommit();
    let mut available =
        node.description.as_ref().map(|description| overcommit.reservable(&description.resources));
    let mut resource_holders = Vec::new();
    let mut evictions = Vec::new();
    for task in tasks {
        let service = task.service_id.and_then(|id| view.services().get(id));
        if service.is_some_and(|service| is_stopped_by_orchestrator(service, node)) {
            continue;
        }

        let is_recent = service.is_some_and(|service| recent.contains(&service.id));
        if !may_stay(service, task, node, is_recent) || must_bind_again(view, task) {
            evictions.push(Eviction { task, crowded_by: Vec::new() });
            continue;
        }

        // A standby takes over the resources of its predecessor on the same node.
        if view.predecessor(task).is_some_and(|old| old.node_id == task.node_id) {
            continue;
        }

        let fits = available.as_mut().is_none_or(|available| try_reserve(available, task));
        if !fits {
            evictions.push(Eviction { task, crowded_by: resource_holders.clone() });
        } else if reserves_resources(task) {
            resource_holders.push(task);
        }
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
    let Some(service) = service else {
        return node_fit::constraints_hold(node, task.spec());
    };
    if node_fit::constraints_hold(node, &service.spec.task) {
        return true;
    }
    if !node_fit::constraints_hold(node, task.spec()) {
        return false;
    }

    let update_state = service.update_status.as_ref().map(|status| status.state);
    let is_update_over = match update_state.unwrap_or_default() {
        UpdateState::Unknown => !is_recent,
        UpdateState::Completed | UpdateState::RollbackCompleted => true,
        _ => false,
    };
    if service.spec.mode.is_job() || !is_update_over {
        return true;
    }

    // An update with failure action `continue` can complete and leave outdated tasks behind.
    Difference::between(&task.service_spec, &service.spec) == Difference::Hard
}

fn reserves_resources(task: &Task) -> bool {
    task.spec().reservations().is_some() || !task.assigned_generic_resources.is_empty()
}

/// Subtracts the task's resources from `available`. Returns false, and changes nothing, if they do
/// not fit.
fn try_reserve(available: &mut Resources, task: &Task) -> bool {
    let mut remaining = available.clone();
    if let Some(reserved) = task.spec().reservations() {
        remaining.nano_cpus -= reserved.nano_cpus;
        remaining.memory_bytes -= reserved.memory_bytes;
        let is_short = (reserved.nano_cpus > 0 && remaining.nano_cpus < 0)
            || (reserved.memory_bytes > 0 && remaining.memory_bytes < 0);
        if is_short {
            return false;
        }
    }

    let fits = required_units(task).all(|unit| try_reserve_generic(&mut remaining.generic, &unit));
    if fits {
        *available = remaining;
    }
    fits
}

/// Returns a task's named units, and its largest count of each other kind. The scheduler requires
/// no more than that, so the sum of repeated reservations may exceed what the node has.
fn required_units(task: &Task) -> impl Iterator<Item = GenericResource> {
    let held = task.assigned_generic_resources.iter().cloned();
    let (named, counted): (Vec<_>, Vec<_>) =
        held.partition(|unit| matches!(unit, GenericResource::Named { .. }));

    let largest_counts: Vec<_> = types::resources::required_by_kind(&counted)
        .into_iter()
        .map(|(kind, value)| GenericResource::Discrete { kind: kind.to_owned(), value })
        .collect();
    named.into_iter().chain(largest_counts)
}

fn try_reserve_generic(available: &mut Vec<GenericResource>, unit: &GenericResource) -> bool {
    match unit {
        GenericResource::Named { .. } => {
            let Some(index) = available.iter().position(|offered| offered == unit) else {
                return false;
            };
            available.remove(index);
            true
        }
        GenericResource::Discrete { kind: needed_kind, value: needed } => {
            for offered in available {
                if let GenericResource::Discrete { kind, value } = offered
                    && kind == needed_kind
                    && *value >= *needed
                {
                    *value -= needed;
                    return true;
                }
            }
            false
        }
    }
}

impl Eviction<'_> {
    fn step(&self, view: &State, node: &Node, reason: &str, now: Timestamp) -> Step {
        let task = self.task;
        debug_assert!(!task.is_unmanaged(), "a client's container is never evicted");

        let service = task.service_id.and_then(|id| view.services().get(id));
        let guards = [Guard::task(task), Guard::node(node)]
            .into_iter()
            .chain(service.map(|service| Guard::service(service)))
            .chain(self.crowded_by.iter().map(|holder| Guard::task(holder)))
            .collect();

        let status = TaskStatus { timestamp: now, err: reason.into(), ..task.status.clone() };
        let report = Action::Report { task: task.id, status: Box::new(status) };
        let stop = Action::Desire { task: task.id, state: TaskState::Shutdown };
        let evict = Action::Evict { task: task.id, cause: types::task::Eviction::NodeUnfit };
        Step { guards, actions: [report, evict, stop].into_iter().collect() }
    }
}
