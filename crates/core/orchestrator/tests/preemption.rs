//! A preempted task is replaced like any other, and the orchestrator and scheduler converge.

#![expect(clippy::unwrap_used, reason = "a test helper may panic")]

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, State, Step};
use orchestrator::Orchestrator;
use scheduler::Scheduler;
use test_cluster::{Leader, TestCluster, ready_node};
use types::node::NodeDescription;
use types::{
    Annotations, Cluster, ClusterId, ClusterSpec, Node, NodeId, Resources, Service, ServiceId,
    ServiceMode, ServiceSpec, Task, TaskState, Timestamp,
};

const CPU: i64 = 1_000_000_000;

struct Stages {
    orchestrator: Orchestrator,
    scheduler: Scheduler,
}

impl Leader for Stages {
    const ROUNDS_MAX: usize = 200;

    fn round(c: &mut TestCluster<Self>) -> Option<Timestamp> {
        c.now = c.now.plus(Duration::from_millis(500));
        let plan = c.leader.orchestrator.plan(&c.state, c.now, &mut c.entropy);
        assert_eq!(c.apply(plan.steps), 0);
        assert_eq!(c.apply(allocations(&c.state)), 0);
        c.run_agents();
        let plan = c.leader.scheduler.plan(&c.state, c.now, &mut c.entropy);
        assert_eq!(c.apply(plan.steps), 0);
        None
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, _: &State, _: Timestamp) {
        for change in &commit.changes {
            self.orchestrator.observe(change);
            self.scheduler.observe(change);
        }
    }
}

fn allocations(state: &State) -> Vec<Step> {
    let is_new = |t: &&Arc<Task>| t.status.state == TaskState::New && t.is_runnable();
    let allocate = |t: &Arc<Task>| Step::unguarded(Action::Allocate { task: t.id });
    state.tasks().iter().filter(is_new).map(allocate).collect()
}

fn create(c: &mut TestCluster<Stages>, object: impl Into<cluster_state::Object>) {
    c.act(Action::Create(object.into())).unwrap();
    c.settle().unwrap();
}

fn service(n: u128, priority: u8, replicas: u64) -> Service {
    let mut spec = ServiceSpec {
        annotations: Annotations::named(format!("service-{n}")),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.options.priority = priority;
    spec.task.resources.reservations =
        Some(Resources { nano_cpus: 2 * CPU, ..Resources::default() });
    Service::new(ServiceId::from_u128(n).unwrap(), spec)
}

fn running(state: &State, n: u128) -> usize {
    let tasks = state.tasks().of_service(ServiceId::from_u128(n).unwrap());
    let runs = |t: &&Arc<Task>| t.status.state == TaskState::Running && t.is_runnable();
    tasks.filter(runs).count()
}

fn node(n: u128) -> Node {
    let description = NodeDescription {
        resources: Resources { nano_cpus: 4 * CPU, ..Resources::default() },
        ..NodeDescription::default()
    };
    ready_node(NodeId::from_u128(n).unwrap(), description)
}

fn cluster() -> Cluster {
    let mut spec = ClusterSpec::default();
    spec.options.preemption = true;
    Cluster::new(ClusterId::MIN, spec)
}

#[test]
fn preempted_task_is_replaced_when_capacity_returns() {
    let mut c = TestCluster::new(1, Timestamp::from_secs(1_000), |state, now| Stages {
        orchestrator: Orchestrator::new(state, now),
        scheduler: Scheduler::new(state, now),
    });
    create(&mut c, cluster());
    (1..=2).for_each(|n| create(&mut c, node(n)));
    create(&mut c, service(1, 10, 4));
    assert_eq!(running(&c.state, 1), 4, "the cluster is full");
    create(&mut c, service(2, 70, 2));
    assert_eq!((running(&c.state, 1), running(&c.state, 2)), (2, 2));
    let waiting = c.state.tasks().unplaced().filter(|t| t.is_runnable());
    assert_eq!(waiting.count(), 2, "each displaced slot has a successor");
    let all = || c.state.tasks().iter();
    let displaced = all().filter(|t| t.status.err.starts_with("displaced by task "));
    assert_eq!(displaced.count(), 2, "no more than needed, and no ping-pong");
    create(&mut c, node(3));
    assert_eq!((running(&c.state, 1), running(&c.state, 2)), (4, 2));
}
