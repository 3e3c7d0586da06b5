//! Tests of the rules and of the keeper, on a real cluster state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Action, Key, Step};
use test_state::specs::{self, EditSpec};
use test_state::{World, mounts, node_id as node};
use types::entropy::SeededEntropy;
use types::generation::{ReportedGenerations, is_origin, is_restored, is_same_claim};
use types::{ClaimId, Meta, Node, NodeState, Service, ServiceId, Task, TaskId, TaskState};

use super::*;

mod repeated_recoveries;

/// Three nodes. Task `MIN` is assigned to node 1, which holds the pinned volume `data`.
struct Copies {
    world: World,
    keeper: GenerationKeeper,
    /// The records of the nodes that have a copy.
    disks: BTreeMap<NodeId, CopyRecords>,
    /// The nodes on whose copy a task runs.
    busy: BTreeSet<NodeId>,
}

test_state::extends_world!(Copies);

impl Copies {
    fn new() -> Self {
        let mut world = World::at_level(types::level::NEWEST, 3);
        let spec = specs::service("db").with_mount(mounts::volume("data", &[]));
        let service = Service::new(ServiceId::MIN, spec);
        let mut task = Task::new(TaskId::MIN, service.spec.clone());
        (task.service_id, task.node_id) = (Some(service.id), Some(node(1)));
        (task.status.state, task.desired_state) = (TaskState::Assigned, TaskState::Running);
        world.create(service);
        world.create(task);
        world.create(first_claim(1));

        let mut copies = Self {
            keeper: GenerationKeeper::new(&world.state, world.now),
            disks: [(node(1), CopyRecords::new())].into(),
            busy: BTreeSet::new(),
            world,
        };
        copies.settle();
        copies.report(&[1, 2, 3]);
        copies
    }

    fn write(&mut self, actions: impl IntoIterator<Item = Action>) {
        self.commit(vec![Step::together(actions)]);
        self.settle();
    }

    /// Lets time pass, plans until nothing is left to do, and checks that a new leader would agree.
    fn settle(&mut self) {
        self.wait(Duration::from_secs(1));
        for _ in 0..5 {
            for change in self.take_changes() {
                self.keeper.observe(&change);
            }

            let plan = self.keeper.plan(&self.world.state, self.world.now);
            if plan.steps.is_empty() {
                let mut fresh = GenerationKeeper::new(&self.state, self.now);
                return assert_eq!(fresh.plan(&self.state, self.now), plan);
            }
            self.commit(plan.steps);
        }
        panic!("the keeper does not settle");
    }

    fn claim(&self) -> Claim {
        Claim::clone(self.state.claim("data", 1).unwrap())
    }

    fn obstacle(&self) -> Option<Obstacle> {
        let stored = self.disks.get(&self.claim().node);
        let stored = stored.and_then(|disk| disk.values().next());
        start_obstacle(&self.state, &self.claim(), stored)
    }

    fn is_evicted(&self) -> bool {
        !self.state.tasks().get(TaskId::MIN).unwrap().is_runnable()
    }

    /// Each node reports, stores the answer, and reports again.
    fn report(&mut self, nodes: &[u128]) {
        for id in nodes.iter().flat_map(|id| [node(*id); 2]) {
            let (known, disk) = (self.state.inventories().get(id), self.disks.get(&id));
            let inventory = Inventory {
                id,
                meta: known.map_or_else(Meta::default, |known| known.meta),
                local: disk.iter().map(|_| "data".to_owned()).collect(),
                shared: <_>::default(),
                empty: std::collections::BTreeSet::new(),
                unnamed: std::collections::BTreeSet::new(),
                network_mounts: std::collections::BTreeSet::new(),
                paths: std::collections::BTreeMap::new(),
                is_disk_full: false,
                replication: <_>::default(),
                generations: ReportedGenerations {
                    epoch: self.state.epoch(),
                    records: disk.cloned().unwrap_or_default(),
                    in_use: self.busy.get(&id).iter().map(|_| "data".to_owned()).collect(),
                    ..ReportedGenerations::default()
                },
            };
            let reopened = reopened_claims(&self.state, &inventory).into_iter();
            let report = match known {
                Some(_) => Action::Update(inventory.into()),
                None => Action::Create(inventory.into()),
            };
            self.write(reopened.map(|claim| Action::Update(claim.into())).chain([report]));
            let claims = self.world.state.claims().iter().map(|claim| &**claim);
            if let Some(disk) = self.disks.get_mut(&id) {
                disk.append(&mut record_updates(&self.world.state, claims, id, disk));
            }
        }
    }

    fn bind(&mut self, id: u128, generation: Generation) {
        let claim = Claim { node: node(id), generation, ..self.claim() };
        self.disks.entry(node(id)).or_default();
        self.write([Action::Update(claim.into())]);
    }

    fn move_to(&mut self, id: u128) {
        self.bind(id, next_generation(&self.state, &self.claim(), Data::Same));
    }

    fn pin(&mut self, id: u128, is_empty: bool) {
        let generation = pinned_generation(&self.state, &self.claim(), node(id), is_empty);
        self.bind(id, generation);
    }

    fn set_state(&mut self, id: u128, state: NodeState) {
        self.mark_node(id, state);
        self.settle();
    }

    fn remove_node(&mut self, id: u128) {
        self.write([Key::Node(node(id)), Key::Inventory(node(id))].map(Action::Remove));
    }

    /// Does something, and then restores the cluster state from before it.
    fn lose(&mut self, changes: impl FnOnce(&mut Self)) {
        let backup = self.state.clone();
        changes(self);
        self.keeper = GenerationKeeper::new(&backup, self.now);
        self.state = backup;
        self.edit_cluster(|cluster| cluster.recoveries += 1);
        self.settle();
    }

    /// Loses a move to node 2, of which these nodes have heard.
    fn after_lost_move(informed: &[u128]) -> Self {
        let mut world = Self::new();
        world.lose(|world| {
            world.move_to(2);
            world.report(informed);
        });
        world
    }
}

fn first_claim(id: u128) -> Claim {
    Claim { pinned: true, created: true, ..Claim::new(ClaimId::MIN, "data", 1, node(id)) }
}

#[test]
fn a_move_supersedes_the_old_copy_and_keeps_the_origin() {
    let mut world = Copies::new();
    let before = world.claim();
    world.move_to(2);
    let claim = world.claim();
    assert!(claim.generation.number > before.generation.number);
    assert_eq!((claim.origin(), world.obstacle()), (before.origin(), None));
    let copies = [1, 2, 3].map(|id| is_current_copy(&world.state, &claim, node(id)));
    assert_eq!(copies, [Some(false), Some(true), None]);
}

#[test]
fn a_restored_claim_follows_a_lost_move_whichever_node_reports_first() {
    for order in [[1, 2, 3], [2, 1, 3], [3, 2, 1]] {
        let mut world = Copies::after_lost_move(&[1, 2]);
        assert_eq!(world.obstacle(), Some(Obstacle::Superseded(node(2))));
        world.report(&order);
        assert_eq!((world.claim().node, world.obstacle()), (node(2), None));
        assert!(world.is_evicted());
    }
}

#[test]
fn a_claim_follows_several_lost_moves_to_the_last() {
    let mut world = Copies::new();
    world.lose(|world| {
        world.move_to(2);
        world.report(&[1, 2]);
        world.move_to(3);
        world.report(&[3]);
    });
    world.report(&[1, 2]);
    assert_eq!(world.obstacle(), Some(Obstacle::Unconfirmed(node(3))));
    world.report(&[3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(3), None));
}

#[test]
fn an_old_copy_that_knows_nothing_waits_for_a_node_that_is_down() {
    let mut world = Copies::after_lost_move(&[2]);
    world.report(&[1, 3]);
    world.set_state(2, NodeState::Down);
    assert_eq!(world.obstacle(), Some(Obstacle::Unconfirmed(node(2))));
    world.set_state(2, NodeState::Ready);
    world.report(&[2]);
    assert_eq!((world.claim().node, world.obstacle()), (node(2), None));
}

#[test]
fn a_current_copy_that_was_in_use_does_not_wait_for_a_lost_manager() {
    let mut world = Copies::after_lost_move(&[1, 2]);
    world.busy.insert(node(2));
    world.set_state(3, NodeState::Down);
    world.report(&[1, 2]);
    assert_eq!((world.claim().node, world.obstacle()), (node(2), None));
}

#[test]
fn a_machine_that_has_reported_under_a_new_id_is_not_awaited() {
    let mut world = Copies::after_lost_move(&[1, 2]);
    world.report(&[1, 2]);
    assert_eq!(world.obstacle(), Some(Obstacle::Unconfirmed(node(3))));
    let mut old = Node::clone(world.state.nodes().get(node(3)).unwrap());
    old.status.addr = "10.0.0.3".to_owned();
    let new = Node { id: node(4), ..old.clone() };
    world.write([Action::Update(old.into()), Action::Create(new.into())]);
    world.report(&[4]);
    assert_eq!((world.claim().node, world.obstacle()), (node(2), None));
}

#[test]
fn a_recovery_without_a_lost_move_stops_no_task() {
    let mut world = Copies::new();
    world.lose(|world| {
        world.move_to(2);
        world.move_to(1);
        world.report(&[1, 2]);
    });
    world.report(&[2, 1, 3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(1), None));
    assert!(!world.is_evicted());
}

#[test]
fn removing_the_awaited_node_ends_the_wait_but_revives_no_superseded_copy() {
    let superseded = Some(Obstacle::Superseded(node(2)));
    for (informed, expected) in [(&[2][..], None), (&[1, 2], superseded)] {
        let mut world = Copies::after_lost_move(informed);
        world.remove_node(2);
        world.report(&[1, 3]);
        assert_eq!((world.claim().node, world.obstacle()), (node(1), expected));
    }
}

#[test]
fn a_newer_copy_that_appears_after_tasks_have_written_needs_an_operator() {
    let mut world = Copies::after_lost_move(&[2]);
    world.busy.insert(node(1));
    world.report(&[1, 3]);
    assert_eq!(world.obstacle(), Some(Obstacle::Unconfirmed(node(2))));
    world.set_state(2, NodeState::Down);
    assert_eq!(world.obstacle(), None);
    world.set_state(2, NodeState::Ready);
    world.report(&[2]);
    assert_eq!(world.obstacle(), Some(Obstacle::Superseded(node(2))));
    assert!(!world.is_evicted());
    world.pin(1, false);
    world.report(&[2]);
    assert_eq!((world.claim().node, world.obstacle()), (node(1), None));
}

#[test]
fn a_pin_of_an_older_copy_outranks_every_generation_on_a_node_that_is_away() {
    let mut world = Copies::new();
    world.lose(|world| {
        (0..5).for_each(|_| world.move_to(2));
        world.report(&[2]);
    });
    world.pin(1, false);
    assert_eq!(world.obstacle(), None);
    world.report(&[1, 2, 3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(1), None));
    assert!(world.disks[&node(2)].values().all(|old| !old.is_current));
}

#[test]
fn a_pin_starts_a_new_origin_unless_the_node_has_the_current_data() {
    let mut world = Copies::new();
    let mut origins = vec![world.claim().origin()];
    for (id, is_empty) in [(1, false), (2, true), (1, false)] {
        world.pin(id, is_empty);
        world.report(&[1, 2]);
        origins.push(world.claim().origin());
    }
    assert_eq!(origins[0], origins[1]);
    assert!(origins[2] != origins[1] && !origins[..3].contains(&origins[3]));
    let restored = next_generation(&world.state, &world.claim(), Data::Restored).origin;
    assert!(is_restored(&restored) && !is_restored(&origins[3]));
    assert!(is_origin(&restored) && is_same_claim(&restored, &origins[0]));
}

#[test]
fn a_machine_that_joined_again_has_the_current_copy() {
    let mut world = Copies::new();
    let (origin, disk) = (world.claim().origin(), world.disks.remove(&node(1)));
    world.disks.extend(disk.map(|disk| (node(3), disk)));
    world.set_state(1, NodeState::Down);
    world.report(&[3]);
    let claim = world.claim();
    assert_eq!(claim.node, node(1), "it may be a clone of a running node");
    assert_eq!(is_current_copy(&world.state, &claim, node(3)), Some(true));
    world.pin(3, false);
    assert_eq!(world.claim().origin(), origin);
}

#[test]
fn a_new_claim_does_not_revive_the_copy_that_a_move_has_left() {
    let mut world = Copies::new();
    world.move_to(2);
    world.disks.remove(&node(2));
    world.report(&[1, 2]);
    world.write([Action::Remove(Key::Claim(ClaimId::MIN))]);
    world.write([Action::Create(first_claim(1).into())]);
    assert_eq!(world.claim().node, node(1));
    assert_eq!(world.obstacle(), Some(Obstacle::Superseded(node(2))));
}

#[test]
fn a_failover_starts_a_new_generation_and_a_new_origin() {
    let mut world = Copies::new();
    world.write([Action::Update(Claim { pinned: false, ..world.claim() }.into())]);
    let (before, state) = (world.claim(), world.state.clone());
    let task = state.tasks().get(TaskId::MIN).unwrap();
    let (mut all, mut entropy) = (crate::uses(&state, task), SeededEntropy::new(1));
    all[0].waits = false;
    let step = crate::claim_step(&state, task, &all, node(2), &mut entropy);
    world.commit(vec![step]);
    assert!(world.claim().generation.number > before.generation.number);
    assert_ne!(world.claim().origin(), before.origin());
}
