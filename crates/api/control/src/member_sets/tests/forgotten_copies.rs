//! A restored cluster state may lack the claims of a set whose data is still on the nodes.

use types::Inventory;
use types::generation::CopyRecord;
use types::node::OWN_AGENT_LABEL;

use super::*;

const VERSION: &str = env!("CARGO_PKG_VERSION");

impl World {
    /// Adds a node that has not reported its volumes.
    pub(super) fn join_without_report(
        &mut self,
        engine_version: &str,
        swarmd_version: Option<&str>,
    ) -> NodeId {
        let mut description = NodeDescription::default();
        engine_version.clone_into(&mut description.engine.version);
        if let Some(version) = swarmd_version {
            description.engine.labels.insert(OWN_AGENT_LABEL.to_owned(), version.to_owned());
        }

        self.cluster.act(Action::Create(ready_node(NodeId::MAX, description).into())).unwrap();
        NodeId::MAX
    }

    /// Lets a node report a member's copy, and returns that node.
    fn report_copy(&mut self, node_number: u128, slot: u64) -> NodeId {
        let node = NodeId::from_u128(node_number).unwrap();
        let record = CopyRecord {
            generation: 1,
            holder: node,
            is_current: true,
            origin: "old".to_owned(),
            resumed_in: 0,
        };

        let mut inventory = Inventory::clone(self.state().inventories().get(node).unwrap());
        inventory.local.insert("db-data".to_owned());
        inventory.generations.epoch = self.state().epoch();
        inventory.generations.records.insert(("db-data".to_owned(), slot), record);
        self.cluster.update(inventory).unwrap();
        node
    }
}

#[test]
fn a_member_whose_data_is_gone_does_not_take_that_of_another() {
    for [first_slot, second_slot] in [[1, 2], [3, 1], [2, 3]] {
        let mut world = World::with([]);
        let first = world.report_copy(1, first_slot);
        let second = world.report_copy(2, second_slot);

        world.create(spec("db", 3, "true")).unwrap();
        world.run();

        let node_of = |slot| world.state().claim("db-data", slot).unwrap().node;
        assert_eq!([node_of(first_slot), node_of(second_slot)], [first, second]);
        assert_eq!(world.distinct_nodes(), 3);
    }
}

#[test]
fn no_member_takes_a_node_before_it_has_reported_after_a_recovery() {
    let mut world = World::with([]);
    let recovered = Cluster { recoveries: 1, ..Cluster::clone(world.state().cluster().unwrap()) };
    world.cluster.update(recovered).unwrap();

    world.create(spec("db", 2, "true")).unwrap();
    world.run();
    assert_eq!(world.state().claims().iter().count(), 0);

    let homes = [world.report_copy(4, 1), world.report_copy(3, 2)];
    world.run();
    assert_eq!(world.nodes(), homes);
}

#[test]
fn no_member_takes_a_node_whose_report_was_stored_without_records() {
    let mut world = World::with([]);
    for stored in world.state().clone().inventories().iter() {
        let mut inventory = Inventory::clone(stored);
        inventory.generations.epoch = 0;
        world.cluster.update(inventory).unwrap();
    }

    world.create(spec("db", 2, "true")).unwrap();
    world.run();
    assert_eq!(world.nodes(), []);

    let homes = [world.report_copy(4, 1), world.report_copy(3, 2)];
    world.run();
    assert_eq!(world.nodes(), homes);
}

#[test]
fn no_member_takes_a_new_node_before_its_first_report() {
    let mut world = World::with([spec("db", 5, "true")]);

    let node = world.join_without_report("28.0.0", Some(VERSION));
    world.run();
    assert!(!world.nodes().contains(&node));
    let errors: String = world.state().tasks().iter().map(|task| &*task.status.err).collect();
    assert_has(errors, "has not reported its volumes");

    let report = pb::ReportVolumesRequest::default();
    world.cluster.write(|draft, _| crate::volume::report(draft, node, report)).unwrap();
    world.run();
    assert!(world.nodes().contains(&node));
}

#[test]
fn a_waiting_member_does_not_name_a_node_that_could_not_take_it() {
    let mut world = World::with([]);
    let unsuitable = world.join_without_report("28.0.0", Some(VERSION));
    let mut five = spec("db", 5, "true");
    five.task.placement.get_or_insert_default().constraints =
        vec![format!("node.id!={unsuitable}")];

    world.create(five).unwrap();
    world.run();

    let errors: String = world.state().tasks().iter().map(|task| &*task.status.err).collect();
    assert_has(errors, "none is free; add a node");
}

#[test]
fn a_member_does_not_wait_for_a_node_that_never_reports() {
    for (engine_version, swarmd_version) in [("28.0.0", None), ("sim-1", Some(VERSION))] {
        let mut world = World::with([spec("db", 5, "true")]);

        let node = world.join_without_report(engine_version, swarmd_version);
        world.run();

        assert!(world.nodes().contains(&node), "{engine_version} {swarmd_version:?}");
    }
}

#[test]
fn a_single_member_returns_to_a_copy_that_it_once_shared() {
    let mut world = World::with([]);
    let home = world.report_copy(2, 1);
    world.report_copy(2, 2);

    world.create(spec("db", 1, "true")).unwrap();
    world.run();

    assert_eq!(world.nodes(), [home]);
}
