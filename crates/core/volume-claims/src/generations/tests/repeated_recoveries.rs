//! A copy that was used after one recovery is not given up by the next.

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);
const ORDERS: [[u128; 3]; 3] = [[1, 2, 3], [2, 1, 3], [3, 2, 1]];

/// Ways to continue with the copy on node 1 while node 2 is away.
const RESUMPTIONS: [fn(&mut Copies); 2] = [pin_old_copy, keep_running];

fn pin_old_copy(world: &mut Copies) {
    world.pin(1, false);
    world.report(&[1, 3]);
}

fn keep_running(world: &mut Copies) {
    world.busy.insert(node(1));
    world.set_state(2, NodeState::Down);
    world.report(&[3, 1]);
    world.busy.clear();
}

/// Loses a move to node 2 that only node 2 has heard of. The clock was ahead during the move, so
/// later generations have lower numbers.
fn after_unheard_move() -> Copies {
    let mut world = Copies::new();
    let now = world.now;
    world.lose(|world| {
        world.wait(HOUR);
        world.edit_cluster(|_| {});
        world.move_to(2);
        world.report(&[2]);
        world.now = now;
    });
    world
}

/// Does something, and then restores the backup of the last recovery once more.
fn restore_again(world: &mut Copies, changes: impl FnOnce(&mut Copies)) {
    let restored = world.state.clone();
    changes(world);
    world.keeper = GenerationKeeper::new(&restored, world.now);
    world.state = restored;
    world.settle();
}

/// Checks that nothing starts until an operator chooses, and that the choice settles the matter.
fn assert_operator_chooses(world: &mut Copies, choice: u128) {
    let other = if world.claim().node == node(1) { node(2) } else { node(1) };
    assert_eq!(world.obstacle(), Some(Obstacle::Superseded(other)));
    for id in [1, 2] {
        assert_eq!(is_current_copy(&world.state, &world.claim(), node(id)), Some(true));
    }

    world.pin(choice, false);
    world.report(&[1, 2, 3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(choice), None));
    let rejected = &world.disks[&node(3 - choice)];
    assert!(rejected.values().all(|record| !record.is_current));
}

#[test]
fn a_later_state_does_not_leave_a_copy_that_was_used_after_a_recovery() {
    for resume in RESUMPTIONS {
        for order in ORDERS {
            let mut world = after_unheard_move();
            resume(&mut world);
            world.lose(|_| {});
            world.report(&order);

            assert_eq!(world.claim().node, node(1));
            assert!(!world.is_evicted());
            assert_operator_chooses(&mut world, order[1]);
        }
    }
}

#[test]
fn the_same_backup_does_not_forget_a_copy_that_was_used_after_its_first_restore() {
    for resume in RESUMPTIONS {
        for order in ORDERS {
            let mut world = after_unheard_move();
            restore_again(&mut world, resume);
            world.report(&order);
            assert_operator_chooses(&mut world, order[1]);
        }
    }
}

#[test]
fn a_used_copy_counts_although_its_node_returns_late() {
    let mut world = after_unheard_move();
    restore_again(&mut world, pin_old_copy);
    world.set_state(1, NodeState::Down);
    world.report(&[2, 3]);
    assert_eq!(world.obstacle(), Some(Obstacle::Unconfirmed(node(1))));

    world.set_state(1, NodeState::Ready);
    world.report(&[1]);
    assert_operator_chooses(&mut world, 1);
}

#[test]
fn a_used_copy_counts_although_its_node_returns_after_the_confirmation() {
    let mut world = after_unheard_move();
    restore_again(&mut world, pin_old_copy);
    world.set_state(1, NodeState::Down);
    world.busy.insert(node(2));
    world.report(&[2, 3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(2), None));

    world.set_state(1, NodeState::Ready);
    world.report(&[1]);
    assert_operator_chooses(&mut world, 1);
}

#[test]
fn a_move_of_the_used_copy_does_not_clear_the_way_for_the_other() {
    for order in ORDERS {
        let mut world = after_unheard_move();
        pin_old_copy(&mut world);
        world.lose(|world| {
            world.move_to(3);
            world.report(&[1, 3]);
        });
        world.report(&order);

        let claim = world.claim();
        assert_eq!(obstacle(&world.state, &claim), Some(Obstacle::Superseded(node(2))));
        let copies = [1, 2, 3].map(|id| is_current_copy(&world.state, &claim, node(id)));
        assert_eq!(copies, [Some(false), Some(true), Some(true)]);
    }
}

#[test]
fn no_choice_is_offered_before_the_node_of_the_used_copy_has_reported() {
    let mut world = Copies::new();
    world.lose(|_| {});
    world.report(&[1, 2, 3]);
    world.lose(|world| {
        world.move_to(2);
        world.report(&[1, 2]);
    });
    world.report(&[2]);
    assert_eq!(obstacle(&world.state, &world.claim()), Some(Obstacle::Unconfirmed(node(1))));
}

#[test]
fn a_completed_move_is_followed_after_any_number_of_recoveries() {
    for order in ORDERS {
        let mut world = Copies::new();
        for destination in [2, 1, 2] {
            world.lose(|world| {
                world.move_to(destination);
                world.report(&[1, 2]);
            });
            restore_again(&mut world, |world| {
                world.report(&order);
                world.report(&order);
            });
            world.report(&order);
            assert_eq!((world.claim().node, world.obstacle()), (node(destination), None));
        }
    }
}

#[test]
fn a_copy_that_the_restored_state_had_already_left_is_no_obstacle() {
    let mut world = Copies::new();
    world.lose(|_| {});
    world.report(&[1, 2, 3, 1]);
    world.move_to(2);
    world.report(&[2]);

    world.lose(|_| {});
    world.report(&[1, 2, 3]);
    assert_eq!((world.claim().node, world.obstacle()), (node(2), None));
}

#[test]
fn a_used_copy_stays_current_if_its_machine_returns_as_another_node() {
    let mut world = after_unheard_move();
    pin_old_copy(&mut world);
    world.lose(|_| {});
    world.set_state(1, NodeState::Down);
    let disk = world.disks.remove(&node(1)).unwrap();
    world.disks.insert(node(3), disk);
    world.report(&[2, 3]);

    let claim = world.claim();
    assert_eq!(obstacle(&world.state, &claim), Some(Obstacle::Superseded(node(2))));
    let copies = [2, 3].map(|id| is_current_copy(&world.state, &claim, node(id)));
    assert_eq!(copies, [Some(true), Some(true)]);
}
