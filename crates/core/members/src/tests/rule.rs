//! The rows of the rule that decides whether a member may stop.

use types::service::{UpdateState, UpdateStatus};
use types::{Task, TaskState};

use super::*;
use crate::{Override, Purpose, may_stop, may_stop_node};

/// Returns why a task must keep running, or `None` if it may stop.
fn obstacle(world: &World, task: TaskId, purpose: Purpose) -> Option<String> {
    may_stop(&world.state, &world.task(task), purpose, world.now).err().map(|wait| wait.cause)
}

fn begin_update(world: &mut World) {
    world.deploy(database("db", 3, "true").with_image("app:2"));
    let status =
        UpdateStatus { state: UpdateState::Updating, started_at: world.now, ..Default::default() };
    world.edit(&world.service("db"), |service| service.update_status = Some(status));
}

fn tell_to_stop(world: &mut World, task: TaskId) {
    world.edit_task(task, |task| task.desired_state = TaskState::Shutdown);
}

#[test]
fn two_members_never_use_permits_from_the_same_moment() {
    let (mut world, [first, second, _]) = healthy_set();
    let permit = may_stop_node(&world.state, world.node(2).id, Purpose::Reboot, world.now).unwrap();
    assert!(permit.guards.iter().all(|guard| guard.holds(&world.state)));

    tell_to_stop(&mut world, first);

    assert!(!permit.guards.iter().all(|guard| guard.holds(&world.state)));
    let wait = may_stop_node(&world.state, world.node(2).id, Purpose::Reboot, world.now);
    assert_eq!(wait.unwrap_err().to_string(), "waits to stop db-2, because db-1 is stopping");
    assert_eq!(obstacle(&world, second, Purpose::Update).unwrap(), "db-1 is stopping");
}

#[test]
fn a_permit_that_scaling_down_has_given_ends_when_the_service_is_scaled_up_again() {
    let scale = |world: &mut World, replicas| {
        world.edit(&world.service("db"), |service| {
            service.spec = database("db", replicas, "true").into();
        });
    };

    for replicas in [0, 2] {
        let (mut world, [first, _, _]) = healthy_set();
        make_unhealthy(&mut world, first);
        scale(&mut world, replicas);
        let permit =
            may_stop_node(&world.state, world.node(3).id, Purpose::Move, world.now).unwrap();
        assert!(permit.guards.iter().all(|guard| guard.holds(&world.state)));

        scale(&mut world, 3);

        assert!(!permit.guards.iter().all(|guard| guard.holds(&world.state)));
    }
}

#[test]
fn a_member_that_is_away_may_stop_while_the_healthy_ones_wait_for_it() {
    let (mut world, [first, second, _]) = healthy_set();

    make_unhealthy(&mut world, first);

    assert_eq!(obstacle(&world, first, Purpose::Drain), None);
    for purpose in [Purpose::Update, Purpose::Drain, Purpose::Move, Purpose::Reboot] {
        assert_eq!(obstacle(&world, second, purpose).unwrap(), "db-1 is unhealthy");
    }
}

#[test]
fn an_update_never_takes_the_other_member_of_a_broken_pair() {
    let (mut world, [first, second]) = healthy_set();

    lose_node(&mut world, 1);

    assert!(obstacle(&world, second, Purpose::Update).is_some());
    assert_eq!(obstacle(&world, first, Purpose::Update), None);
}

#[test]
fn a_wait_names_a_fault_before_a_transition() {
    let (mut world, [first, second, third]) = healthy_set();

    tell_to_stop(&mut world, second);
    make_unhealthy(&mut world, third);

    assert_eq!(obstacle(&world, first, Purpose::Drain).unwrap(), "db-3 is unhealthy");
}

#[test]
fn without_a_majority_an_update_replaces_the_broken_members_first_and_one_at_a_time() {
    let (mut world, [first, second, third]) = healthy_set();
    make_unhealthy(&mut world, first);
    make_unhealthy(&mut world, second);
    begin_update(&mut world);

    assert_eq!(obstacle(&world, first, Purpose::Update), None);
    assert!(obstacle(&world, first, Purpose::Drain).is_some());
    assert!(obstacle(&world, third, Purpose::Update).is_some());

    tell_to_stop(&mut world, first);
    assert_eq!(obstacle(&world, second, Purpose::Update).unwrap(), "db-1 is stopping");

    world.end_task(first, TaskState::Shutdown);
    world.add_task("db", 1, Some(world.node(1).id), TaskState::Starting);
    assert_eq!(obstacle(&world, second, Purpose::Update).unwrap(), "db-1 is starting");
}

#[test]
fn the_last_working_member_stays_if_the_update_has_repaired_nothing() {
    for (state, may_continue) in [(TaskState::Running, false), (TaskState::Starting, true)] {
        let (mut world, [first, second, third]) = healthy_set();
        begin_update(&mut world);

        // A member that has never been healthy may only lack the last one.
        for (slot, old) in [(1, first), (2, second)] {
            world.end_task(old, TaskState::Shutdown);
            let new = world.add_task("db", slot, Some(world.node(slot.into()).id), state);
            make_unhealthy(&mut world, new);
        }

        assert_eq!(obstacle(&world, third, Purpose::Update).is_none(), may_continue, "{state:?}");
    }
}

#[test]
fn a_backup_waits_for_another_backup_and_briefly_for_a_restart_but_not_for_a_fault() {
    let (mut world, [first, second, third]) = healthy_set();
    make_unhealthy(&mut world, third);
    assert_eq!(obstacle(&world, first, Purpose::Snapshot), None);

    tell_to_stop(&mut world, second);
    let wait = may_stop(&world.state, &world.task(first), Purpose::Snapshot, world.now);
    world.now = wait.unwrap_err().retry_at.unwrap();
    assert_eq!(obstacle(&world, first, Purpose::Snapshot), None);

    let (mut world, [first, _, _]) = healthy_set();
    world.add_operation("data", 2, 2, backup(Method::Snapshot(MINUTE)));
    assert_eq!(obstacle(&world, first, Purpose::Snapshot).unwrap(), "db-2 is being backed up");
}

#[test]
fn an_override_ignores_the_fault_that_the_operator_has_seen_for_one_purpose_and_one_hour() {
    let (mut world, [first, second, third]) = healthy_set();
    make_unhealthy(&mut world, third);
    let given = Override { purpose: Purpose::Drain, given_at: world.now };
    let plain = Task::clone(&world.task(first));
    world.update(given.apply(&plain));

    assert_eq!(obstacle(&world, first, Purpose::Drain), None);
    assert!(obstacle(&world, first, Purpose::Update).is_some());

    let mut withdrawn = world.clone();
    withdrawn.update(given.withdraw(&world.task(first)));
    assert!(obstacle(&withdrawn, first, Purpose::Drain).is_some());

    let mut later = world.clone();
    later.now = given.given_at.plus(60 * MINUTE);
    assert!(obstacle(&later, first, Purpose::Drain).is_some());

    tell_to_stop(&mut world, second);
    assert_eq!(obstacle(&world, first, Purpose::Drain).unwrap(), "db-2 is stopping");
}

#[test]
fn the_update_that_ends_a_set_still_takes_turns() {
    let (mut world, [first, second, _]) = healthy_set();
    world.deploy(database("other_db", 1, "db"));
    world.deploy(database("db", 3, "true").with(|spec| spec.options.members = None));
    assert_eq!(obstacle(&world, second, Purpose::Update), None);

    tell_to_stop(&mut world, first);

    assert_eq!(obstacle(&world, second, Purpose::Update).unwrap(), "db-1 is stopping");
}

#[test]
fn a_surplus_member_may_stop_whatever_the_others_do() {
    let (mut world, [first, _, third]) = healthy_set();
    make_unhealthy(&mut world, first);

    world.deploy(database("db", 2, "true"));

    assert_eq!(obstacle(&world, third, Purpose::Update), None);
}

#[test]
fn an_ending_set_has_the_members_that_it_had_and_no_other_service() {
    let (mut world, [first, _, _]) = healthy_set();
    world.deploy(specs::service("web"));
    world.deploy(database("db", 3, "true").with(|spec| spec.options.members = None));

    let task = world.task(first);
    let members = Set::of_task(&world.state, &task).unwrap().members;

    let names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    assert_eq!(names, ["db-1", "db-2", "db-3"]);
}

#[test]
fn a_member_that_an_earlier_deploy_has_broken_does_not_hold_back_the_repair() {
    for (pause, may_continue) in [(Duration::ZERO, false), (60 * MINUTE, true)] {
        let mut world = World::with_nodes(3);
        let mut tasks = Vec::new();

        for (node, name) in (1..).zip(["a", "b", "c"]) {
            world
                .deploy(specs::service(name).with(|spec| spec.options.members = "db".parse().ok()));
            tasks.push(world.start_task(name, 1, node));
        }
        world.wait(10 * MINUTE);

        let updating = |world: &mut World, name: &str| {
            let (state, started_at) = (UpdateState::Updating, world.now);
            let status = UpdateStatus { state, started_at, ..Default::default() };
            world.edit(&world.service(name), |service| service.update_status = Some(status));
        };
        for (name, task) in ["a", "b"].into_iter().zip(&tasks) {
            updating(&mut world, name);
            make_unhealthy(&mut world, *task);
        }
        world.wait(pause);
        updating(&mut world, "c");

        assert_eq!(obstacle(&world, tasks[2], Purpose::Update).is_none(), may_continue);
    }
}
