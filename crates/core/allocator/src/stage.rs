//! The stage between orchestrator and scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use store::{Action, Change, Diff, Guard, Object, Plan, State, Step};
use types::service::Endpoint;
use types::task::TaskStatus;
use types::{
    Attachment, Entropy, NetworkId, NodeId, Service, ServiceId, Task, TaskId, TaskState, Timestamp,
};

use crate::addresses::AddressError;
use crate::attachments::{Addresses, has_virtual_ips};
use crate::claims::Claims;
use crate::mesh;
use crate::ports::{PortError, PortsInUse, has_ports, is_updating};
use crate::startup::{has_started_before, unmet};

/// The number of steps at which a plan stops taking tasks, which bounds the size of a log entry.
pub const ACTIONS_PER_PLAN_MAX: usize = 5_000;

/// The minimum time between updates of a waiting task's status. It limits the writes while a
/// dependency starts slowly.
const REFRESH: Duration = Duration::from_secs(5);

/// The interval grows by [`REFRESH`] for each multiple of this number of waiting tasks.
const REFRESH_TASKS: u32 = 500;

/// The reason why a service cannot be allocated.
#[derive(Debug, thiserror::Error)]
enum Refusal {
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
    /// Tasks that wait for their service.
    pub(crate) waiting: BTreeMap<ServiceId, BTreeSet<TaskId>>,
    /// Services whose allocation failed.
    refused: BTreeMap<ServiceId, Refusal>,
    /// Services with tasks for which a network has no address left.
    without_address: BTreeSet<ServiceId>,
    /// Waiting services, by the name of their dependency.
    awaited: BTreeMap<String, BTreeSet<ServiceId>>,
    /// When to update the status of each service's waiting tasks.
    refresh: BTreeMap<ServiceId, Timestamp>,
    /// Services whose update is not over.
    updating: BTreeSet<ServiceId>,
    /// Shared only while a plan is made.
    pub(crate) claims: Arc<Claims>,
}

impl Allocator {
    /// Creates the stage with all objects marked for reconciliation.
    pub fn new(view: &State, _now: Timestamp) -> Self {
        let new = |t: &&Arc<Task>| t.status.state == TaskState::New;
        let updating = view.services().iter().filter(|s| is_updating(s));
        Self {
            updating: updating.map(|s| s.id).collect(),
            claims: Arc::new(Claims::of(view)),
            services: view.services().iter().map(|s| s.id).collect(),
            tasks: view.tasks().unplaced().filter(new).map(|t| t.id).collect(),
            nodes: view.nodes().iter().map(|n| n.id).collect(),
            ..Self::default()
        }
    }

    /// Marks the objects that a change affects.
    pub fn observe(&mut self, change: &Change) {
        Arc::make_mut(&mut self.claims).observe(change);
        match change {
            Change::Service(diff) => {
                let id = diff.latest().id;
                match diff.new.as_deref().is_some_and(is_updating) {
                    true => self.updating.insert(id),
                    false => self.updating.remove(&id),
                };
                self.look_again(id);
                self.came_further(&diff.latest().spec.annotations.name);
                // Old tasks keep the ports of a service until its update is over.
                let ports = |service: &Option<Arc<Service>>| {
                    let service = service.as_ref()?;
                    let asked = service.spec.endpoint.clone();
                    Some((service.endpoint.clone(), asked, is_updating(service)))
                };
                if ports(&diff.old) != ports(&diff.new) {
                    // The service may have released ports, or no longer need planned ones.
                    self.retry_refused();
                }
            }
            Change::Task(diff) => {
                if tells_how_far(diff) {
                    self.came_further(&diff.latest().service_annotations().name);
                }
                if gives_up(diff) {
                    self.retry_refused();
                }
                let is_new = |t: &Arc<Task>| t.status.state == TaskState::New;
                if diff.new.as_ref().is_some_and(is_new) {
                    if diff.old.is_none() {
                        self.tasks.insert(diff.latest().id);
                    }
                } else if diff.old.as_ref().is_some_and(is_new) {
                    self.passed(diff.latest());
                }
            }
            Change::Node(diff) => {
                self.nodes.insert(diff.latest().id);
                // The tasks that were kept on a node count again when it returns.
                if diff
                    .old
                    .iter()
                    .any(|old| old.status.state == types::NodeState::Down)
                {
                    let waiting = std::mem::take(&mut self.awaited).into_values().flatten();
                    waiting.for_each(|id| self.look_again(id));
                }
            }
            Change::Network(_) => self.retry_refused(),
            _ => {}
        }
    }

    /// Plans the allocations for all marked objects.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let mut found = Found {
            order: BTreeMap::new(),
            addresses: Addresses::new(self.claims.clone()),
        };
        self.plan_mesh(view, &mut found, entropy, &mut plan);
        self.plan_services(view, &mut found, &mut plan);
        self.refresh_due(now);
        while plan.steps.len() < ACTIONS_PER_PLAN_MAX
            && let Some(id) = self.tasks.pop_first()
        {
            if let Some(task) = view.tasks().get(id) {
                plan.steps
                    .extend(self.task_step(view, task, now, &mut found));
            }
        }
        if !self.tasks.is_empty() {
            plan.wake(now);
        }
        if let Some(at) = self.refresh.values().min() {
            plan.wake(*at);
        }
        plan
    }

    fn passed(&mut self, task: &Task) {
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
    fn came_further(&mut self, name: &str) {
        if self.awaited.is_empty() {
            return;
        }
        for id in self
            .awaited
            .remove(&name.to_lowercase())
            .unwrap_or_default()
        {
            self.look_again(id);
        }
    }

    fn refresh_due(&mut self, now: Timestamp) {
        let due: Vec<_> = self
            .refresh
            .iter()
            .filter(|(_, at)| **at <= now)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.refresh.remove(&id);
            self.look_again(id);
        }
    }

    /// Retries the failed allocations, because an address or port may have been released.
    fn retry_refused(&mut self) {
        let refused = std::mem::take(&mut self.refused).into_keys();
        let without_address = std::mem::take(&mut self.without_address);
        for id in refused.chain(without_address).collect::<BTreeSet<_>>() {
            self.look_again(id);
        }
    }

    fn look_again(&mut self, id: ServiceId) {
        self.services.insert(id);
        self.tasks
            .extend(self.waiting.remove(&id).unwrap_or_default());
    }

    fn plan_mesh(
        &mut self,
        view: &State,
        found: &mut Found,
        entropy: &mut dyn Entropy,
        plan: &mut Plan,
    ) {
        let Some(mesh) = view.networks().iter().find(|network| network.spec.ingress) else {
            let dirty = self
                .services
                .iter()
                .filter_map(|id| view.services().get(*id));
            let mut dirty = dirty.filter(|service| mesh::publishes_everywhere(service));
            if dirty.next().is_some() {
                let founding = mesh::found(view, entropy);
                plan.steps.extend(founding.map(Step::unguarded));
                self.nodes.extend(view.nodes().iter().map(|node| node.id));
            }
            return;
        };
        let nodes = std::mem::take(&mut self.nodes).into_iter();
        let nodes = nodes.filter_map(|id| view.nodes().get(id));
        for node in nodes.filter(|node| mesh::lacks_place(node, mesh.id)) {
            // There are addresses for 16,382 nodes; any further one opens no ports.
            if let Ok(node) = found.addresses.attach_node(view, mesh, node) {
                plan.push(Step::unguarded(Action::Update(Object::from(node))));
            }
        }
    }

    fn plan_services(&mut self, view: &State, found: &mut Found, plan: &mut Plan) {
        let dirty = std::mem::take(&mut self.services).into_iter();
        let mut dirty: Vec<&Arc<Service>> = dirty
            .filter_map(|id| {
                self.refused.remove(&id);
                view.services().get(id)
            })
            .filter(|s| !is_allocated(view, s))
            .collect();
        if dirty.is_empty() {
            return;
        }
        dirty.sort_by_key(|s| (s.meta.created_at, s.id));
        let mut ports = match dirty.iter().any(|s| mesh::publishes_everywhere(s)) {
            true => PortsInUse::of(view, &self.updating),
            false => PortsInUse::default(),
        };
        for service in dirty {
            match endpoint(view, service, &ports, &mut found.addresses) {
                Ok(endpoint) => {
                    debug_assert_eq!(
                        endpoint.ports.len(),
                        endpoint.spec.ports.len(),
                        "a service gets all its ports or none"
                    );
                    ports.hold(service.id, &endpoint.ports);
                    let mut next = Service::clone(service);
                    next.endpoint = Some(Arc::new(endpoint));
                    plan.push(Step::unguarded(Action::Update(Object::from(next))));
                }
                Err(refusal) => _ = self.refused.insert(service.id, refusal),
            }
        }
    }

    /// Allocates a task, or writes to its status why it waits.
    fn task_step(
        &mut self,
        view: &State,
        task: &Task,
        now: Timestamp,
        found: &mut Found,
    ) -> Option<Step> {
        if task.status.state != TaskState::New || task.desired_state >= TaskState::Shutdown {
            return None;
        }
        if let Some(wanted) = Attachment::of(task) {
            let given = found.addresses.attach_container(view, task, &wanted);
            return Some(attaching(task.id, wanted.network, given, now));
        }
        let allocate = Action::Allocate { task: task.id };
        let Some(id) = task.service_id else {
            return Some(Step::unguarded(allocate));
        };
        let service = view.services().get(id)?;
        let guard = Guard::service(service);
        // Track the task until it is PENDING: a service change may drop this step or unblock it.
        self.waiting.entry(id).or_default().insert(task.id);
        let why = if is_allocated(view, service) {
            match found.why(view, service) {
                Some(why) if !has_started_before(view, task) => {
                    self.wait_for_others(service);
                    why
                }
                _ => match found.addresses.attach(view, task) {
                    Ok(addresses) => return Some(passing(guard, task.id, addresses)),
                    Err(error) => {
                        self.without_address.insert(id);
                        error.to_string().into()
                    }
                },
            }
        } else {
            self.refused.get(&id)?.to_string().into()
        };
        if *task.status.err == *why {
            return None;
        }
        let again = task.status.timestamp.plus(self.pace(id));
        if !task.status.err.is_empty() && again > now {
            let refresh = self.refresh.entry(id).or_insert(again);
            *refresh = again.min(*refresh);
            return None;
        }
        Some(Step::guarded(guard, say(task, &why, now)))
    }

    fn wait_for_others(&mut self, service: &Service) {
        for dependency in &service.spec.options.depends_on {
            let name = dependency.service.to_lowercase();
            self.awaited.entry(name).or_default().insert(service.id);
        }
    }

    /// Returns the minimum time between status updates of a service's waiting tasks.
    fn pace(&self, id: ServiceId) -> Duration {
        let count = self.waiting.get(&id).map_or(0, BTreeSet::len);
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        REFRESH.saturating_mul(1 + count / REFRESH_TASKS)
    }
}

/// Values that are computed once per plan.
#[derive(Debug)]
struct Found {
    /// What each service waits for.
    order: BTreeMap<ServiceId, Option<Arc<str>>>,
    addresses: Addresses,
}

impl Found {
    fn why(&mut self, view: &State, service: &Service) -> Option<Arc<str>> {
        let find = || unmet(view, &service.spec).map(|u| u.to_string().into());
        self.order.entry(service.id).or_insert_with(find).clone()
    }
}

/// Whether a service has all of its ports and virtual IPs.
fn is_allocated(view: &State, service: &Service) -> bool {
    has_ports(service) && has_virtual_ips(view, service)
}

fn endpoint(
    view: &State,
    service: &Service,
    ports: &PortsInUse,
    addresses: &mut Addresses,
) -> Result<Endpoint, Refusal> {
    Ok(Endpoint {
        virtual_ips: addresses.virtual_ips(view, service)?,
        ..ports.allocate(view, service)?
    })
}

/// Returns the step that stores a task's addresses and moves it to PENDING.
fn passing(guard: Guard, task: TaskId, addresses: Vec<(NetworkId, String)>) -> Step {
    let attach = (!addresses.is_empty()).then_some(Action::Attach { task, addresses });
    Step {
        guards: [guard].into_iter().collect(),
        actions: attach
            .into_iter()
            .chain([Action::Allocate { task }])
            .collect(),
    }
}

/// Accepts or rejects an attachment. It skips the scheduler: its container already has a node.
fn attaching(
    task: TaskId,
    network: NetworkId,
    given: Result<String, AddressError>,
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
    match given {
        Ok(address) => {
            let addresses = vec![(network, address)];
            let runs = report(TaskState::Running, "attached", String::new());
            Step::together(vec![Action::Attach { task, addresses }, runs])
        }
        Err(why) => Step::unguarded(report(TaskState::Rejected, "refused", why.to_string())),
    }
}

/// Whether a task change may release an address or a port.
fn gives_up(diff: &Diff<Task>) -> bool {
    let holds = |task: &Arc<Task>| {
        let ports = task
            .endpoint
            .iter()
            .any(|endpoint| !endpoint.ports.is_empty());
        let ended = task.status.state.is_terminal();
        let holds = !task.networks.is_empty() || ports;
        (
            holds && !ended,
            holds && task.desired_state < TaskState::Remove,
        )
    };
    let none = (false, false);
    let had = diff.old.as_ref().map_or(none, holds);
    let has = diff.new.as_ref().map_or(none, holds);
    (had.0 && !has.0) || (had.1 && !has.1)
}

/// Whether a task change can affect the services that depend on its service.
fn tells_how_far(diff: &Diff<Task>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    old.status.state != new.status.state
        || old.desired_state != new.desired_state
        || old.status.err != new.status.err
}

fn say(task: &Task, why: &str, now: Timestamp) -> Action {
    debug_assert!(!why.is_empty(), "a task that waits says why");
    let status = TaskStatus {
        timestamp: now,
        err: why.into(),
        stated_reason: Some(types::TaskReason::Unallocated),
        ..task.status.clone()
    };
    Action::Report {
        task: task.id,
        status: Box::new(status),
    }
}
