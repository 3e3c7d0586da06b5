//! A restore never gives two members the same node, where replicas would share one copy.

use types::operation::Phase;
use types::{NodeState, Operation, OperationId};

use super::*;

fn with_target(specs: impl IntoIterator<Item = ServiceSpec>) -> World {
    let mut world = World::with(specs);
    world.cluster.act(Action::Create(data::target().into())).unwrap();
    world
}

fn node(number: u128) -> NodeId {
    NodeId::from_u128(number).unwrap()
}

impl World {
    /// Starts a restore, which then keeps downloading.
    fn restore(&mut self, volume: &str, slot: u64, to: NodeId) -> Result<OperationId, String> {
        let request = pb::StartOperationRequest {
            kind: pb::start_operation_request::Kind::Restore.into(),
            volume: volume.to_owned(),
            slot,
            node_id: to.to_string(),
            ..pb::StartOperationRequest::default()
        };
        let started =
            self.cluster.write(|draft, rng| crate::volume::backup::start(draft, &request, rng));

        let id = started.map_err(|error| error.to_string())?.id.parse().unwrap();
        self.set_phase(id, Phase::Running);
        Ok(id)
    }

    fn pin_empty(&mut self, volume: &str, slot: u64, to: NodeId) -> Result<(), String> {
        let request = pb::PinVolumeRequest {
            name: volume.to_owned(),
            slot,
            node_id: to.to_string(),
            allow_empty: true,
            ..pb::PinVolumeRequest::default()
        };
        let pinned = self.cluster.write(|draft, rng| crate::volume::pin(draft, &request, rng));
        pinned.map(drop).map_err(|error| error.to_string())
    }

    fn operation(&self, id: OperationId) -> Operation {
        Operation::clone(self.state().operations().get(id).unwrap())
    }

    fn set_phase(&mut self, id: OperationId, phase: Phase) {
        let next = Operation { phase, ..self.operation(id) };
        self.cluster.update(next).unwrap();
    }
}

#[test]
fn no_member_takes_the_node_on_which_another_is_being_restored() {
    struct Case {
        specs: Vec<ServiceSpec>,
        volume: &'static str,
        slot: u64,
    }

    let five_services = ["a", "b", "c", "d", "e"].map(|name| spec(name, 1, "db")).to_vec();
    let last_service = Case { specs: five_services, volume: "e-data", slot: 1 };
    let last_replica = Case { specs: vec![spec("db", 5, "true")], volume: "db-data", slot: 5 };
    let undeclared_replica =
        Case { specs: vec![spec("db", 4, "true")], volume: "db-data", slot: 5 };

    for Case { specs, volume, slot } in [last_service, last_replica, undeclared_replica] {
        let mut world = with_target([]);
        let restore = world.restore(volume, slot, node(1)).unwrap();
        specs.into_iter().for_each(|spec| world.create(spec).unwrap());

        world.run();
        assert_eq!(BTreeSet::from_iter(world.nodes()), [2, 3, 4].map(node).into());

        world.set_phase(restore, Phase::Failed);
        world.run();
        assert_eq!(world.distinct_nodes(), 4);
    }
}

#[test]
fn two_replicas_are_not_restored_on_one_node_at_once() {
    let mut world = with_target([]);
    world.restore("db-data", 1, node(1)).unwrap();

    let refusal = world.restore("db-data", 2, node(1)).unwrap_err();

    assert_has(refusal, "node n1 is receiving the copy of replica 1");
    world.restore("db-data", 2, node(2)).unwrap();
}

#[test]
fn a_restore_fails_rather_than_replace_the_data_of_a_service_that_became_a_member() {
    let mut world = with_target([]);
    let restores = [2, 3, 4, 5]
        .map(|slot| world.restore("db-data", slot, node(u128::from(slot) - 1)).unwrap());
    world.create(spec("db", 1, "")).unwrap();
    world.run();

    world.update(|old| *old = spec("db", 1, "true")).unwrap();
    world.run();

    let mut ended = restores.map(|id| world.operation(id)).to_vec();
    ended.retain(|restore| !restore.is_active());
    assert_eq!(Vec::from_iter(ended.iter().map(|restore| restore.node)), world.nodes());
    assert_has(&ended[0].outcome.message, "holds the copy of replica 1");
}

#[test]
fn a_member_stays_off_its_copy_while_that_is_restored_for_another_slot() {
    let mut world = with_target([spec("db", 2, "true")]);
    let home = world.homes[0];
    world.update(|old| *old = spec("db", 1, "true")).unwrap();
    world.run();

    // A slot that the service no longer has may be pinned anywhere, as a recovery requires.
    world.pin_empty("db-data", 2, home).unwrap();
    let restore = world.restore("db-data", 2, home).unwrap();
    world.set_phase(restore, Phase::Stopping);
    world.run();

    assert_eq!(world.operation(restore).phase, Phase::Swapping);
    assert_eq!(world.nodes(), []);
}

#[test]
fn a_waiting_member_gets_the_node_of_a_restore_that_has_failed() {
    let mut world = with_target(["a", "b", "c"].map(|name| spec(name, 1, "db")));
    let restore = world.restore("a-data", 1, world.spare_node()).unwrap();

    world.create(spec("d", 1, "db")).unwrap();
    world.run();
    assert_eq!(world.nodes().len(), 3);

    world.set_phase(restore, Phase::Failed);
    world.run();
    assert_eq!(world.distinct_nodes(), 4);
}

#[test]
fn a_pin_and_a_recovery_avoid_the_node_on_which_another_slot_is_being_restored() {
    let mut world = with_target([spec("db", 3, "true")]);
    let spare = world.spare_node();
    world.restore("db-data", 4, spare).unwrap();

    assert_has(
        world.pin_empty("db-data", 1, spare).unwrap_err(),
        "is receiving the copy of replica 4",
    );

    world.edit_home(3, |node| node.status.state = NodeState::Down);
    let request = pb::RecoveryRequest {
        node_id: world.homes[2].to_string(),
        destination_id: spare.to_string(),
        allow_empty: true,
        ..pb::RecoveryRequest::default()
    };
    let plan = crate::node_loss::recover::plan(world.state(), &request).unwrap();
    assert_has(&plan.groups[0].problem, "is receiving another copy");
}

#[test]
fn only_one_member_starts_on_a_copy_that_two_slots_had_claimed_before() {
    let mut world = World::with([]);
    world.pin_empty("db-data", 1, node(1)).unwrap();
    world.pin_empty("db-data", 2, node(1)).unwrap();

    world.create(spec("db", 2, "true")).unwrap();
    world.run();
    assert_eq!(world.nodes(), [node(1)]);
    let errors: String = world.state().tasks().iter().map(|task| &*task.status.err).collect();
    assert_has(errors, "another member has the same copy");
    assert_has(world.warnings(), "volume pin db-data NODE --slot 2 --allow-empty");

    world.pin_empty("db-data", 2, node(2)).unwrap();
    world.run();
    assert_eq!(world.nodes(), [node(1), node(2)]);
}

#[test]
fn the_warning_for_a_shared_copy_names_the_member_that_waits() {
    let mut world = World::with([spec("db", 2, "true")]);

    // A claim follows its newest copy in this way after a restore of the cluster state.
    let mut claim = types::Claim::clone(world.state().claim("db-data", 1).unwrap());
    claim.node = world.homes[1];
    world.cluster.update(claim).unwrap();
    world.edit_home(1, |node| node.status.state = NodeState::Down);
    world.run();

    assert_eq!(world.nodes(), [world.homes[1]]);
    assert_has(world.warnings(), "volume pin db-data NODE --slot 1 --allow-empty");
}

#[test]
fn a_member_that_shares_two_copies_is_restored_without_a_move() {
    let mut world = with_target([]);
    for volume in ["db-data", "db-log"] {
        world.pin_empty(volume, 1, node(1)).unwrap();
        world.pin_empty(volume, 2, node(1)).unwrap();
    }

    let mut with_log = spec("db", 2, "true");
    let log = Mount {
        source: "db-log".to_owned(),
        target: "/log".to_owned(),
        ..mount(&mut with_log).clone()
    };
    with_log.task.container_mut().unwrap().mounts.push(log);
    world.create(with_log).unwrap();
    world.run();

    let restore = world.restore("db-data", 2, node(2)).unwrap();
    world.set_phase(restore, Phase::Stopping);
    world.run();

    assert_eq!(world.operation(restore).phase, Phase::Swapping);
    assert_eq!(world.nodes(), [node(1)]);
}
