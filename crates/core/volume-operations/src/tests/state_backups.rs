//! When the cluster state is backed up outside its schedule, and by which manager.

use super::*;

impl World {
    fn moves_claim_to(&mut self, number: u128) {
        let mut claim = Claim::clone(self.state.claim("data", 1).unwrap());
        claim.node = node(number);
        self.write(vec![Action::Update(claim.into())]);
    }
}

#[test]
fn one_backup_of_the_state_follows_a_series_of_changes_to_backed_up_data() {
    let mut world = World::new(&[("to", "offsite")], true);
    assert_eq!(world.finish(), ["", "data"]);
    world.wait(MINUTE);

    world.moves_claim_to(3);
    world.wait(6 * SECOND);
    world.moves_claim_to(2);
    assert_eq!(world.active(), []);
    world.wait(11 * SECOND);
    assert_eq!(world.finish(), [""]);

    world.wait(HOUR);
    assert_eq!(world.active(), []);
}

#[test]
fn a_change_during_a_backup_of_the_state_causes_another() {
    let mut world = World::new(&[("to", "offsite")], true);
    world.finish();
    world.wait(MINUTE);
    world.moves_claim_to(3);
    world.wait(11 * SECOND);
    assert_eq!(world.active().len(), 1);

    world.moves_claim_to(2);
    assert_eq!(world.finish(), [""]);
    world.wait(11 * SECOND);
    assert_eq!(world.finish(), [""]);
}

#[test]
fn data_without_backups_causes_no_backup_of_the_state() {
    let mut world = World::new(&[], true);
    assert_eq!(world.finish(), [""]);
    world.wait(MINUTE);
    world.moves_claim_to(3);
    world.wait(MINUTE / 2);
    assert_eq!(world.active(), []);
}

#[test]
fn a_backup_that_waits_for_a_lost_manager_goes_to_the_first_ready_one_without_a_failure() {
    let mut world = World::new(&[], true);
    world.set(1, NodeState::Unknown);
    assert_eq!(world.active()[0].node, node(1));

    let mut promoted = Node::clone(world.state.nodes().get(node(3)).unwrap());
    promoted.role = NodeRole::Manager;
    world.write(vec![Action::Update(promoted.into())]);
    assert_eq!(world.active()[0].node, node(3));

    world.set(1, NodeState::Down);
    assert_eq!(world.finish(), [""]);
    assert!(world.problems().is_empty());
}
