//! Dry runs: predicts where the tasks of a service would run if its spec were stored now.
//!
//! The real scheduler runs on a temporary copy of the cluster state. The caller validates the spec
//! and checks its published ports. Each call indexes all tasks, so do not call it from a control
//! loop. See "Dry runs" in `design/scheduling.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, NewTask, State};
use types::entropy::SeededEntropy;
use types::node::Membership;
use types::service::{Endpoint, UpdateOrder};
use types::{
    Availability, Node, NodeId, NodeState, Runtime, Service, ServiceId, ServiceMode, ServiceSpec,
    Task, TaskId, TaskSpec, TaskState, Timestamp,
};

use crate::{Scheduler, in_place};

/// The maximum number of update batches. Larger updates are simulated with a higher parallelism, to
/// bound the response time.
const ROUNDS_MAX: usize = 1_000;

/// The maximum number of empty slots that a dry run fills. Each takes about 1 KiB of memory.
const NEW_TASKS_MAX: usize = 10_000;

/// The result of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Simulation {
    /// The service of that name; `None` if it would be a new one.
    pub service: Option<ServiceId>,
    /// Tasks that would stay as they are.
    pub kept: usize,
    /// The number of tasks that would stop without a replacement.
    pub surplus: usize,
    /// The tasks that would be created, by slot.
    pub outcomes: Vec<SimulatedTask>,
    /// The number of further tasks that would be created, but whose placement is not predicted.
    pub left_off: usize,
    /// The tasks of other services that would be preempted.
    pub displaced: Vec<TaskId>,
}

/// The predicted placement of a new task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SimulatedTask {
    /// Its slot, or 0 in a global service.
    pub slot: u64,
    /// Its preassigned node, in a global service.
    pub preassigned: Option<NodeId>,
    /// The task it would replace.
    pub replaces: Option<TaskId>,
    /// The node it would get; `None` if it would wait.
    pub node: Option<NodeId>,
    /// Why it would wait; empty if it would not.
    pub reason: String,
}

/// A task to create.
#[derive(Debug, Clone, Copy)]
struct PlannedTask {
    slot: u64,
    node: Option<NodeId>,
    replaces: Option<TaskId>,
}

/// The difference between a service's current tasks and its new spec.
#[derive(Debug, Default)]
struct Difference {
    kept: usize,
    surplus: Vec<TaskId>,
    wanted: Vec<PlannedTask>,
    left_off: usize,
}

/// A scheduler with a private copy of the cluster state.
struct DryRun<'a> {
    state: State,
    scheduler: Scheduler,
    entropy: SeededEntropy,
    /// The last task ID. IDs ascend, so that slots are scheduled in order.
    last: TaskId,
    now: Timestamp,
    is_canceled: &'a dyn Fn() -> bool,
}

/// Predicts the placement of a service's tasks. If a service with the same name exists, this
/// simulates a rolling update with the spec's order and parallelism. For the `random` strategy, the
/// result is one possible outcome.
pub fn simulate(view: &State, spec: &ServiceSpec, now: Timestamp) -> Simulation {
    simulate_until(view, spec, now, &|| false).unwrap_or_default()
}

/// Like [`simulate`], but returns `None` soon after `is_canceled` has become true.
pub fn simulate_until(
    view: &State,
    spec: &ServiceSpec,
    now: Timestamp,
    is_canceled: &dyn Fn() -> bool,
) -> Option<Simulation> {
    let mut dry_run = DryRun::new(view, now, is_canceled);
    // Tasks that are already pending go first.
    dry_run.settle();

    let existing = view.services().by_name(&spec.annotations.name).next();
    let service = dry_run.store_spec(existing, spec);
    let difference = Difference::of(&dry_run.state, &service);
    for task in &difference.surplus {
        dry_run.stop(*task);
    }
    let outcomes = dry_run.roll_out(&service, &difference.wanted);

    let mut ended: BTreeSet<TaskId> = difference.surplus.iter().copied().collect();
    ended.extend(difference.wanted.iter().filter_map(|planned| planned.replaces));
    (!is_canceled()).then(|| Simulation {
        service: existing.map(|stored| stored.id),
        kept: difference.kept,
        surplus: difference.surplus.len(),
        outcomes,
        left_off: difference.left_off,
        displaced: dry_run.displaced(view, &ended),
    })
}

// === impl DryRun ===

impl<'a> DryRun<'a> {
    fn new(view: &State, now: Timestamp, is_canceled: &'a dyn Fn() -> bool) -> Self {
        let mut entropy = SeededEntropy::new(0);
        Self {
            scheduler: Scheduler::new(view, now),
            state: view.clone(),
            last: TaskId::random(&mut entropy),
            entropy,
            now,
            is_canceled,
        }
    }

    /// Stores the spec as a service that is new or updated.
    fn store_spec(&mut self, existing: Option<&Arc<Service>>, spec: &ServiceSpec) -> Arc<Service> {
        let endpoint = spec.endpoint.clone().map(|declared| {
            Arc::new(Endpoint {
                ports: declared.ports.clone(),
                spec: declared,
                virtual_ips: Vec::new(),
            })
        });
        let service = match existing {
            Some(old) => Service {
                previous_spec: Some(old.spec.clone()),
                previous_spec_version: Some(old.spec_version),
                spec: Arc::new(spec.clone()),
                spec_version: old.next_spec_version(),
                endpoint,
                ..Service::clone(old)
            },
            None => Service {
                endpoint,
                ..Service::new(ServiceId::random(&mut self.entropy), spec.clone())
            },
        };

        let service = Arc::new(service);
        let object = cluster_state::Object::Service(service.clone());
        let action =
            if existing.is_some() { Action::Update(object) } else { Action::Create(object) };
        self.apply_actions(vec![action]);
        service
    }

    /// Creates the tasks in batches, as a rolling update would.
    fn roll_out(&mut self, service: &Service, wanted: &[PlannedTask]) -> Vec<SimulatedTask> {
        let (fresh, successors): (Vec<PlannedTask>, Vec<PlannedTask>) =
            wanted.iter().partition(|planned| planned.replaces.is_none());

        // The orchestrator never runs two tasks on a volume that only the image declares.
        let mut policy = service.spec.update.unwrap_or_default();
        if policy.order == UpdateOrder::StartFirst
            && volume_claims::has_image_volumes(&self.state, &service.spec)
        {
            policy.order = UpdateOrder::StopFirst;
            policy.parallelism = 1;
        }

        let total = successors.len().max(1);
        let parallelism = match usize::try_from(policy.parallelism) {
            Ok(0) | Err(_) => total,
            Ok(limit) => limit.min(total),
        };
        let batch_size = parallelism.max(total.div_ceil(ROUNDS_MAX));
        let start_first = policy.order == UpdateOrder::StartFirst;

        let mut outcomes = self.run_batch(service, &fresh, start_first);
        for batch in successors.chunks(batch_size) {
            outcomes.extend(self.run_batch(service, batch, start_first));
        }
        outcomes.sort_by_key(|outcome| (outcome.slot, outcome.preassigned));
        outcomes
    }

    /// Creates and places one batch of tasks, and stops the tasks that they replace.
    fn run_batch(
        &mut self,
        service: &Service,
        wanted: &[PlannedTask],
        start_first: bool,
    ) -> Vec<SimulatedTask> {
        let mut homes = vec![None; wanted.len()];
        if !start_first {
            homes = wanted
                .iter()
                .map(|planned| self.in_place_node(service, planned.replaces?))
                .collect();
            for old in wanted.iter().filter_map(|planned| planned.replaces) {
                self.stop(old);
            }
        }
        let created: Vec<TaskId> = wanted
            .iter()
            .zip(homes)
            .map(|(planned, home)| self.create_on(service, *planned, home))
            .collect();

        loop {
            self.settle();
            let outcomes: Vec<SimulatedTask> = created
                .iter()
                .zip(wanted)
                .map(|(id, planned)| self.outcome(*id, *planned))
                .collect();

            // An old task stops only once its replacement is assigned. That may free the capacity
            // that another replacement needs.
            let replaced: Vec<TaskId> = outcomes
                .iter()
                .filter(|outcome| outcome.node.is_some())
                .filter_map(|outcome| outcome.replaces)
                .filter(|id| self.state.tasks().get(*id).is_some())
                .collect();
            if replaced.is_empty() || (self.is_canceled)() {
                return outcomes;
            }
            for old in replaced {
                self.stop(old);
            }
        }
    }

    /// The node on which the successor of a task is tried first.
    fn in_place_node(&self, service: &Service, old: TaskId) -> Option<NodeId> {
        let old = self.state.tasks().get(old)?;
        let stays = old.status.state == TaskState::Running
            && in_place::pulls_first(self.state.feature_level(), &old.service_spec, &service.spec)
            && in_place::keeps_node(&old.service_spec, &service.spec);
        let node = self.state.nodes().get(old.node_id?)?;
        (stays && !self.state.has_full_disk(node) && is_eligible(node, &service.spec.task))
            .then_some(node.id)
    }

    /// Creates a task on `home` if it fits there, and otherwise on any node.
    fn create_on(
        &mut self,
        service: &Service,
        wanted: PlannedTask,
        home: Option<NodeId>,
    ) -> TaskId {
        if home.is_some() && wanted.node.is_none() {
            let preassigned = PlannedTask { node: home, ..wanted };
            let task = self.create(service, preassigned);
            self.settle();
            if self.outcome(task, preassigned).node.is_some() {
                return task;
            }
            self.stop(task);
        }
        self.create(service, wanted)
    }

    fn outcome(&self, id: TaskId, wanted: PlannedTask) -> SimulatedTask {
        let task = self.state.tasks().get(id);
        let placed = task.filter(|task| task.status.state == TaskState::Assigned);
        SimulatedTask {
            slot: wanted.slot,
            preassigned: wanted.node,
            replaces: wanted.replaces,
            node: placed.and_then(|task| task.node_id),
            reason: task.map(|task| task.status.err.to_string()).unwrap_or_default(),
        }
    }

    fn create(&mut self, service: &Service, wanted: PlannedTask) -> TaskId {
        let next = self.last.get().wrapping_add(1);
        let task = TaskId::from_u128(next).unwrap_or(TaskId::MIN);
        self.last = task;

        let new = NewTask {
            id: task,
            service: service.id,
            spec_version: service.spec_version,
            slot: wanted.slot,
            node: wanted.node,
            desired_state: TaskState::Running,
            job_iteration: None,
        };
        self.apply_actions(vec![Action::NewTask(new), Action::Allocate { task }]);
        task
    }

    /// Removes a task, which frees its reservations.
    fn stop(&mut self, task: TaskId) {
        if self.state.tasks().get(task).is_some() {
            self.apply_actions(vec![Action::Remove(Key::Task(task))]);
        }
    }

    /// Lets the scheduler plan until it has nothing more to do now.
    fn settle(&mut self) {
        while !(self.is_canceled)() {
            let plan = self.scheduler.plan(&self.state, self.now, &mut self.entropy);
            if plan.steps.is_empty() {
                return;
            }
            self.apply(plan.steps);
        }
    }

    fn apply_actions(&mut self, actions: Vec<Action>) {
        self.apply(vec![cluster_state::Step::together(actions)]);
    }

    /// Applies steps, and notifies the scheduler of the changes.
    fn apply(&mut self, steps: Vec<cluster_state::Step>) {
        if (self.is_canceled)() {
            return;
        }

        let mut draft = Draft::new(&self.state, self.now);
        for step in steps {
            // A leader would also drop a step that fails.
            let _ = draft.add(step);
        }

        let (_, commit, state) = draft.finish();
        self.state = state;
        for change in &commit.changes {
            self.scheduler.observe(change);
        }
    }

    /// Returns the tasks that the dry run preempted.
    fn displaced(&self, view: &State, ended: &BTreeSet<TaskId>) -> Vec<TaskId> {
        let wanted = |task: &Task| task.desired_state <= TaskState::Complete;
        view.tasks()
            .iter()
            .filter(|task| wanted(task) && !ended.contains(&task.id))
            .filter(|task| {
                self.state.tasks().get(task.id).is_some_and(|simulated| !wanted(simulated))
            })
            .map(|task| task.id)
            .collect()
    }
}

// === impl Difference ===

impl Difference {
    fn of(state: &State, service: &Service) -> Self {
        if service.spec.options.stopped.is_some() {
            return Self::by_number(state, service, 1, 0);
        }

        match service.spec.mode {
            ServiceMode::Replicated { replicas } => Self::by_number(state, service, 1, replicas),
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
                let concurrent = max_concurrent.min(total_completions);
                Self::by_number(state, service, 0, concurrent)
            }
            ServiceMode::Global | ServiceMode::GlobalJob => Self::by_node(state, service),
        }
    }

    /// Fills `count` numbered slots, starting at `first`.
    fn by_number(state: &State, service: &Service, first: u64, count: u64) -> Self {
        let mut slots: BTreeMap<u64, &Arc<Task>> = BTreeMap::new();
        let live = state.tasks().of_service(service.id);
        for task in live.filter(|task| task.is_runnable()) {
            slots.insert(task.slot, task);
        }

        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let mut difference = Self::default();
        for (index, (slot, task)) in slots.iter().enumerate() {
            if index >= count {
                difference.surplus.push(task.id);
            } else {
                difference.keep_or_replace(state, service, *slot, None, task);
            }
        }

        let missing = count.saturating_sub(slots.len());
        difference.left_off = missing.saturating_sub(NEW_TASKS_MAX);
        let predicted = missing.min(NEW_TASKS_MAX);
        let free = (first..).filter(|slot| !slots.contains_key(slot));
        difference.wanted.extend(free.take(predicted).map(|slot| PlannedTask {
            slot,
            node: None,
            replaces: None,
        }));
        difference
    }

    /// One slot per node that fits.
    fn by_node(state: &State, service: &Service) -> Self {
        let mut slots: BTreeMap<NodeId, &Arc<Task>> = BTreeMap::new();
        let live = state.tasks().of_service(service.id);
        for task in live.filter(|task| task.is_runnable() && !state.is_absent_global(task)) {
            slots.extend(task.node_id.map(|node| (node, task)));
        }

        let mut difference = Self::default();
        for node in state.nodes().iter() {
            match slots.remove(&node.id) {
                Some(task) if is_eligible(node, &service.spec.task) => {
                    difference.keep_or_replace(state, service, 0, Some(node.id), task);
                }
                Some(task) => difference.surplus.push(task.id),
                None if is_eligible(node, &service.spec.task) => difference
                    .wanted
                    .push(PlannedTask { slot: 0, node: Some(node.id), replaces: None }),
                None => {}
            }
        }
        difference
    }

    fn keep_or_replace(
        &mut self,
        state: &State,
        service: &Service,
        slot: u64,
        node: Option<NodeId>,
        task: &Arc<Task>,
    ) {
        if is_current(state, task, &service.spec) {
            self.kept += 1;
        } else {
            self.wanted.push(PlannedTask { slot, node, replaces: Some(task.id) });
        }
    }
}

/// Whether a global service runs a task on this node.
fn is_eligible(node: &Node, spec: &TaskSpec) -> bool {
    let placement = spec.placement.as_ref();
    node.status.state != NodeState::Down
        && node.effective_availability() == Availability::Active
        && node.spec.membership == Membership::Accepted
        && placement.is_none_or(|placement| constraint::check_all(&placement.constraints, node))
}

/// Whether a task needs no replacement: its spec differs at most in a placement that its node
/// satisfies, and that node is neither down nor drained.
fn is_current(state: &State, task: &Task, new: &ServiceSpec) -> bool {
    let old = &task.service_spec;
    let endpoint = |spec: &ServiceSpec| spec.endpoint.clone().unwrap_or_default();
    let runs_the_same = !new.mode.is_job()
        && endpoint(old) == endpoint(new)
        && old.networks == new.networks
        && without_soft_fields(&old.task) == without_soft_fields(&new.task);
    if !runs_the_same {
        return false;
    }

    let has_same_placement = old.task.placement == new.task.placement;
    let Some(node_id) = task.node_id else {
        return has_same_placement;
    };
    let Some(node) = state.nodes().get(node_id) else {
        return false;
    };
    if node.status.state == NodeState::Down || node.effective_availability() == Availability::Drain
    {
        return false;
    }

    has_same_placement
        || new
            .task
            .placement
            .as_ref()
            .is_none_or(|placement| constraint::check_all(&placement.constraints, node))
}

/// Clears the fields that can change without replacing a task.
fn without_soft_fields(spec: &TaskSpec) -> TaskSpec {
    let mut spec = spec.clone();
    spec.placement = None;
    spec.runtime = volume_claims::without_backups(&spec.runtime);
    if let Runtime::Container(container) = &mut spec.runtime {
        container.pull_options = None;
    }
    spec
}
