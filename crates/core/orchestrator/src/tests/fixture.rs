//! A test cluster with one service, and shorthands to change and inspect it.

mod monitor;
mod placer;
pub(crate) mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Object, Plan, Step};
use test_cluster::{TestCluster, cluster_object, ready_node, status_report};
use types::node::NodeDescription;
use types::service::{JobStatus, UpdateConfig, UpdateState, UpdateStatus};
use types::task::{EVICTED, RestartCondition, RestartPolicy};
use types::{
    Annotations, Availability, ClusterId, ContainerSpec, Node, NodeId, NodeState, Runtime, Service,
    ServiceId, ServiceMode, ServiceSpec, SlotKey, Task, TaskId, TaskState, Timestamp,
};

use self::monitor::is_up;
use self::stages::Stages;
use crate::slot::age;
use crate::{Enforcer, Reaper, job_after_update, revise};

pub(super) use placer::gpu;
pub(super) use test_cluster::Behaviour;

pub(super) struct Cluster {
    inner: TestCluster<Stages>,
    pub nodes: Vec<NodeId>,
}

impl Deref for Cluster {
    type Target = TestCluster<Stages>;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.inner
    }
}

pub(super) fn replicated(replicas: u64) -> ServiceSpec {
    spec(ServiceMode::Replicated { replicas })
}

pub(super) fn spec(mode: ServiceMode) -> ServiceSpec {
    let mut spec =
        ServiceSpec { annotations: Annotations::named("web"), mode, ..ServiceSpec::default() };
    set_image(&mut spec, "v1");
    spec
}

pub(super) fn set_image(spec: &mut ServiceSpec, image: &str) {
    spec.task.runtime = Runtime::Container(Box::new(ContainerSpec {
        image: image.to_owned(),
        ..ContainerSpec::default()
    }));
}

pub(super) fn restart(condition: RestartCondition, max_attempts: u64) -> Option<RestartPolicy> {
    Some(RestartPolicy {
        condition,
        delay: Some(Duration::from_secs(1)),
        max_attempts,
        window: None,
    })
}

pub(super) fn update_config(parallelism: u64) -> Option<UpdateConfig> {
    Some(UpdateConfig {
        parallelism,
        monitor: Some(Duration::from_secs(2)),
        ..UpdateConfig::default()
    })
}

impl Cluster {
    /// A cluster of ready nodes with one service.
    pub(super) fn new(nodes: usize, spec: ServiceSpec) -> Self {
        let mut inner = TestCluster::new(7, Timestamp::from_secs(1_000), Stages::new);
        inner.leader.service = ServiceId::random(&mut inner.entropy);
        let mut cluster = Self { inner, nodes: Vec::new() };
        for _ in 0..nodes {
            cluster.add_node();
        }
        cluster.create_service(spec);
        cluster
    }

    pub(super) fn add_node(&mut self) -> NodeId {
        let id = NodeId::random(&mut self.entropy);
        self.nodes.push(id);
        let node = ready_node(id, NodeDescription::default());
        self.act(Action::Create(Object::from(node)));
        id
    }

    fn create_service(&mut self, spec: ServiceSpec) {
        let job = spec.mode.is_job();
        let service = Service {
            job_status: job.then(JobStatus::default),
            ..Service::new(self.leader.service, spec)
        };
        self.act(Action::Create(Object::from(service)));
    }

    /// Updates the service as `UpdateService` does.
    pub(super) fn update(&mut self, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut service = Service::clone(self.get());
        let mut spec = ServiceSpec::clone(&service.spec);
        edit(&mut spec);
        revise(&mut service, spec, self.now);
        service.job_status = job_after_update(self.get(), &service.spec, self.now);
        self.act(Action::Update(Object::from(service)));
    }

    /// Rolls the service back as `UpdateService` does.
    pub(super) fn roll_back(&mut self) {
        let mut service = Service::clone(self.get());
        let previous = service.previous_spec.replace(service.spec.clone()).unwrap();
        let version = service.previous_spec_version.replace(service.spec_version);
        service.spec = previous;
        service.spec_version = version.unwrap();
        service.update_status = Some(UpdateStatus {
            state: UpdateState::RollbackStarted,
            message: "manually requested rollback".to_owned(),
            ..UpdateStatus::default()
        });
        // The slots return to an image that they have already run.
        self.leader.monitor.arrived.clear();
        self.leader.monitor.slots_in_flight_max = 0;
        self.act(Action::Update(Object::from(service)));
    }

    pub(super) fn remove_service(&mut self) {
        self.act(Action::Remove(cluster_state::Key::Service(self.leader.service)));
    }

    pub(super) fn edit_node(&mut self, at: usize, edit: impl FnOnce(&mut Node)) {
        let id = self.nodes[at];
        let mut node = Node::clone(self.state.nodes().get(id).unwrap());
        edit(&mut node);
        self.act(Action::Update(Object::from(node)));
    }

    pub(super) fn set_node_state(&mut self, at: usize, state: NodeState) {
        if state == NodeState::Down {
            let there = self.inner.state.tasks().on_node(self.nodes[at]);
            self.inner.leader.monitor.lost.extend(there.map(|t| t.id));
        }
        self.edit_node(at, |n| n.status.state = state);
    }

    pub(super) fn set_availability(&mut self, at: usize, availability: Availability) {
        self.edit_node(at, |n| n.spec.availability = availability);
    }

    /// Removes a node and orphans its tasks, as `RemoveNode` does.
    pub(super) fn remove_node(&mut self, at: usize) {
        let id = self.nodes.remove(at);
        let active = self.state.tasks().on_node(id).filter(|t| t.is_active());
        let tasks: Vec<_> = active.cloned().collect();
        let mut actions: Vec<_> =
            tasks.iter().map(|t| self.report(t, TaskState::Orphaned)).collect();
        actions.push(Action::Remove(cluster_state::Key::Node(id)));
        self.apply(vec![Step::together(actions)]);
    }

    /// Stops a task for one of a higher priority, as the scheduler does.
    pub(super) fn preempt(&mut self, task: TaskId) {
        self.act(Action::Evict { task, cause: types::task::Eviction::PreemptedBy(TaskId::MAX) });
        self.act(Action::Desire { task, state: TaskState::Shutdown });
    }

    /// Sets the task history limit.
    pub(super) fn set_history(&mut self, limit: i64) {
        let mut object = cluster_object(ClusterId::random(&mut self.entropy));
        object.spec.task_history_retention_limit = limit;
        self.act(Action::Create(Object::from(object)));
    }

    /// All stages start again from the state, as they do on a new leader.
    pub(super) fn change_leader(&mut self) {
        self.leader.orchestrator = stages::orchestrator(&self.state, self.now);
        self.leader.reaper = Reaper::new(&self.state, self.now);
        self.leader.enforcer = Enforcer::new(&self.state, self.now);
    }

    pub(super) fn get(&self) -> &Arc<Service> {
        self.state.services().get(self.leader.service).unwrap()
    }

    pub(super) fn update_state(&self) -> UpdateState {
        let status = self.get().update_status.as_ref();
        status.map_or(UpdateState::Unknown, |s| s.state)
    }

    pub(super) fn update_message(&self) -> String {
        let status = self.get().update_status.as_ref();
        status.map(|s| s.message.clone()).unwrap_or_default()
    }

    pub(super) fn tasks(&self) -> Vec<&Arc<Task>> {
        let mut tasks: Vec<_> = self.state.tasks().of_service(self.leader.service).collect();
        tasks.sort_by_key(|t| age(t));
        tasks
    }

    pub(super) fn in_state(&self, state: TaskState) -> Vec<&Arc<Task>> {
        let mut tasks = self.tasks();
        tasks.retain(|t| t.status.state == state);
        tasks
    }

    /// Tasks whose node no longer fitted them.
    pub(super) fn evicted(&self) -> Vec<&Arc<Task>> {
        let mut tasks = self.tasks();
        tasks.retain(|t| &*t.status.err == EVICTED);
        tasks
    }

    pub(super) fn running(&self) -> Vec<&Arc<Task>> {
        let mut tasks = self.in_state(TaskState::Running);
        tasks.retain(|t| is_up(&self.state, t) && t.desired_state == TaskState::Running);
        tasks
    }

    pub(super) fn count_running(&self, image: &str) -> usize {
        self.images_running().values().filter(|running| *running == image).count()
    }

    /// The slots that run a task, with the image they run.
    pub(super) fn images_running(&self) -> BTreeMap<SlotKey, String> {
        let running = self.running().into_iter();
        running.map(|t| (SlotKey::of(t), t.spec().container().unwrap().image.clone())).collect()
    }

    pub(super) fn slots_running(&self) -> Vec<u64> {
        let slots: BTreeSet<u64> = self.running().iter().map(|t| t.slot).collect();
        slots.into_iter().collect()
    }

    /// Allows the running tasks to overlap with their replacements.
    pub(super) fn expect_overlap(&mut self) {
        let running = self.in_state(TaskState::Running);
        let ids: Vec<TaskId> = running.iter().map(|t| t.id).collect();
        self.leader.monitor.lost.extend(ids);
    }

    /// Allows job runs to overlap.
    pub(super) fn expect_runs_side_by_side(&mut self) {
        self.leader.monitor.side_by_side = true;
    }

    /// Returns every task ever created, with its time and slot.
    pub(super) fn created(&self) -> &[(Timestamp, SlotKey, TaskId)] {
        &self.leader.monitor.created
    }

    pub(super) fn act(&mut self, action: Action) {
        self.inner.act(action).unwrap();
    }

    /// Returns the orchestrator's plan without applying it.
    pub(super) fn plan(&mut self) -> Plan {
        stages::plan(self)
    }

    pub(super) fn plan_evictions(&mut self) -> Plan {
        let c = &mut self.inner;
        c.leader.enforcer.plan(&c.state, c.now)
    }

    pub(super) fn plan_deletions(&mut self) -> Plan {
        let c = &mut self.inner;
        c.leader.reaper.plan(&c.state, c.now)
    }

    /// Runs everything but the orchestrator once.
    pub(super) fn work(&mut self) {
        stages::work(self);
    }

    pub(super) fn settle(&mut self) {
        self.inner.settle().unwrap();
    }

    /// Advances the clock in fixed steps, so that the stages also plan when no timer is due.
    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now.plus(time);
        self.settle();
        while self.now < end {
            let next = self.now.plus(Duration::from_millis(250));
            self.now = next.min(end.max(self.now));
            self.settle();
        }
    }

    pub(super) fn report(&self, task: &Task, state: TaskState) -> Action {
        status_report(task, state, None, self.now)
    }

    pub(super) fn fail(&mut self, id: TaskId) {
        let task = self.state.tasks().get(id).unwrap().clone();
        let action = self.report(&task, TaskState::Failed);
        self.act(action);
    }

    /// Asserts that no job run has more runnable tasks than its concurrency allows.
    pub(super) fn check_concurrency(&self) {
        let most = match self.get().spec.mode {
            ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent as usize,
            _ => self.nodes.len(),
        };
        let mut live: BTreeMap<u64, usize> = BTreeMap::new();
        for task in self.tasks().iter().filter(|t| t.is_runnable()) {
            if let Some(run) = task.job_iteration {
                *live.entry(run).or_default() += 1;
            }
        }
        assert!(live.values().all(|n| *n <= most), "{live:?}");
    }
}
