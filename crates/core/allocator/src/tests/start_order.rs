//! Start order between services.

use std::time::Duration;

use cluster_state::{Action, Key, NewTask, Object};
use types::options::Schedule;
use types::task::TaskStatus;
use types::{
    Annotations, NodeId, Service, ServiceId, ServiceMode, ServiceSpec, TaskId, TaskState, Timestamp,
};

use super::Harness;
use crate::Allocator;

fn depending(name: &str, on: &[&str]) -> ServiceSpec {
    let mut spec = with_mode(name, ServiceMode::default());
    spec.options.depends_on = on.iter().map(|d| d.parse().unwrap()).collect();
    spec
}

fn with_mode(name: &str, mode: ServiceMode) -> ServiceSpec {
    ServiceSpec { annotations: Annotations::named(name), mode, ..ServiceSpec::default() }
}

fn replicas(name: &str, replicas: u64) -> ServiceSpec {
    with_mode(name, ServiceMode::Replicated { replicas })
}

fn job(name: &str, total_completions: u64) -> ServiceSpec {
    let mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions };
    with_mode(name, mode)
}

impl Harness {
    fn slot_task(&mut self, service: ServiceId, slot: u64, node: Option<NodeId>) -> TaskId {
        let id = TaskId::random(&mut self.entropy);
        let declared = self.state.services().get(service).unwrap();
        let (spec_version, job) = (declared.spec_version, declared.job_status);
        self.apply(vec![Action::NewTask(NewTask {
            id,
            service,
            spec_version,
            slot,
            node,
            desired_state: if job.is_some() { TaskState::Complete } else { TaskState::Running },
            job_iteration: job.map(|j| j.iteration),
        })]);
        id
    }

    fn report(&mut self, task: TaskId, state: TaskState, err: &str) {
        let status = TaskStatus {
            state,
            err: err.into(),
            timestamp: self.now,
            applied_at: self.now,
            ..TaskStatus::default()
        };
        self.apply(vec![Action::Report { task, status: Box::new(status) }]);
    }

    fn desire(&mut self, task: TaskId, state: TaskState) {
        self.apply(vec![Action::Desire { task, state }]);
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now.plus(time);
        self.settle();
    }

    fn err(&self, task: TaskId) -> String {
        assert_eq!(self.get(task).status.state, TaskState::New);
        self.get(task).status.err.to_string()
    }

    fn passes(&mut self, task: TaskId) -> bool {
        self.settle();
        self.get(task).status.state == TaskState::Pending
    }

    fn new_leader(&mut self) {
        self.stage = Allocator::new(&self.state, Timestamp::ZERO);
    }
}

const A_WHILE: Duration = Duration::from_secs(6);

#[test]
fn a_task_waits_until_every_task_of_the_other_service_runs_and_says_which_is_missing() {
    let mut harness = Harness::new();
    let web = harness.declare(depending("web", &["db"]));
    let task = harness.slot_task(web, 1, None);
    harness.settle();
    assert_eq!(harness.err(task), "waits for service db, which does not exist");
    let db = harness.declare(replicas("db", 2));
    harness.wait(A_WHILE);
    assert_eq!(harness.err(task), "waits for service db to be healthy: 0 of 2 tasks are");
    let (one, two) = (harness.slot_task(db, 1, None), harness.slot_task(db, 2, None));
    harness.settle();
    harness.report(one, TaskState::Running, "");
    harness.report(two, TaskState::Pending, "no suitable node");
    harness.new_leader();
    harness.wait(A_WHILE);
    assert_eq!(
        harness.err(task),
        "waits for service db to be healthy: 1 of 2 tasks are, db.2 is pending: no suitable node"
    );
    harness.report(two, TaskState::Running, "");
    assert!(harness.passes(task));
}

#[test]
fn condition_started_does_not_require_health() {
    let mut harness = Harness::new();
    let db = harness.declare(replicas("db", 1));
    let up = harness.slot_task(db, 1, None);
    let (starts, runs) = (
        harness.declare(depending("init", &["db:started"])),
        harness.declare(depending("web", &["db"])),
    );
    let (starts, runs) = (harness.slot_task(starts, 1, None), harness.slot_task(runs, 1, None));
    assert!(!harness.passes(starts));
    harness.report(up, TaskState::Starting, "");
    assert!(harness.passes(starts) && !harness.passes(runs));
}

#[test]
fn dependencies_hold_back_only_new_slots() {
    let mut harness = Harness::new();
    let db = harness.declare(replicas("db", 1));
    let up = harness.slot_task(db, 1, None);
    harness.settle();
    harness.report(up, TaskState::Running, "");
    let web = harness.declare(depending("web", &["db"]));
    let first = harness.slot_task(web, 1, None);
    assert!(harness.passes(first));
    harness.report(up, TaskState::Failed, "exit code 1");
    harness.desire(up, TaskState::Shutdown);
    harness.report(first, TaskState::Failed, "");
    let next = harness.slot_task(web, 1, None);
    let other_slot = harness.slot_task(web, 2, None);
    harness.new_leader();
    assert!(harness.passes(next));
    assert!(!harness.passes(other_slot));
}

#[test]
fn cancelled_waiting_task_does_not_count_as_first_start() {
    let mut harness = Harness::new();
    let web = harness.declare(depending("web", &["db"]));
    let first = harness.slot_task(web, 1, None);
    harness.settle();
    harness.desire(first, TaskState::Shutdown);
    harness.apply(vec![Action::Report {
        task: first,
        status: Box::new(TaskStatus { state: TaskState::Shutdown, ..TaskStatus::default() }),
    }]);
    let next = harness.slot_task(web, 1, None);
    assert!(!harness.passes(next));
}

#[test]
fn a_job_that_is_waited_for_must_complete_in_its_present_run() {
    let mut harness = Harness::new();
    let migrate = harness.declare(job("migrate", 2));
    let web = harness.declare(depending("web", &["migrate:completed"]));
    let task = harness.slot_task(web, 1, None);
    let (zero, one) = (harness.slot_task(migrate, 0, None), harness.slot_task(migrate, 1, None));
    harness.settle();
    harness.report(zero, TaskState::Complete, "");
    harness.report(one, TaskState::Failed, "exit code 1");
    harness.desire(one, TaskState::Shutdown);
    harness.wait(A_WHILE);
    assert_eq!(
        harness.err(task),
        "waits for service migrate to be completed: 1 of 2 tasks are, migrate.1 is failed: \
         exit code 1"
    );
    let again = harness.slot_task(migrate, 1, None);
    harness.settle();
    harness.report(again, TaskState::Complete, "");
    assert!(harness.passes(task));
}

#[test]
fn a_global_service_is_healthy_when_it_runs_on_each_of_its_nodes() {
    let mut harness = Harness::new();
    let agent = harness.declare(with_mode("agent", ServiceMode::Global));
    let web = harness.declare(depending("web", &["agent"]));
    let task = harness.slot_task(web, 1, None);
    harness.settle();
    assert_eq!(harness.err(task), "waits for service agent to be healthy: it has no task yet");
    let nodes = [0, 1].map(|_| NodeId::random(&mut harness.entropy));
    let tasks = nodes.map(|node| harness.slot_task(agent, 0, Some(node)));
    harness.settle();
    harness.report(tasks[0], TaskState::Running, "");
    assert!(!harness.passes(task));
    harness.report(tasks[1], TaskState::Running, "");
    assert!(harness.passes(task));
}

#[test]
fn a_global_job_of_which_one_node_failed_for_good_is_not_completed() {
    let mut harness = Harness::new();
    let prepare = harness.declare(with_mode("prepare", ServiceMode::GlobalJob));
    let web = harness.declare(depending("web", &["prepare:completed"]));
    let task = harness.slot_task(web, 1, None);
    let nodes = [0, 1].map(|_| NodeId::random(&mut harness.entropy));
    let tasks = nodes.map(|node| harness.slot_task(prepare, 0, Some(node)));
    harness.settle();
    harness.report(tasks[0], TaskState::Complete, "");
    harness.report(tasks[1], TaskState::Failed, "");
    harness.desire(tasks[1], TaskState::Shutdown);
    harness.wait(A_WHILE);
    let (node, text) = (nodes[1], harness.err(task));
    assert!(text.ends_with(&format!("1 of 2 tasks are, prepare.{node} is failed")), "{text}");
}

#[test]
fn impossible_condition_suggests_a_valid_one() {
    let mut harness = Harness::new();
    harness.declare(job("migrate", 1));
    harness.declare(replicas("db", 1));
    let web = harness.declare(depending("web", &["migrate", "db:completed", "gone"]));
    let task = harness.slot_task(web, 1, None);
    harness.settle();
    assert_eq!(
        harness.err(task),
        "waits for service migrate to be healthy, but it is a job: depend on migrate:completed \
         (and for 2 other services)"
    );
    let other = harness.declare(depending("other", &["db:completed"]));
    let task = harness.slot_task(other, 1, None);
    harness.settle();
    assert!(harness.err(task).ends_with("but it is not a job: depend on db:healthy"));
}

#[test]
fn a_scheduled_job_is_waited_for_until_its_first_run_and_waits_itself_in_each_run() {
    let mut harness = Harness::new();
    let mut nightly = job("nightly", 1);
    nightly.options.schedule = Some(Schedule::of("0 3 * * *"));
    let nightly = harness.declare(nightly);
    let web = harness.declare(depending("web", &["nightly:completed"]));
    let task = harness.slot_task(web, 1, None);
    harness.settle();
    assert!(harness.err(task).ends_with("its schedule has not run it yet"));

    let mut report = depending("report", &["db"]);
    report.mode = job("report", 1).mode;
    let report = harness.declare(report);
    let db = harness.declare(replicas("db", 1));
    let up = harness.slot_task(db, 1, None);
    harness.settle();
    harness.report(up, TaskState::Running, "");
    let first_run = harness.slot_task(report, 0, None);
    assert!(harness.passes(first_run));
    harness.desire(up, TaskState::Shutdown);
    for id in [report, nightly] {
        let mut service = Service::clone(harness.state.services().get(id).unwrap());
        service.job_status.as_mut().unwrap().iteration += 1;
        harness.apply(vec![Action::Update(Object::from(service))]);
    }
    let second_run = harness.slot_task(report, 0, None);
    assert!(!harness.passes(second_run));
}

#[test]
fn removing_dependency_unblocks_tasks() {
    let mut harness = Harness::new();
    let web = harness.declare(depending("web", &["db"]));
    let task = harness.slot_task(web, 1, None);
    assert!(!harness.passes(task));
    let mut service = Service::clone(harness.state.services().get(web).unwrap());
    service.spec = depending("web", &[]).into();
    service.spec_version = service.meta.version;
    harness.apply(vec![Action::Update(Object::from(service))]);
    assert!(harness.passes(task));
}

#[test]
fn waits_for_recreated_dependency() {
    let mut harness = Harness::new();
    let db = harness.declare(replicas("db", 1));
    let web = harness.declare(depending("web", &["DB"]));
    let task = harness.slot_task(web, 1, None);
    assert!(!harness.passes(task));
    harness.apply(vec![Action::Remove(Key::Service(db))]);
    harness.wait(A_WHILE);
    assert_eq!(harness.err(task), "waits for service DB, which does not exist");
    let db = harness.declare(replicas("db", 1));
    let up = harness.slot_task(db, 1, None);
    harness.settle();
    harness.report(up, TaskState::Running, "");
    assert!(harness.passes(task));
}

#[test]
fn rate_limits_status_updates_of_waiting_tasks() {
    let mut harness = Harness::new();
    let db = harness.declare(replicas("db", 50));
    let web = harness.declare(depending("web", &["db"]));
    let waiting: Vec<_> = (1..=10).map(|n| harness.slot_task(web, n, None)).collect();
    harness.settle();
    let written = harness.get(waiting[0]).meta.version;
    for n in 1..50 {
        let task = harness.slot_task(db, n, None);
        harness.settle();
        harness.report(task, TaskState::Running, "");
        harness.settle();
    }
    assert_eq!(harness.get(waiting[0]).meta.version, written);
    let plan = harness.plan();
    assert!(plan.steps.is_empty());
    assert!(plan.wake_at.is_some_and(|at| at > harness.now), "it will be, a little later");
    harness.wait(A_WHILE);
    assert!(harness.err(waiting[9]).ends_with("49 of 50 tasks are"));
    assert!(harness.plan().steps.is_empty());
    harness.new_leader();
    assert!(harness.plan().steps.is_empty());
}

#[test]
fn a_global_service_for_no_node_counts_as_started() {
    for (constraint, passes) in [("node.labels.gpu==true", true), ("node.labels.gpu!=true", false)]
    {
        let mut harness = Harness::new();
        let node = types::Node::new(NodeId::MIN, types::NodeSpec::default());
        harness.apply(vec![Action::Create(Object::from(node))]);
        let mut exporter = with_mode("exporter", ServiceMode::Global);
        exporter.task.placement.get_or_insert_default().constraints = vec![constraint.into()];
        harness.declare(exporter);
        let web = harness.declare(depending("web", &["exporter:started"]));
        let task = harness.slot_task(web, 1, None);
        harness.settle();
        assert_eq!(harness.passes(task), passes, "{constraint}");
    }
}
