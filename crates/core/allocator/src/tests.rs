//! Tests of the stage as a whole.

mod networks;
mod start_order;

use std::sync::Arc;

use cluster_state::{Action, Draft, NewTask, Object, Plan, State, Step};
use types::entropy::SeededEntropy;
use types::service::{EndpointSpec, PortConfig, PublishMode};
use types::{Annotations, Service, ServiceId, ServiceSpec, Task, TaskId, TaskState, Timestamp};

use crate::Allocator;
use crate::claims::Claims;

struct Harness {
    state: State,
    stage: Allocator,
    entropy: SeededEntropy,
    now: Timestamp,
}

impl Harness {
    fn new() -> Self {
        let state = State::default();
        Self {
            stage: Allocator::new(&state, Timestamp::ZERO),
            state,
            entropy: SeededEntropy::new(1),
            now: Timestamp::from_secs(2),
        }
    }

    fn apply(&mut self, actions: Vec<Action>) {
        let mut draft = Draft::new(&self.state, Timestamp::from_secs(1));
        draft.add(Step::together(actions)).unwrap();
        let (tx, ..) = draft.finish();
        let commit = self.state.apply(&tx).unwrap();
        commit.changes.iter().for_each(|c| self.stage.observe(c));
    }

    fn plan(&mut self) -> Plan {
        let (view, now) = (self.state.clone(), self.now);
        self.stage.plan(&view, now, &mut self.entropy)
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            let plan = self.plan();
            if plan.steps.is_empty() {
                assert_eq!(*self.stage.claims, Claims::of(&self.state));
                return;
            }
            for step in plan.steps {
                if step.guards.iter().all(|g| g.holds(&self.state)) {
                    self.apply(step.actions.into_vec());
                }
            }
        }
        panic!("the allocator does not settle");
    }

    fn service(&mut self, name: &str, ports: Vec<PortConfig>) -> ServiceId {
        self.declare(spec(name, ports))
    }

    fn declare(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = ServiceId::random(&mut self.entropy);
        let service = Service {
            job_status: spec.mode.is_job().then(types::service::JobStatus::default),
            ..Service::new(id, spec)
        };
        self.apply(vec![Action::Create(Object::from(service))]);
        id
    }

    fn change_ports(&mut self, id: ServiceId, ports: Vec<PortConfig>) {
        let mut service = Service::clone(self.state.services().get(id).unwrap());
        let name = service.spec.annotations.name.clone();
        service.spec = Arc::new(spec(&name, ports));
        service.spec_version = service.meta.version;
        self.apply(vec![Action::Update(Object::from(service))]);
    }

    fn task(&mut self, service: ServiceId) -> TaskId {
        let version = self.state.services().get(service).unwrap().spec_version;
        self.task_of(service, version)
    }

    fn task_of(&mut self, service: ServiceId, spec_version: u64) -> TaskId {
        let id = TaskId::random(&mut self.entropy);
        self.apply(vec![Action::NewTask(NewTask {
            id,
            service,
            spec_version,
            slot: 1,
            node: None,
            desired_state: TaskState::Running,
            job_iteration: None,
        })]);
        id
    }

    fn get(&self, id: TaskId) -> &Task {
        self.state.tasks().get(id).unwrap()
    }

    fn published(&self, id: ServiceId) -> Vec<u32> {
        let service = self.state.services().get(id).unwrap();
        let endpoint = service.endpoint.as_ref().unwrap();
        endpoint.ports.iter().map(|p| p.published_port).collect()
    }
}

fn spec(name: &str, ports: Vec<PortConfig>) -> ServiceSpec {
    ServiceSpec {
        annotations: Annotations::named(name),
        endpoint: Some(EndpointSpec { ports, ..EndpointSpec::default() }),
        ..ServiceSpec::default()
    }
}

fn port(target: u32, published: u32) -> PortConfig {
    PortConfig { target_port: target, published_port: published, ..PortConfig::default() }
}

fn host_port(target: u32, published: u32) -> PortConfig {
    PortConfig { publish_mode: PublishMode::Host, ..port(target, published) }
}

#[test]
fn task_without_ports_is_allocated_immediately() {
    let mut harness = Harness::new();
    let service = harness.service("web", Vec::new());
    let task = harness.task(service);
    harness.settle();
    assert_eq!(harness.get(task).status.state, TaskState::Pending);
    assert!(harness.state.services().get(service).unwrap().endpoint.is_none());
    assert!(harness.stage.waiting.is_empty());
}

#[test]
fn a_task_gets_the_ports_that_its_service_was_given() {
    let mut harness = Harness::new();
    let ports = vec![port(80, 8080), port(81, 0), host_port(82, 0), host_port(83, 8080)];
    let service = harness.service("web", ports);
    let task = harness.task(service);
    harness.settle();
    assert_eq!(harness.published(service), [8080, 30_000, 0, 8080]);
    let endpoint = harness.get(task).endpoint.clone().unwrap();
    assert_eq!(endpoint.ports[1].published_port, 30_000);
}

#[test]
fn a_task_of_an_earlier_spec_publishes_the_ports_of_that_spec() {
    let mut harness = Harness::new();
    let service = harness.service("web", vec![host_port(80, 80)]);
    harness.task(service);
    harness.settle();
    for present in [vec![host_port(8080, 80)], Vec::new()] {
        harness.change_ports(service, present.clone());
        let (like, new) = (harness.task_of(service, 0), harness.task(service));
        harness.settle();
        let ports = |task| harness.get(task).endpoint.clone().unwrap().ports.clone();
        assert_eq!(ports(like), [host_port(80, 80)]);
        assert_eq!(ports(new), present);
    }
}

#[test]
fn upstream_services_made_at_the_same_time_publish_the_same_port() {
    let mut harness = Harness::new();
    let first = harness.service("first", vec![port(80, 8080)]);
    harness.settle();
    let second = harness.service("second", vec![port(80, 8080)]);
    let task = harness.task(second);
    harness.settle();
    assert_eq!(harness.get(task).status.state, TaskState::New);
    assert_eq!(
        &*harness.get(task).status.err,
        "port 8080/tcp is published by service first, choose another or remove that"
    );
    harness.change_ports(first, vec![port(80, 8081)]);
    harness.settle();
    assert_eq!(harness.get(task).status.state, TaskState::Pending);
    assert_eq!(harness.published(second), [8080]);
}

#[test]
fn reuses_port_only_after_its_release_is_observed() {
    let mut harness = Harness::new();
    let mut ids = ["one", "two"].map(|name| harness.service(name, Vec::new()));
    ids.sort();
    let [first, second] = ids;
    harness.change_ports(first, vec![port(80, 8080)]);
    harness.settle();
    harness.change_ports(first, Vec::new());
    harness.change_ports(second, vec![port(80, 8080)]);
    let plan = harness.plan();
    // A concurrent update invalidates the step that releases the port.
    harness.change_ports(first, vec![port(80, 8080)]);
    for step in plan.steps {
        let of_first =
            |a: &Action| matches!(a, Action::Update(Object::Service(s)) if s.id == first);
        if !step.actions.iter().any(of_first) {
            harness.apply(step.actions.into_vec());
        }
    }
    harness.settle();
    assert_eq!(harness.published(first), [8080]);
    let has = harness.state.services().get(second).unwrap().endpoint.clone();
    assert_eq!(has, None, "the port belongs to one service");
    harness.change_ports(first, Vec::new());
    harness.settle();
    assert_eq!(harness.published(second), [8080]);
}

#[test]
fn reassigns_port_planned_for_removed_service() {
    let mut harness = Harness::new();
    let mut ids = ["one", "two"].map(|name| harness.service(name, vec![port(80, 8080)]));
    ids.sort();
    let [first, second] = ids;
    let plan = harness.plan();
    let actions = plan.steps.iter().flat_map(|step| &step.actions);
    let given = actions.filter(|a| matches!(a, Action::Update(Object::Service(_))));
    assert_eq!(given.count(), 1);
    harness.apply(vec![Action::Remove(cluster_state::Key::Service(first))]);
    harness.settle();
    assert_eq!(harness.published(second), [8080]);
}

#[test]
fn dynamic_port_survives_update_and_leader_change() {
    let mut harness = Harness::new();
    harness.service("other", vec![port(1, 0)]);
    let service = harness.service("web", vec![port(80, 0)]);
    harness.settle();
    assert_eq!(harness.published(service), [30_001]);
    harness.stage = Allocator::new(&harness.state, Timestamp::ZERO);
    harness.change_ports(service, vec![port(80, 0), port(90, 0)]);
    harness.settle();
    assert_eq!(harness.published(service), [30_001, 30_002]);
}

#[test]
fn dynamic_port_avoids_explicitly_requested_ports() {
    let mut harness = Harness::new();
    let chooser = harness.service("chooser", vec![port(80, 0)]);
    let asker = harness.service("asker", vec![port(80, 30_000)]);
    harness.settle();
    assert_eq!(harness.published(asker), [30_000]);
    assert_ne!(harness.published(chooser), [30_000]);
}

#[test]
fn a_service_finds_every_dynamic_port_and_then_says_that_none_is_left() {
    let mut harness = Harness::new();
    let all = DYNAMIC.map(|n| port(n, 0)).collect();
    let service = harness.service("all", all);
    let late = harness.service("late", vec![port(80, 0)]);
    let task = harness.task(late);
    harness.settle();
    let mut ports = harness.published(service);
    ports.sort_unstable();
    assert_eq!(ports, DYNAMIC.collect::<Vec<_>>());
    assert!(harness.get(task).status.err.starts_with("no tcp port is left in 30000-32767"));
}

const DYNAMIC: std::ops::RangeInclusive<u32> = crate::DYNAMIC_PORTS;

#[test]
fn planning_on_the_planned_state_proposes_nothing_also_after_a_leader_change() {
    let mut harness = Harness::new();
    harness.service("a", vec![port(80, 80)]);
    let refused = harness.service("b", vec![port(80, 80), port(81, 0)]);
    harness.task(refused);
    harness.settle();
    assert!(harness.plan().steps.is_empty());
    harness.stage = Allocator::new(&harness.state, Timestamp::ZERO);
    assert!(harness.plan().steps.is_empty());
}
