//! The stage between orchestrator and scheduler.
//!
//! Each plan first gives nodes their addresses in the routing mesh, then services their ports and
//! virtual IPs, and last moves NEW tasks to PENDING. A task that cannot move gets the reason in its
//! status, and is checked again after the change that it waits for:
//!
//! | The task waits for | Its service is listed in | It is checked when |
//! |---|---|---|
//! | A port or virtual IP | `failed` | Ports or addresses may have been released. |
//! | Its own address | `without_address` | Ports or addresses may have been released. |
//! | Another service | `dependents` | That service or one of its tasks changes. |
//! | A snapshot | `before_snapshot` | A snapshot, a claim or a release changes. |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Diff, Guard, Object, Plan, State, Step};
use types::service::Endpoint;
use types::task::TaskStatus;
use types::{
    Attachment, Entropy, NetworkId, Node, NodeId, NodeState, Service, ServiceId, Task, TaskId,
    TaskState, Timestamp, static_address,
};
use volume_claims::writers;

use crate::addresses::AddressError;
use crate::attachments::{AddressPools, has_virtual_ips};
use crate::claims::Claims;
use crate::mesh;
use crate::ports::{PortError, PortsInUse, has_ports, is_updating};
use crate::start_order::{has_started_before, unmet_dependency};

/// The number of steps at which a plan stops taking tasks, which bounds the size of a log entry.
pub const ACTIONS_PER_PLAN_MAX: usize = 5_000;

/// The minimum time between updates of a waiting task's status. It limits the writes while a
/// dependency starts slowly.
const REFRESH: Duration = Duration::from_secs(5);

/// The interval grows by [`REFRESH`] for each multiple of this number of waiting tasks.
const REFRESH_TASKS: u32 = 500;

/// The reason why a service cannot be allocated.
#[derive(Debug, thiserror::Error)]
enum AllocationError {
    #[error(transparent)]
    Port(#[from] PortError),
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// Allocates what services and tasks need besides a node.
#[derive(Debug, Default)]
pub struct Allocator {
    /// Services to reconcile.
    services: BTreeSet<ServiceId>,
    /// Tasks to reconcile.
    tasks: BTreeSet<TaskId>,
    /// Nodes to reconcile.
    nodes: BTreeSet<NodeId>,
    /// Whether the ingress network has changed, so that all nodes need reconciliation.
    has_mesh_changed: bool,
    /// Tasks that wait for their service.
    pub(crate) waiting: BTreeMap<ServiceId, BTreeSet<TaskId>>,
    /// Services whose allocation failed.
    failed: BTreeMap<ServiceId, AllocationError>,
    /// Services with tasks for which a network has no address left.
    without_address: BTreeSet<ServiceId>,
    /// Waiting services, by the name of their dependency.
    dependents: BTreeMap<String, BTreeSet<ServiceId>>,
    /// Services with tasks that wait for a snapshot.
    before_snapshot: BTreeSet<ServiceId>,
    /// NEW tasks that have waited for one pass, in which a snapshot could begin.
    deferred: BTreeSet<TaskId>,
    /// When to update the status of each service's waiting tasks.
    refresh: BTreeMap<ServiceId, Timestamp>,
    /// Services whose update is not over.
    updating: BTreeSet<ServiceId>,
    /// The index of addresses in use. The address pools share it only during a plan, so updating it
    /// between plans needs no copy.
    pub(crate) claims: Arc<Claims>,
}

impl Allocator {
    /// Creates the stage with all objects marked for reconciliation.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        let updating = view.services().iter().filter(|service| is_updating(service));
        Self {
            updating: updating.map(|service| service.id).collect(),
            claims: Arc::new(Claims::of(view)),
            services: view.services().iter().map(|service| service.id).collect(),
            tasks: view
                .tasks()
                .unplaced()
                .filter(|task| is_new(task))
                .map(|task| task.id)
                .collect(),
            nodes: view.nodes().iter().map(|node| node.id).collect(),
            ..Self::default()
        }
    }

    /// Marks the objects that a change affects.
    pub fn observe(&mut self, change: &Change) {
        Arc::make_mut(&mut self.claims).observe(change);
        match change {
            Change::Service(diff) => self.observe_service(diff),
            Change::Task(diff) => self.observe_task(diff),
            Change::Node(diff) => self.observe_node(diff),
            Change::Network(diff) => {
                self.has_mesh_changed |= diff.latest().spec.ingress;
                self.retry_failed();
            }
            Change::Operation(_) | Change::Claim(_) | Change::Release(_) => {
                for id in std::mem::take(&mut self.before_snapshot) {
                    self.requeue(id);
                }
            }
            _ => {}
        }
    }

    fn observe_service(&mut self, diff: &Diff<Service>) {
        let id = diff.latest().id;
        if diff.new.as_deref().is_some_and(is_updating) {
            self.updating.insert(id);
        } else {
            self.updating.remove(&id);
        }

        self.requeue(id);
        self.wake_dependents(&diff.latest().spec.annotations.name);
        if may_release_ports(diff) {
            self.retry_failed();
        }
    }

    fn observe_task(&mut self, diff: &Diff<Task>) {
        if affects_dependents(diff) {
            self.wake_dependents(&diff.latest().service_annotations().name);
        }
        if may_release(diff) {
            self.retry_failed();
        }

        if diff.new.as_deref().is_some_and(is_new) {
            if diff.old.is_none() {
                self.tasks.insert(diff.latest().id);
            }
        } else if diff.old.as_deref().is_some_and(is_new) {
            self.stop_waiting(diff.latest());
        }
    }

    fn observe_node(&mut self, diff: &Diff<Node>) {
        self.nodes.insert(diff.latest().id);

        // The tasks of a lost node hand their static addresses over without having ended.
        if diff.new.as_ref().is_none_or(|new| new.status.state == NodeState::Down) {
            self.retry_failed();
        }

        // The tasks that stay on a node count for dependencies only while it is not down.
        if diff.old.iter().chain(&diff.new).any(|node| node.status.state == NodeState::Down) {
            for id in std::mem::take(&mut self.dependents).into_values().flatten() {
                self.requeue(id);
            }
        }
    }

    /// Plans the allocations for all marked objects.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let mut cache = PlanCache {
            unmet_dependencies: BTreeMap::new(),
            addresses: AddressPools::new(self.claims.clone()),
        };
        self.plan_mesh(view, &mut cache, entropy, &mut plan);
        self.plan_services(view, &mut cache, &mut plan);

        self.requeue_due_refreshes(now);
        let mut for_next_pass = Vec::new();
        while plan.steps.len() < ACTIONS_PER_PLAN_MAX
            && let Some(id) = self.tasks.pop_first()
        {
            let Some(task) = view.tasks().get(id) else {
                continue;
            };

            // A client's write can arrive in the middle of a pass, after the release keeper's turn.
            if is_new(task)
                && writers::may_precede_its_snapshot(view, task)
                && self.deferred.insert(id)
            {
                for_next_pass.push(id);
            } else {
                plan.steps.extend(self.task_step(view, task, now, &mut cache));
            }
        }
        self.tasks.extend(for_next_pass);

        if !self.tasks.is_empty() {
            plan.wake(now);
        }
        if let Some(at) = self.refresh.values().min() {
            plan.wake(*at);
        }
        plan
    }

    fn stop_waiting(&mut self, task: &Task) {
        self.deferred.remove(&task.id);
        let Some(service) = task.service_id else {
            return;
        };
        if let Some(waiting) = self.waiting.get_mut(&service) {
            waiting.remove(&task.id);
            if waiting.is_empty() {
                self.waiting.remove(&service);
            }
        }
    }

    /// Queues the services that depend on `name`.
    fn wake_dependents(&mut self, name: &str) {
        if self.dependents.is_empty() {
            return;
        }
        for id in self.dependents.remove(&name.to_lowercase()).unwrap_or_default() {
            self.requeue(id);
        }
    }

    fn requeue_due_refreshes(&mut self, now: Timestamp) {
        let due: Vec<_> =
            self.refresh.iter().filter(|(_, at)| **at <= now).map(|(id, _)| *id).collect();
        for id in due {
            self.refresh.remove(&id);
            self.requeue(id);
        }
    }

    /// Retries the failed allocations, because an address or port may have been released.
    fn retry_failed(&mut self) {
        let failed = std::mem::take(&mut self.failed).into_keys();
        let without_address = std::mem::take(&mut self.without_address);
        for id in failed.chain(without_address).collect::<BTreeSet<_>>() {
            self.requeue(id);
        }
    }

    /// Marks a service and its waiting tasks for reconciliation.
    fn requeue(&mut self, id: ServiceId) {
        self.services.insert(id);
        self.tasks.extend(self.waiting.remove(&id).unwrap_or_default());
    }

    /// Creates the ingress network once a service needs it, and then attaches the nodes to it.
    fn plan_mesh(
        &mut self,
        view: &State,
        cache: &mut PlanCache,
        entropy: &mut dyn Entropy,
        plan: &mut Plan,
    ) {
        let Some(mesh) = view.networks().iter().find(|network| network.spec.ingress) else {
            let mut services = self.services.iter().filter_map(|id| view.services().get(*id));
            if services.any(|service| mesh::has_ingress_ports(service)) {
                let create = mesh::create_network(view, entropy);
                plan.steps.extend(create.map(Step::unguarded));
            }
            return;
        };

        if std::mem::take(&mut self.has_mesh_changed) {
            self.nodes.extend(view.nodes().iter().map(|node| node.id));
        }
        let nodes =
            std::mem::take(&mut self.nodes).into_iter().filter_map(|id| view.nodes().get(id));
        for node in nodes.filter(|node| mesh::needs_address(node, mesh.id)) {
            // Allocation fails beyond 16,382 nodes. Such a node stays out of the routing mesh.
            if let Ok(node) = cache.addresses.attach_node(view, mesh, node) {
                plan.push(Step::unguarded(Action::Update(Object::from(node))));
            }
        }
    }

    fn plan_services(&mut self, view: &State, cache: &mut PlanCache, plan: &mut Plan) {
        let mut unallocated = Vec::new();
        for id in std::mem::take(&mut self.services) {
            self.failed.remove(&id);
            if let Some(service) = view.services().get(id)
                && !is_allocated(view, service)
            {
                unallocated.push(service);
            }
        }
        if unallocated.is_empty() {
            return;
        }

        // If two services want the same port, the older one gets it.
        unallocated.sort_by_key(|service| (service.meta.created_at, service.id));
        let mut ports = if unallocated.iter().any(|service| mesh::has_ingress_ports(service)) {
            PortsInUse::of(view, &self.updating)
        } else {
            PortsInUse::default()
        };

        for service in unallocated {
            match allocate_endpoint(view, service, &ports, &mut cache.addresses) {
                Ok(endpoint) => {
                    debug_assert_eq!(
                        endpoint.ports.len(),
                        endpoint.spec.ports.len(),
                        "a service gets all its ports or none"
                    );
                    ports.hold(service.id, &endpoint.ports);
                    let mut updated = Service::clone(service);
                    updated.endpoint = Some(Arc::new(endpoint));
                    plan.push(Step::unguarded(Action::Update(Object::from(updated))));
                }
                Err(error) => {
                    self.failed.insert(service.id, error);
                }
            }
        }
    }

    /// Allocates a task, or writes to its status why it waits.
    fn task_step(
        &mut self,
        view: &State,
        task: &Task,
        now: Timestamp,
        cache: &mut PlanCache,
    ) -> Option<Step> {
        if task.status.state != TaskState::New || task.desired_state >= TaskState::Shutdown {
            return None;
        }

        if let Some(wanted) = Attachment::of(task) {
            let address = cache.addresses.attach_container(view, task, &wanted);
            return Some(attachment_step(task.id, wanted.network, address, now));
        }
        let Some(id) = task.service_id else {
            return Some(Step::unguarded(Action::Allocate { task: task.id }));
        };
        let service = view.services().get(id)?;
        let guard = Guard::service(service);

        // Track the task until it is PENDING: a service change may drop this step or unblock it.
        self.waiting.entry(id).or_default().insert(task.id);

        let reason: Arc<str> = if !is_allocated(view, service) {
            // If the service has not failed, this plan allocates it, and there is nothing to
            // report.
            self.failed.get(&id)?.to_string().into()
        } else if let Some(reason) = cache.unmet_reason(view, service)
            && !has_started_before(view, task)
        {
            self.watch_dependencies(service);
            reason
        } else if let Some(gate) = writers::gate(view, task)
            && !gate.lets_task_be_placed
        {
            // The task may have no volume at which its node could hold it back. Its predecessor
            // keeps running while it waits here.
            self.before_snapshot.insert(id);
            gate.reason().into()
        } else {
            match cache.addresses.attach(view, task) {
                Ok(addresses) => return Some(allocation_step(guard, task.id, addresses)),
                Err(error) => {
                    self.without_address.insert(id);
                    error.to_string().into()
                }
            }
        };
        if *task.status.err == *reason {
            return None;
        }

        // The first reason is written at once, and a changed one after the refresh interval.
        let refresh_at = task.status.timestamp.plus(self.refresh_interval(id));
        if !task.status.err.is_empty() && refresh_at > now {
            let earliest = self.refresh.entry(id).or_insert(refresh_at);
            *earliest = refresh_at.min(*earliest);
            return None;
        }
        Some(Step::guarded(guard, report_waiting(task, &reason, now)))
    }

    fn watch_dependencies(&mut self, service: &Service) {
        for dependency in &service.spec.options.depends_on {
            let name = dependency.service.to_lowercase();
            self.dependents.entry(name).or_default().insert(service.id);
        }
    }

    /// Returns the minimum time between status updates of a service's waiting tasks.
    fn refresh_interval(&self, id: ServiceId) -> Duration {
        let waiting = self.waiting.get(&id).map_or(0, BTreeSet::len);
        let count = u32::try_from(waiting).unwrap_or(u32::MAX);
        REFRESH.saturating_mul(1 + count / REFRESH_TASKS)
    }
}

/// Values that are computed once per plan.
#[derive(Debug)]
struct PlanCache {
    /// What each service waits for.
    unmet_dependencies: BTreeMap<ServiceId, Option<Arc<str>>>,
    addresses: AddressPools,
}

impl PlanCache {
    fn unmet_reason(&mut self, view: &State, service: &Service) -> Option<Arc<str>> {
        let find = || unmet_dependency(view, &service.spec).map(|unmet| unmet.to_string().into());
        self.unmet_dependencies.entry(service.id).or_insert_with(find).clone()
    }
}

/// Whether a service has all of its ports and virtual IPs.
fn is_allocated(view: &State, service: &Service) -> bool {
    has_ports(service) && has_virtual_ips(view, service)
}

fn allocate_endpoint(
    view: &State,
    service: &Service,
    ports: &PortsInUse,
    addresses: &mut AddressPools,
) -> Result<Endpoint, AllocationError> {
    Ok(Endpoint {
        virtual_ips: addresses.virtual_ips(view, service)?,
        ..ports.allocate(view, service)?
    })
}

/// Returns the step that stores a task's addresses and moves it to PENDING.
fn allocation_step(guard: Guard, task: TaskId, addresses: Vec<(NetworkId, String)>) -> Step {
    let attach = (!addresses.is_empty()).then_some(Action::Attach { task, addresses });
    Step {
        guards: [guard].into_iter().collect(),
        actions: attach.into_iter().chain([Action::Allocate { task }]).collect(),
    }
}

/// Accepts or rejects an attachment. It skips the scheduler: its container already has a node.
fn attachment_step(
    task: TaskId,
    network: NetworkId,
    address: Result<String, AddressError>,
    now: Timestamp,
) -> Step {
    let report = |state, message: &'static str, err: String| Action::Report {
        task,
        status: Box::new(TaskStatus {
            timestamp: now,
            state,
            message: message.into(),
            err: err.into(),
            ..TaskStatus::default()
        }),
    };

    match address {
        Ok(address) => {
            let addresses = vec![(network, address)];
            let running = report(TaskState::Running, "attached", String::new());
            Step::together(vec![Action::Attach { task, addresses }, running])
        }
        Err(reason) => Step::unguarded(report(TaskState::Rejected, "refused", reason.to_string())),
    }
}

fn is_new(task: &Task) -> bool {
    task.status.state == TaskState::New
}

/// Whether a service may have released ports, or no longer needs planned ones. Its old tasks keep
/// their ports until its update is over.
fn may_release_ports(diff: &Diff<Service>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    old.endpoint != new.endpoint
        || old.spec.endpoint != new.spec.endpoint
        || is_updating(old) != is_updating(new)
}

/// Whether a task change may release an address or a port.
fn may_release(diff: &Diff<Task>) -> bool {
    let has_allocations = |task: &Task| {
        !task.networks.is_empty() || task.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty())
    };
    let uses_them = |task: &Task| has_allocations(task) && !task.status.state.is_terminal();
    let keeps_them_for_slot =
        |task: &Task| has_allocations(task) && task.desired_state < TaskState::Remove;

    let old = diff.old.as_deref();
    let new = diff.new.as_deref();
    let may_hand_over = old
        .is_some_and(|old| old.is_runnable() && static_address::has_any(&old.service_spec))
        && !new.is_some_and(Task::is_runnable);

    may_hand_over
        || (old.is_some_and(uses_them) && !new.is_some_and(uses_them))
        || (old.is_some_and(keeps_them_for_slot) && !new.is_some_and(keeps_them_for_slot))
}

/// Whether a task change can affect the services that depend on its service.
fn affects_dependents(diff: &Diff<Task>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    old.status.state != new.status.state
        || old.desired_state != new.desired_state
        || old.status.err != new.status.err
}

fn report_waiting(task: &Task, reason: &str, now: Timestamp) -> Action {
    debug_assert!(!reason.is_empty(), "a task that waits says why");
    let status = TaskStatus {
        timestamp: now,
        err: reason.into(),
        stated_reason: Some(types::TaskReason::Unallocated),
        ..task.status.clone()
    };
    Action::Report { task: task.id, status: Box::new(status) }
}
