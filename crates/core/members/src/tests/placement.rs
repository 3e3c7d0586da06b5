//! A member gets neither the node nor the data of another.

use types::generation::CopyRecord;
use types::operation::Restore;
use types::{Task, TaskState};

use super::*;
use crate::{may_have_foreign_copy, occupied_nodes};

/// Returns the next task of a member of the only set, counted from 1.
fn next_task(world: &World, number: usize) -> Task {
    Set::all(&world.state)[0].members[number - 1].placeholder()
}

fn occupants(world: &World, number: usize) -> Vec<String> {
    let occupied = occupied_nodes(&world.state, &next_task(world, number));
    let describe = |(node, member)| format!("{member} on {}", world.state.node_name(node));
    occupied.into_iter().map(describe).collect()
}

fn restore() -> OperationKind {
    let source = "data".to_owned();
    OperationKind::Restore(Restore {
        source,
        source_slot: 1,
        snapshot: "a".into(),
        abandoned: None,
    })
}

/// Lets node 4 report that it has the volume, with a record for each of these slots.
fn report_copy(world: &mut World, records: &[(u64, u64)]) {
    let holder = world.node(4).id;
    world.edit_inventory(4, |inventory| {
        inventory.local.insert("data".to_owned());
        inventory.generations.records.clear();
        for &(slot, generation) in records {
            let record = CopyRecord {
                generation,
                holder,
                is_current: false,
                origin: "o".into(),
                resumed_in: 0,
            };
            inventory.generations.records.insert(("data".to_owned(), slot), record);
        }
    });
}

#[test]
fn a_member_occupies_the_node_of_its_data_and_the_node_of_its_restore() {
    let (mut world, [_, second, _]) = healthy_set();
    world.end_task(second, TaskState::Failed);
    assert_eq!(occupants(&world, 1), ["db-2 on n2", "db-3 on n3"]);

    world.add_operation("data", 2, 4, restore());

    assert_eq!(occupants(&world, 1), ["db-2 on n2", "db-3 on n3", "db-2 on n4"]);
    assert_eq!(occupants(&world, 2), ["db-1 on n1", "db-3 on n3"]);
}

#[test]
fn a_surplus_member_occupies_its_node_until_it_is_told_to_stop() {
    let (mut world, [_, _, third]) = healthy_set();

    world.deploy(database("db", 2, "true"));
    assert_eq!(occupants(&world, 1), ["db-2 on n2", "db-3 on n3"]);

    world.end_task(third, TaskState::Shutdown);
    assert_eq!(occupants(&world, 1), ["db-2 on n2"]);
}

#[test]
fn a_new_member_avoids_every_node_that_has_or_gets_the_data_of_another() {
    let (mut world, _) = healthy_set::<2>();
    world.deploy(database("db", 3, "true"));
    let is_avoided = |world: &World, node| {
        may_have_foreign_copy(&world.state, &next_task(world, 3), world.node(node).id)
    };
    assert!(is_avoided(&world, 1));
    assert!(!is_avoided(&world, 4));

    world.add_operation("data", 3, 3, restore());
    assert!(!is_avoided(&world, 3));
    world.add_operation("data", 7, 3, restore());
    assert!(is_avoided(&world, 3));

    // A move of member 1 has left this copy behind.
    report_copy(&mut world, &[(1, 1), (3, 2)]);
    assert!(is_avoided(&world, 4));

    // The cluster state has no claim of member 9, so the newest record decides.
    report_copy(&mut world, &[(9, 2), (3, 1)]);
    assert!(is_avoided(&world, 4));
    report_copy(&mut world, &[(9, 1), (3, 2)]);
    assert!(!is_avoided(&world, 4));

    world.edit_inventory(4, |inventory| inventory.generations.epoch += 1);
    assert!(is_avoided(&world, 4), "the report is of another epoch");
}
