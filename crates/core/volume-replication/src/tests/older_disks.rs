//! Sequence numbers, and copies whose nodes have rebooted or were restored.

use types::Availability;
use types::level::PREVIOUS;
use types::replication::Order;

use super::*;

fn order(world: &World, node: u128) -> Order {
    orders(&world.state, node_id(node)).remove(0)
}

/// Returns a group in `Fencing`, whose primary has rebooted, and whose standby cannot take over.
fn rebooted_primary(sequence: u64) -> World {
    let (mut world, _) = paired();
    world.edit_node(2, |node| node.spec.availability = Availability::Pause);

    let reboot = |copy: &mut CopyReport| {
        copy.sequence = sequence;
        (device(copy).is_primary, device(copy).disk) = (false, DiskState::Consistent);
    };
    report_copy(&mut world, 1, reboot);
    assert_eq!(phase(&world), GroupPhase::Fencing);

    report_copy(&mut world, 1, reboot);
    assert!(!order(&world, 1).must_invalidate, "the standby has not shown that it is current");
    report_copy(&mut world, 2, |_| {});
    world
}

#[test]
fn a_node_is_told_the_highest_number_that_it_has_reported() {
    let (mut world, _) = paired();

    let known = [7, 9, 8, 0, 3].map(|sequence| {
        report_copy(&mut world, 2, |copy| copy.sequence = sequence);
        order(&world, 2).known_sequence
    });

    // A node without numbers has been downgraded.
    assert_eq!(known, [7, 9, 9, 0, 3]);
    assert_eq!(order(&world, 1).known_sequence, 0);
}

#[test]
fn the_numbers_are_not_stored_below_their_level() {
    let mut world = World::at_level(PREVIOUS, 3);
    for node in 1..=3 {
        world.edit_inventory(node, |_| {});
        set_room(&mut world, node, 10 * GIB);
    }
    let (mut world, _) = pair(world, "1G");
    let version = world.state.version();

    report_copy(&mut world, 2, |copy| (copy.sequence, copy.is_restored) = (7, true));

    assert_eq!(world.state.version(), version);
}

#[test]
fn a_rebooted_primary_connects_only_once_it_has_given_up_its_copy() {
    let mut world = rebooted_primary(7);
    assert!(order(&world, 1).must_invalidate && !order(&world, 2).must_invalidate);

    report_copy(&mut world, 1, |copy| (copy.sequence, copy.device) = (7, None));
    assert!(order(&world, 1).must_invalidate);
    assert_eq!(phase(&world), GroupPhase::Fencing);

    report_copy(&mut world, 1, |copy| {
        copy.sequence = 7;
        (device(copy).is_primary, device(copy).disk) = (false, DiskState::Inconsistent);
    });
    assert!(!order(&world, 1).must_invalidate);
    assert_eq!((phase(&world), roles(&world)), (GroupPhase::Syncing, ["n1".into(), "n2".into()]));
}

#[test]
fn no_copy_is_given_up_for_a_standby_that_is_down() {
    let mut world = rebooted_primary(7);

    set_node(&mut world, 2, NodeState::Down);

    assert!(!order(&world, 1).must_invalidate);
}

#[test]
fn a_rebooted_primary_without_numbers_is_left_to_drbd() {
    assert_eq!(phase(&rebooted_primary(0)), GroupPhase::Syncing);
}

#[test]
fn a_restored_standby_is_named_and_does_not_take_over() {
    let (mut world, _) = paired();
    report_copy(&mut world, 2, |copy| (copy.is_restored, copy.device) = (true, None));

    set_node(&mut world, 1, NodeState::Down);
    wait(&mut world, 2 * MINUTE);

    assert_eq!((state(&world), phase(&world)), (ReplicationState::Unavailable, GroupPhase::Paired));
    assert_has(&problem(&world), "node n2 has returned with an older disk");
    assert_has(&problem(&world), "n2, which lacks the writes since its snapshot");
}
