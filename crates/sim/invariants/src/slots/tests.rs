//! Tests of what counts as an update step or a restart attempt.

use cluster_state::{Action, NewTask, Object};
use types::service::UpdateStatus;
use types::task::{RestartPolicy, TaskStatus};
use types::{ContainerSpec, Node, NodeId, NodeSpec, Runtime, Timestamp};

use super::*;
use crate::testing::{applied, report, service, task, want};

/// A service of two slots that starts replacements first and rolls back one slot at a time.
struct World {
    state: State,
    checker: Checker,
}

fn spec(image: &str) -> Arc<ServiceSpec> {
    let mut spec = ServiceSpec {
        mode: ServiceMode::Replicated { replicas: 2 },
        update: Some(UpdateConfig {
            parallelism: 0,
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        }),
        rollback: Some(UpdateConfig::default()),
        ..ServiceSpec::default()
    };
    spec.task.runtime = Runtime::Container(Box::new(ContainerSpec {
        image: image.to_owned(),
        ..ContainerSpec::default()
    }));
    Arc::new(spec)
}

impl World {
    /// A service without tasks.
    fn of(spec: &ServiceSpec) -> Self {
        let mut world = Self { state: State::default(), checker: Checker::new() };
        let new = Service::new(service(), spec.clone());
        world.must(vec![Action::Create(Object::from(new))]);
        world
    }

    /// Slots 1 and 2 run tasks 1 and 2; an update put tasks 3 and 4 beside them and is rolled back.
    fn rolling_back() -> Self {
        let mut world = Self::of(&spec("v1"));
        world.must(vec![world.created(1, 1), world.created(2, 2)]);
        world.must(vec![world.goes_to("v2", UpdateState::Updating)]);
        world.must(vec![world.created(3, 1), world.created(4, 2)]);
        world.must(vec![world.goes_to("v1", UpdateState::RollbackStarted)]);
        world
    }

    fn goes_to(&self, image: &str, state: UpdateState) -> Action {
        let mut new = Service::clone(self.state.services().get(service()).unwrap());
        let previous = (new.spec, new.spec_version);
        (new.spec, new.spec_version) = match (new.previous_spec, new.previous_spec_version) {
            (Some(spec), Some(version)) => (spec, version),
            _ => (spec(image), new.meta.version),
        };
        (new.previous_spec, new.previous_spec_version) = (Some(previous.0), Some(previous.1));
        new.update_status =
            Some(UpdateStatus { state, started_at: self.now(), ..UpdateStatus::default() });
        Action::Update(Object::from(new))
    }

    fn created(&self, id: u128, slot: u64) -> Action {
        let of = self.state.services().get(service()).unwrap();
        Action::NewTask(NewTask {
            id: task(id),
            service: service(),
            spec_version: of.spec_version,
            slot,
            node: None,
            desired_state: TaskState::Running,
            job_iteration: None,
        })
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_secs(100 + self.state.version())
    }

    fn apply(&mut self, actions: Vec<Action>) -> Verdict {
        let (commit, after) = applied(&self.state, self.now(), actions);
        let verdict = self.checker.check((&self.state, &after), &commit, commit.at);
        self.state = after;
        verdict
    }

    fn must(&mut self, actions: Vec<Action>) {
        assert_eq!(self.apply(actions), Ok(()));
    }
}

fn stop(n: u128) -> Action {
    want(n, TaskState::Shutdown)
}

/// A service with this policy, and a node.
fn restarting(policy: RestartPolicy) -> World {
    let mut restarts = ServiceSpec::clone(&spec("v1"));
    restarts.task.restart = Some(policy);
    let mut world = World::of(&restarts);
    let mut node = Node::new(NodeId::MIN, NodeSpec::default());
    node.status.state = NodeState::Ready;
    world.must(vec![Action::Create(node.into())]);
    world
}

impl World {
    /// Creates a task in slot 1 that exits on the node and is then shut down.
    fn tries(&mut self, n: u128, end: TaskState) {
        self.must(vec![self.created(n, 1)]);
        self.must(vec![Action::Allocate { task: task(n) }]);
        self.must(vec![Action::Assign {
            task: task(n),
            node: NodeId::MIN,
            generic: Vec::new(),
            volumes: Vec::new(),
        }]);
        self.must(vec![report(n, end)]);
        self.must(vec![stop(n)]);
    }
}

/// A service that never restarts, whose one task was rejected.
fn rejected_for_good() -> World {
    let mut world =
        restarting(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    world.tries(1, TaskState::Rejected);
    world
}

#[test]
fn replacing_runnable_task_is_not_an_attempt() {
    let tried = || {
        let mut world = restarting(RestartPolicy { max_attempts: 1, ..RestartPolicy::default() });
        world.must(vec![world.created(1, 1)]);
        world.tries(2, TaskState::Failed);
        world.tries(3, TaskState::Failed);
        world
    };
    let (mut beside, mut instead) = (tried(), tried());
    let seen = beside.apply(vec![beside.created(4, 1)]).map_err(|v| v.rule);
    assert_eq!(seen, Err("O8"));
    instead.must(vec![stop(1), instead.created(4, 1)]);
}

#[test]
fn detects_restart_against_policy() {
    let mut world = rejected_for_good();
    let seen = world.apply(vec![world.created(2, 1)]).map_err(|v| v.rule);
    assert_eq!(seen, Err("O8"));
}

#[test]
fn scaling_away_resets_restart_attempts() {
    let mut world = rejected_for_good();
    world.must(vec![want(1, TaskState::Remove)]);
    world.must(vec![world.created(2, 1)]);
}

#[test]
fn detects_rollback_above_parallelism() {
    let mut world = World::rolling_back();
    world.must(vec![stop(1), stop(2)]);
    let both = vec![stop(3), world.created(5, 1), stop(4), world.created(6, 2)];
    let seen = world.apply(both).map_err(|v| v.rule);
    assert_eq!(seen, Err("O7"));
}

#[test]
fn moving_current_tasks_is_not_an_update_step() {
    let mut world = World::rolling_back();
    let mut all: Vec<_> = (1..=4).map(stop).collect();
    all.extend([world.created(5, 1), world.created(6, 2)]);
    world.must(all);
}

#[test]
fn a_spec_that_changes_without_its_version_is_found() {
    let mut world = World::of(&spec("v1"));
    let stored = world.state.services().get(service()).unwrap();
    let changed = Service { spec: spec("v2"), ..Service::clone(stored) };

    let violation = world.apply(vec![Action::Update(changed.into())]).unwrap_err();

    assert!(violation.to_string().contains("O14"), "{violation}");
}

impl World {
    fn set_node(&mut self, id: NodeId, state: NodeState) {
        let stored = self.state.nodes().get(id).map(|node| Node::clone(node));
        let write = if stored.is_some() { Action::Update } else { Action::Create };
        let mut node = stored.unwrap_or_else(|| Node::new(id, NodeSpec::default()));
        node.status.state = state;
        self.must(vec![write(node.into())]);
    }

    /// Creates a task in slot 1, and assigns it to a new node.
    fn place(&mut self, n: u128, node: NodeId) {
        self.set_node(node, NodeState::Ready);
        self.must(vec![self.created(n, 1), Action::Allocate { task: task(n) }]);
        self.must(vec![Action::Assign { task: task(n), node, generic: vec![], volumes: vec![] }]);
    }
}

#[test]
fn the_replacement_of_an_absent_replica_waits_before_it_is_created() {
    // Task 1 is absent, and its first replacement is still stopping.
    let replace_after = |seconds: u64| {
        let mut world = World::of(&ServiceSpec { update: None, ..ServiceSpec::clone(&spec("v1")) });
        world.place(1, NodeId::MAX);
        let err = types::task::UNCONFIRMED.into();
        let status = TaskStatus { state: TaskState::Running, err, ..TaskStatus::default() };
        world.must(vec![Action::Report { task: task(1), status: status.into() }]);
        world.set_node(NodeId::MAX, NodeState::Down);
        world.place(2, NodeId::MIN);
        world.must(vec![want(2, TaskState::Remove)]);

        // Each commit takes a second.
        (1..seconds).for_each(|_| world.set_node(NodeId::MAX, NodeState::Down));
        world.apply(vec![world.created(3, 1)]).map_err(|violation| violation.rule)
    };

    assert_eq!(replace_after(59), Err("O5"));
    assert_eq!(replace_after(60), Ok(()));
}
