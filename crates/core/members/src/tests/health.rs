//! When the rest of a set can rely on a member.

use types::operation::{Move, Phase};
use types::{Availability, TaskReason, TaskState};

use super::*;
use crate::{Fault, Transition};

fn description(world: &World, number: usize) -> String {
    Set::all(&world.state)[0].members[number - 1].describe(&world.state, health(world, number))
}

fn add_pending_task(world: &mut World, slot: u64) {
    let task = world.add_task("db", slot, None, TaskState::Pending);
    world.edit_task(task, |task| task.status.stated_reason = Some(TaskReason::Unplaceable));
}

#[test]
fn a_replaced_member_is_relied_on_only_after_its_monitor_period() {
    let (mut world, [first, ..]) = healthy_set::<3>();
    assert_eq!(health(&world, 1), Health::Healthy);

    world.edit_task(first, |task| task.desired_state = TaskState::Shutdown);
    let successor = world.add_task("db", 1, Some(world.node(1).id), TaskState::Preparing);
    assert_eq!(health(&world, 1), Health::Changing(Transition::Stopping));
    assert!(!health(&world, 1).is_up());

    world.end_task(first, TaskState::Shutdown);
    assert_eq!(health(&world, 1), Health::Changing(Transition::Starting));
    world.edit_task(successor, |task| task.status.state = TaskState::Starting);
    assert_eq!(health(&world, 1), Health::Changing(Transition::Starting));

    world.edit_task(successor, |task| task.status.state = TaskState::Running);
    assert_eq!(description(&world, 1), "db-1 has only just started");
    assert!(health(&world, 1).is_up());

    world.now = health(&world, 1).ends_at().unwrap();
    assert_eq!(health(&world, 1), Health::Healthy);
}

#[test]
fn a_member_that_crashes_is_away_until_it_gets_another_spec() {
    let (mut world, [first, ..]) = healthy_set::<3>();

    world.end_task(first, TaskState::Failed);
    assert_eq!(health(&world, 1), Health::Away(Fault::Failed));

    let retry = world.add_task("db", 1, Some(world.node(1).id), TaskState::Starting);
    assert_eq!(health(&world, 1), Health::Away(Fault::Failed));

    world.end_task(retry, TaskState::Failed);
    world.deploy(database("db", 3, "true").with_image("app:2"));
    world.add_task("db", 1, Some(world.node(1).id), TaskState::Starting);
    assert_eq!(health(&world, 1), Health::Changing(Transition::Starting));
}

#[test]
fn the_last_report_of_a_task_does_not_count_without_its_node() {
    let (mut world, [_, _, third]) = healthy_set::<3>();

    lose_node(&mut world, 1);
    world.edit_node(2, |node| node.status.state = NodeState::Unknown);
    make_unhealthy(&mut world, third);

    assert_eq!(description(&world, 1), "db-1 is not running (node n1 is down)");
    assert_eq!(description(&world, 2), "db-2 is on a node that has not reported yet");
    assert_eq!(description(&world, 3), "db-3 is unhealthy");
}

#[test]
fn a_pending_member_is_at_fault_only_if_it_waits_for_nothing_that_ends() {
    let (mut world, [first, ..]) = healthy_set::<3>();
    world.end_task(first, TaskState::Shutdown);
    add_pending_task(&mut world, 1);
    assert!(matches!(health(&world, 1), Health::Changing(Transition::Placing(_))));

    world.now = health(&world, 1).ends_at().unwrap();
    assert_eq!(description(&world, 1), "db-1 is not running (node n1 cannot run it now)");

    let claims = [("data".to_owned(), 1)].into();
    let work = OperationKind::Move(Move { from: world.node(1).id, claims });
    let moving = world.add_operation("data", 1, 4, work);
    world.edit(&moving, |operation| operation.phase = Phase::Stopping);
    world.wait(MINUTE);
    assert_eq!(health(&world, 1), Health::Changing(Transition::Starting));

    for (availability, word) in [(Availability::Drain, "drained"), (Availability::Pause, "paused")]
    {
        world.edit_node(1, |node| node.spec.availability = availability);
        assert_eq!(description(&world, 1), format!("db-1 is not running (node n1 is {word})"));
    }
}

#[test]
fn only_a_running_backup_that_pauses_the_member_counts_and_not_forever() {
    let (mut world, _) = healthy_set::<3>();
    let pausing = || backup(Method::Snapshot(MINUTE));

    world.add_operation("data", 1, 1, backup(Method::Live));
    world.add_operation("other", 1, 1, pausing());
    let finished = world.add_operation("data", 1, 1, pausing());
    world.edit(&finished, |operation| operation.phase = Phase::Done);
    world.add_operation("data", 2, 2, pausing());

    assert_eq!(health(&world, 1), Health::Healthy);
    assert_eq!(description(&world, 2), "db-2 is being backed up");

    world.now = health(&world, 2).ends_at().unwrap();
    assert_eq!(health(&world, 2), Health::Healthy);
}

#[test]
fn the_members_of_a_stopped_service_are_away() {
    let (mut world, _) = healthy_set::<3>();

    let stopped = Some(types::options::Stopped::default());
    world.deploy(database("db", 3, "true").with(|spec| spec.options.stopped = stopped));

    assert_eq!(health(&world, 1), Health::Away(Fault::Stopped));
}
