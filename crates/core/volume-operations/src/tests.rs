//! Tests of the controller against a real cluster state and simulated nodes.

use std::time::Duration;

use cluster_state::{Action, Key, Step};
use test_state::node_id as node;
use types::backup::{Method, Retention};
use types::container::{Mount, MountKind, VolumeOptions};
use types::entropy::SeededEntropy;
use types::generation::CopyRecord;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::{
    Annotations, Claim, ClaimId, ContainerSpec, Entropy, Inventory, Meta, Node, NodeId, NodeRole,
    NodeState, Operation, OperationId, Runtime, Service, ServiceId, ServiceMode, ServiceSpec,
    Target, Task, TaskId, TaskState, Timestamp,
};

use crate::*;

mod architectures;
mod checks;
mod data_history;
mod defaults;
mod first_backups;
mod image_volumes;
mod moments;
mod moves;
mod recovery;
mod removals;
mod replicated_undo;
mod restored_images;
mod state_backups;

const MINUTE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// Midnight of some day.
const START: u64 = 20_000 * 86_400;

fn mount(labels: &[(&str, &str)]) -> Mount {
    let label =
        |(key, value): &(&str, &str)| (format!("swarm.volume.backup.{key}"), (*value).to_owned());
    Mount {
        kind: MountKind::Volume,
        source: "data".to_owned(),
        volume: Some(VolumeOptions {
            labels: labels.iter().map(label).collect(),
            ..<_>::default()
        }),
        ..Mount::default()
    }
}

fn target(has_cluster_state: bool) -> Target {
    Target { has_cluster_state, ..test_state::backup_target() }
}

/// Node 1 is a manager. Task `MIN` of service `db` runs on node 2, which holds volume `data`.
struct World {
    world: test_state::World,
    controller: BackupController,
}

test_state::extends_world!(World);

impl World {
    fn new(labels: &[(&str, &str)], has_cluster_state: bool) -> Self {
        Self::at_level(types::level::NEWEST, labels, has_cluster_state)
    }

    fn at_level(level: u32, labels: &[(&str, &str)], has_cluster_state: bool) -> Self {
        let mut world = test_state::World::starting_at(Timestamp::from_secs(START), level, 3);
        world.edit_node(1, |node| node.role = NodeRole::Manager);
        (1..=3).for_each(|number| world.edit_inventory(number, |_| ()));
        let mut world = Self { controller: BackupController::new(&world.state, world.now), world };

        let mut spec = ServiceSpec {
            annotations: Annotations::named("db"),
            mode: ServiceMode::Replicated { replicas: 1 },
            ..ServiceSpec::default()
        };
        let container = ContainerSpec { mounts: vec![mount(labels)], ..<_>::default() };
        spec.task.runtime = Runtime::Container(container.into());
        let service = Service::new(ServiceId::MIN, spec);
        let mut task = Task::new(TaskId::MIN, service.spec.clone());
        (task.service_id, task.node_id) = (Some(service.id), Some(node(2)));
        task.status.state = TaskState::Running;
        let mut claim = Claim::new(ClaimId::MIN, "data", 1, node(2));
        (claim.pinned, claim.created) = (true, true);
        let objects = [service.into(), task.into(), claim.into(), target(has_cluster_state).into()];
        world.write(objects.into_iter().map(Action::Create).collect());
        world
    }

    fn commit(&mut self, steps: Vec<Step>) {
        self.world.commit(steps);
        for change in self.take_changes() {
            self.controller.observe(&change);
        }
    }

    fn write(&mut self, actions: Vec<Action>) {
        if !actions.is_empty() {
            self.commit(vec![Step::together(actions)]);
        }
        self.settle();
    }

    /// Plans until nothing is left to do, and checks that a new leader would agree.
    fn settle(&mut self) -> Option<Timestamp> {
        for _ in 0..20 {
            let plan =
                (self.controller).plan(&self.world.state, self.world.now, &mut self.world.entropy);
            if plan.steps.is_empty() {
                let mut fresh = BackupController::new(&self.state, self.now);
                assert_eq!(
                    fresh.plan(&self.world.state, self.world.now, &mut self.world.entropy),
                    plan
                );
                return plan.wake_at;
            }
            self.commit(plan.steps);
        }
        panic!("the controller does not settle");
    }

    /// Lets time pass, waking the controller only when it asks for it.
    fn wait(&mut self, time: Duration) {
        let end = self.now.plus(time);
        while let Some(at) = self.settle().filter(|at| *at <= end) {
            self.now = at;
        }
        self.now = end;
    }

    /// Lets a node report a copy of `data` that was the current one on `holder` in a generation.
    fn report_copy(&mut self, number: u128, generation: u64, holder: u128) {
        let origin = self.state.claim("data", 1).unwrap().origin();
        let holder = node(holder);
        let record = CopyRecord { generation, holder, is_current: true, origin, resumed_in: 0 };

        let mut inventory = Inventory::clone(self.state.inventories().get(node(number)).unwrap());
        inventory.local.insert("data".to_owned());
        inventory.generations.records.insert(("data".to_owned(), 1), record);
        self.write(vec![Action::Update(inventory.into())]);
    }

    fn active(&self) -> Vec<Operation> {
        let all = self.state.operations().iter().filter(|o| o.is_active());
        all.map(|operation| Operation::clone(operation)).collect()
    }

    fn get(&self, id: OperationId) -> &Operation {
        self.state.operations().get(id).unwrap()
    }

    fn reports(&mut self, id: OperationId, phases: &[Phase]) {
        for phase in phases {
            let (operation, progress) =
                (self.get(id).clone(), (*phase, OperationOutcome::default()));
            let actions = report(
                &self.world.state,
                (&operation, operation.node),
                progress,
                &mut self.world.entropy,
            );
            self.write(actions);
        }
    }

    fn ask(&mut self, wanted: RequestKind) -> Result<OperationId, Refusal> {
        let id = OperationId::random(&mut self.entropy);
        let request =
            OperationRequest { volume: "data".to_owned(), slot: None, target: None, kind: wanted };
        let actions = start(&self.state, id, request)?;
        self.write(actions);
        Ok(id)
    }

    fn restore(&mut self, on: u128, abandoned: Option<u128>) -> Result<OperationId, Refusal> {
        self.ask(RequestKind::Restore(RestoreRequest {
            node: Some(node(on)),
            abandoned: abandoned.map(node),
            ..<_>::default()
        }))
    }

    fn set(&mut self, number: u128, state: NodeState) {
        let mut next = Node::clone(self.state.nodes().get(node(number)).unwrap());
        next.status.state = state;
        self.write(vec![Action::Update(next.into())]);
    }

    fn task(&self) -> &Task {
        self.state.tasks().get(TaskId::MIN).unwrap()
    }

    fn end_task(&mut self) {
        let mut status = Box::new(self.task().status.clone());
        status.state = TaskState::Shutdown;
        let task = TaskId::MIN;
        self.write(vec![Action::Report { task, status }]);
    }

    fn home(&self) -> NodeId {
        self.state.claim("data", 1).unwrap().node
    }

    /// Lets the active operations succeed, and returns the names of their volumes.
    fn finish(&mut self) -> Vec<String> {
        let mut volumes = Vec::new();
        for operation in self.active() {
            self.reports(operation.id, &[Phase::Running, Phase::Done]);
            volumes.push(operation.volume);
        }
        volumes.sort();
        volumes
    }

    /// Replaces the mounts of the service and of its task, and claims their volumes on node 2.
    fn set_mounts(&mut self, mounts: Vec<Mount>) {
        let mut actions = Vec::new();
        for mount in mounts.iter().filter(|m| self.world.state.claim(&m.source, 1).is_none()) {
            let id = ClaimId::random(&mut self.world.entropy);
            let mut claim = Claim::new(id, &mount.source, 1, node(2));
            (claim.pinned, claim.created) = (true, true);
            actions.push(Action::Create(claim.into()));
        }
        let mut service = Service::clone(self.state.services().get(ServiceId::MIN).unwrap());
        let container = ContainerSpec { mounts, ..<_>::default() };
        let spec = std::sync::Arc::make_mut(&mut service.spec);
        spec.task.runtime = Runtime::Container(container.into());
        let mut task = self.task().clone();
        task.service_spec = service.spec.clone();
        actions.extend([service.into(), task.into()].map(Action::Update));
        self.write(actions);
        // Each transaction is later than the one before, so the claims are ahead of the clock.
        self.wait(Duration::from_millis(1));
    }

    fn problems(&self) -> Vec<&'static str> {
        let all = health(&self.state, self.now).into_iter();
        all.filter_map(|one| Some(one.problem?.kind)).collect()
    }
}

#[test]
fn a_volume_and_the_cluster_state_follow_the_schedule_of_their_target() {
    let mut world = World::new(&[("to", "offsite"), ("keep", "last=2")], true);
    assert_eq!(world.finish(), ["", "data"]);
    for _day in 0..3 {
        world.wait(3 * HOUR - MINUTE);
        assert_eq!(world.active(), []);
        world.wait(MINUTE);
        let mut started = Vec::new();
        for operation in world.active() {
            let OperationKind::Backup { retention, .. } = operation.work else {
                panic!("{operation:?}");
            };
            started.push((operation.volume, operation.node, retention));
            world.reports(operation.id, &[Phase::Running, Phase::Done]);
        }
        started.sort_by_key(|(_, node, _)| *node);
        let of_cluster = (String::new(), node(1), Some(Retention::default()));
        let of_volume = ("data".to_owned(), node(2), "last=2".parse().ok());
        assert_eq!(started, [of_cluster, of_volume]);
        world.wait(21 * HOUR);
        assert_eq!(world.state.operations().len(), 2, "old records stay");
        assert!(world.problems().is_empty());
    }
}

#[test]
fn a_failed_backup_is_a_problem_and_is_retried_until_one_succeeds() {
    let mut world = World::new(&[("to", "offsite")], false);
    world.finish();
    world.set(2, NodeState::Down);
    world.wait(5 * HOUR + MINUTE);
    assert_eq!(world.problems(), ["failed"]);
    world.set(2, NodeState::Ready);
    world.wait(14 * MINUTE + MINUTE / 2);
    let retry = world.active().pop().unwrap();
    world.reports(retry.id, &[Phase::Running, Phase::Done]);
    assert!(world.problems().is_empty());
}

#[test]
fn hanging_backup_is_overdue_and_unaccepted_backup_fails() {
    let mut world = World::new(&[("to", "offsite")], false);
    world.finish();
    world.wait(3 * HOUR);
    let id = world.active()[0].id;
    world.reports(id, &[Phase::Running]);
    world.wait(HOUR);
    assert!(world.problems().is_empty());
    world.wait(HOUR);
    assert_eq!(world.problems(), ["overdue"]);
    assert!(world.ask(RequestKind::Backup(None)).is_err(), "one at a time");

    let mut world = World::new(&[], false);
    let id = world.ask(RequestKind::Backup(None)).unwrap();
    world.wait(2 * MINUTE);
    assert!(world.get(id).outcome.message.contains("did not respond"));
}

#[test]
fn a_restore_swaps_only_after_the_task_has_ended_and_then_moves_the_claim() {
    let mut world = World::new(&[], false);
    let id = world.restore(3, None).unwrap();
    world.reports(id, &[Phase::Running, Phase::Swapping, Phase::Done]);
    assert_eq!(world.get(id).phase, Phase::Running);
    assert!(world.task().is_runnable(), "it runs during the download");
    world.reports(id, &[Phase::Stopping, Phase::Swapping, Phase::Done]);
    assert_eq!(world.get(id).phase, Phase::Stopping);
    assert!(!world.task().is_runnable());
    assert!(volume_claims::binding(&world.state, world.task(), &|_| true).is_err());
    world.end_task();
    assert_eq!((world.get(id).phase, world.home()), (Phase::Swapping, node(2)));
    assert!(cancel(&world.state, world.get(id)).is_err());
    world.reports(id, &[Phase::Done]);
    let binding = volume_claims::binding(&world.state, world.task(), &|_| true).unwrap();
    assert_eq!(binding.required.unwrap().nodes, [node(3)].into());
}

#[test]
fn restore_needs_abandon_for_unreachable_node() {
    let mut world = World::new(&[], false);
    let backup = world.ask(RequestKind::Backup(None)).unwrap();
    world.reports(backup, &[Phase::Running]);
    world.set(2, NodeState::Down);
    assert!(world.restore(3, None).unwrap_err().hint.contains("--abandon"));
    assert!(world.restore(3, Some(1)).is_err());
    let id = world.restore(3, Some(2)).unwrap();
    assert_eq!(world.get(backup).phase, Phase::Failed);
    world.reports(id, &[Phase::Running, Phase::Stopping, Phase::Done]);
    assert_eq!(world.home(), node(3));
    assert!(!world.task().is_runnable(), "it stops if its node returns");
    let again = world.restore(3, None).unwrap();
    world.reports(again, &[Phase::Running, Phase::Stopping, Phase::Done]);
    assert_eq!(world.get(again).phase, Phase::Done, "node 2 still matters");

    let mut world = World::new(&[], false);
    let id = world.restore(3, None).unwrap();
    world.set(2, NodeState::Down);
    world.reports(id, &[Phase::Running, Phase::Stopping, Phase::Done]);
    assert_eq!((world.get(id).phase, world.home()), (Phase::Failed, node(2)));
    assert!(world.task().is_runnable());
}

#[test]
fn a_mistyped_volume_is_refused_with_the_hint_to_check_its_name() {
    let world = World::new(&[], false);
    let kinds = [
        RequestKind::Restore(RestoreRequest::default()),
        RequestKind::Verify { prefix: String::new(), node: None },
        RequestKind::Backup(None),
    ];

    for kind in kinds {
        let request = OperationRequest { volume: "dta".to_owned(), slot: None, target: None, kind };
        let refusal = start(&world.state, OperationId::MIN, request).unwrap_err();
        assert_eq!(refusal.cause, r#"no node is recorded for volume "dta""#);
        assert!(refusal.hint.starts_with("check its name"), "{refusal}");
    }
}

#[test]
fn a_restore_under_another_name_leaves_the_volume_and_its_task_alone() {
    let mut world = World::new(&[], false);
    let named = |name: &str| {
        RequestKind::Restore(RestoreRequest { new_name: Some(name.to_owned()), ..<_>::default() })
    };
    assert!(world.ask(named("data")).unwrap_err().cause.contains("exists"));
    let id = world.ask(named("drill")).unwrap();
    world.reports(id, &[Phase::Running, Phase::Stopping, Phase::Done]);
    assert!(world.state.claim("drill", 1).unwrap().created);
    assert!(world.task().is_runnable());
}

#[test]
fn a_new_volume_of_the_same_name_does_not_inherit_the_last_backup() {
    let mut world = World::new(&[("to", "offsite")], false);
    let id = world.ask(RequestKind::Backup(None)).unwrap();
    world.reports(id, &[Phase::Running, Phase::Done]);
    assert!(health(&world.state, world.now)[0].last_success.is_some());
    world.wait(MINUTE);
    let mut claim = Claim::new(ClaimId::MAX, "data", 1, node(3));
    claim.created = true;
    let remove = Action::Remove(Key::Claim(ClaimId::MIN));
    world.write(vec![remove, Action::Create(claim.into())]);
    assert_eq!(health(&world.state, world.now)[0].last_success, None);
}

#[test]
fn the_empty_copy_that_a_task_failed_over_to_is_not_backed_up_on_schedule() {
    let mut world = World::new(&[], false);
    let mut claim = Claim::clone(world.state.claim("data", 1).unwrap());
    (claim.node, claim.left_on) = (node(3), vec![node(2)]);
    world.write(vec![Action::Update(claim.into())]);
    world.set_mounts(vec![mount(&[("to", "offsite")])]);
    world.wait(4 * HOUR);
    assert!(world.state.operations().is_empty());
    assert_eq!(world.problems(), ["invalid"]);
}

#[test]
fn under_random_events_a_claim_moves_only_by_a_swap_and_never_beside_a_writer() {
    let mut moves = 0;
    for seed in 0..200 {
        let (mut world, mut dice) = (World::new(&[], false), SeededEntropy::new(seed));
        for _ in 0..60 {
            let (home, some) = (world.home(), u128::from(dice.below(2)) + 2);
            let before = world.active().pop();
            match (dice.below(10), &before) {
                (0, _) => _ = world.restore(some, (dice.below(2) == 0).then_some(home.get())),
                (1, _) => _ = world.ask(RequestKind::Backup(Some(Method::Live))),
                (2, _) => world.set(some, NodeState::Down),
                (3, _) => world.set(some, NodeState::Ready),
                (4, _) => world.wait(MINUTE),
                (5, _) if !world.task().is_runnable() => world.end_task(),
                (_, Some(operation)) => {
                    let phases = [Phase::Running, Phase::Stopping, Phase::Swapping, Phase::Done];
                    world.reports(operation.id, &[phases[dice.below(4) as usize]]);
                }
                _ => {}
            }
            assert!(world.active().len() <= 1, "seed {seed}");
            if world.home() == home {
                continue;
            }
            moves += 1;
            let before = before.unwrap();
            let OperationKind::Restore(restore) = before.work else {
                panic!("seed {seed}");
            };
            assert_eq!((before.phase, before.node), (Phase::Swapping, world.home()));
            let is_fenced = !world.task().is_active() || restore.abandoned == Some(node(2));
            assert!(is_fenced && !world.task().is_runnable(), "seed {seed}");
            break;
        }
    }
    assert!(moves > 10, "only {moves} restores were committed");
}

#[test]
fn labels_that_would_silently_back_up_nothing_are_refused() {
    let read = |labels: &[(&str, &str)]| BackupSettings::of("db", &mount(labels));
    assert_eq!(read(&[("to", ""), ("cron", "@daily")]), Ok(None));
    assert!(read(&[("cron", "@daily")]).unwrap_err().contains("missing"));
    for (label, why) in [
        (("corn", "@daily"), "unknown label"),
        (("cron", "daily"), "not a cron expression"),
        (("cron", "0 0 30 2 *"), "never due"),
        (("keep", "daily=0"), "keep no backup"),
        (("how", "stop"), "snapshot, command or live"),
        (("how", "command"), "missing"),
        (("max-pause", "0s"), "1s to 3600s"),
        (("timeout", "60s"), "only to a dump command"),
    ] {
        let error = read(&[("to", "offsite"), label]).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}
