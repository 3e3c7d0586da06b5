//! Conversions that copy while the tasks run, and what is said about data that has one copy.

use types::operation::{OperationKind, Phase};
use types::project_settings::ProjectSettings;
use types::release::{Release, ReleaseState};
use types::replication::project::{EXCEPT_LABEL, LABEL, SETTING_LABEL};
use volume_claims::awaits_precopy;

use super::*;
use crate::{Conversion, conversion_of, single_copy};

fn local_database() -> ServiceSpec {
    service("db").with_mount(Mount { target: "/data".into(), ..mounts::volume("data", &[]) })
}

/// Returns a cluster whose database runs on node 1 with local data.
fn running(mut world: World) -> (World, TaskId) {
    world.add_claim("data", 1, 1);
    world.edit_inventory(1, |inventory| inventory.local.extend(["data".to_owned()]));
    world.deploy(local_database());
    let task = world.start_task("db", 1, 1);
    (world, task)
}

/// Returns a cluster whose primary has begun to copy the database.
fn precopying(size: &str) -> (World, TaskId) {
    let (mut world, task) = running(nodes_with_room(160 * GIB));
    world.deploy(database(size));
    assert!(is_update_held(&world));
    assert_eq!(conversion(&world), Some(Conversion::Waiting));

    settle(&mut world);
    assert_eq!(conversion(&world), Some(Conversion::Waiting));
    (0..2).for_each(|_| measure(&mut world, 0));
    assert_eq!((phase(&world), stage(&world)), (GroupPhase::Paired, MemberStage::Precopying));
    (world, task)
}

/// Lets both nodes report, with the primary still copying.
fn measure(world: &mut World, needed: u64) {
    report_copy(world, 2, |_| {});
    report_copy(world, 1, |copy| {
        copy.finished.clear();
        copy.usage.needed = needed;
    });
}

fn is_update_held(world: &World) -> bool {
    awaits_precopy(&world.state, &world.service("db"))
}

fn conversion(world: &World) -> Option<Conversion> {
    conversion_of(&world.state, &world.service("db"))
}

#[track_caller]
fn assert_blocked(world: &World, part: &str) {
    let Some(Conversion::Blocked(why)) = conversion(world) else {
        panic!("it is {:?}", conversion(world));
    };
    assert_has(&why, part);
    assert_has(&problem(world), part);
}

#[test]
fn the_task_runs_until_only_the_last_changes_are_left() {
    let (mut world, task) = precopying("1G");
    assert!(world.task(task).is_runnable() && is_update_held(&world));
    assert_eq!(conversion(&world), Some(Conversion::Copying));
    assert_has(&problem(&world), "has one copy until its conversion has ended");

    report_copy(&mut world, 1, |_| {});
    assert_eq!(stage(&world), MemberStage::Joining);
    assert!(!world.task(task).is_runnable() && !is_update_held(&world));

    // What was copied beside the task never counts by itself.
    follow_orders(&mut world);
    assert_eq!(stage(&world), MemberStage::Joining);
    world.end_task(task, TaskState::Shutdown);
    settle(&mut world);
    assert_eq!(stage(&world), MemberStage::Importing);
    assert_eq!(conversion(&world), Some(Conversion::Copying));
    follow_orders(&mut world);
    assert_eq!((stage(&world), conversion(&world)), (MemberStage::Active, None));
}

#[test]
fn only_a_task_that_asks_for_replication_waits_for_the_copy() {
    let (mut world, old) = precopying("true");
    let new = world.add_task("db", 1, None, TaskState::Pending);

    let can_start = |id| volume_claims::binding(&world.state, &world.task(id), &|_| true).is_ok();

    assert_eq!([old, new].map(can_start), [true, false]);
}

/// Returns a recovered cluster, in which a user has restored the database on node 1.
fn recovered(spec: ServiceSpec) -> World {
    let mut world = nodes_with_room(160 * GIB);
    world.edit_cluster(|cluster| cluster.recoveries += 1);
    (1..=3).for_each(|node| set_room(&mut world, node, 100 * GIB));

    let (epoch, now) = (world.state.epoch(), world.now);
    world.add_claim("data", 1, 1);
    world.edit(&world.claim("data"), |claim| {
        (claim.generation.epoch, claim.history.chosen_at) = (epoch, now);
    });
    world.edit_inventory(1, |inventory| inventory.local.extend(["data".to_owned()]));
    world.deploy(spec);
    world.start_task("db", 1, 1);
    world
}

#[test]
fn a_recovered_volume_stays_usable_if_its_second_node_is_too_small() {
    let mut world = recovered(database("true"));
    settle(&mut world);
    (0..2).for_each(|_| measure(&mut world, 0));
    measure(&mut world, 200 * GIB);
    assert_eq!(stage(&world), MemberStage::Precopying);
    assert_has(&problem(&world), "cannot grow");

    let successor = world.add_task("db", 1, None, TaskState::Pending);
    assert!(volume_claims::binding(&world.state, &world.task(successor), &|_| true).is_ok());
    assert_eq!(volume_claims::recovered_mounts(&world.state, &database("true")), ["data"]);
    assert_eq!((is_update_held(&world), conversion(&world)), (false, None));
}

#[test]
fn a_restored_volume_that_gets_the_key_later_is_converted_like_any_other() {
    let mut world = recovered(local_database());

    world.deploy(database("true"));

    assert_eq!((is_update_held(&world), conversion(&world)), (true, Some(Conversion::Waiting)));
}

#[test]
fn the_task_is_not_stopped_during_a_backup_or_without_a_standby() {
    let (mut world, task) = precopying("true");
    let mut degraded = world.clone();
    let backup = OperationKind::Backup { method: types::backup::Method::Live, retention: None };
    let backup = world.add_operation("data", 1, 1, backup);
    follow_orders(&mut world);
    assert!(world.task(task).is_runnable());
    world.edit(&backup, |backup| backup.phase = Phase::Done);
    settle(&mut world);
    assert!(!world.task(task).is_runnable());

    set_node(&mut degraded, 2, NodeState::Down);
    report_copy(&mut degraded, 1, lose_peer);
    follow_orders(&mut degraded);
    assert!(degraded.task(task).is_runnable());
    assert_eq!(conversion(&degraded), Some(Conversion::Waiting));
}

#[test]
fn the_loss_of_the_primary_cancels_the_copy_so_that_the_volume_can_be_recovered() {
    let (mut world, _) = precopying("true");
    set_node(&mut world, 1, NodeState::Down);
    assert!(world.state.replication_group_of("data").is_none());

    // The other volumes of a group stay in it.
    let (mut world, _) = pair(nodes_with_room(160 * GIB), "true");
    world.deploy(database("true").with_mount(replicated("wal", "true")));
    world.add_claim("wal", 1, 1);
    world.edit_inventory(1, |inventory| inventory.local.extend(["wal".to_owned()]));
    settle(&mut world);
    assert_eq!(group(&world).spec.volumes["wal"].stage, MemberStage::Precopying);
    set_node(&mut world, 1, NodeState::Down);
    assert_eq!(Vec::from_iter(group(&world).spec.volumes.keys()), ["data"]);
}

#[test]
fn a_failing_copy_does_not_count_as_progress() {
    let (mut world, _) = precopying("true");

    report_copy(&mut world, 1, |copy| {
        copy.finished.clear();
        copy.error = "cannot copy".to_owned();
    });

    assert_eq!(conversion(&world), Some(Conversion::Waiting));
}

#[test]
fn the_group_grows_to_twice_the_data_before_the_task_stops() {
    for (needed, expected) in [(2_880, 5_120), (3_000, 6_000), (20_000, 40_000)] {
        let (mut world, task) = precopying("true");

        measure(&mut world, needed * MIB);

        assert_eq!(size(&world), expected);
        report_copy(&mut world, 1, |_| {});
        assert_eq!(world.task(task).is_runnable(), expected > 5_120, "the standby must allocate");
    }
}

#[test]
fn data_that_does_not_fit_stops_no_task() {
    let (mut world, task) = precopying("true");
    set_room(&mut world, 2, 4 * GIB - 1);
    measure(&mut world, 8 * GIB);
    assert_eq!(size(&world), 5_120);
    assert_blocked(&world, "its data needs 8192 MiB, and it has 5120 MiB, and cannot grow");
    assert_blocked(&world, "free space on node n2");

    let mut with_room = world.clone();
    set_room(&mut with_room, 2, 4 * GIB);
    settle(&mut with_room);
    assert_eq!((size(&with_room), conversion(&with_room)), (9_216, Some(Conversion::Waiting)));

    world.deploy(local_database());
    settle(&mut world);
    assert_eq!(phase(&world), GroupPhase::Deleting);
    assert!(world.task(task).is_runnable());

    let (mut world, _) = precopying("1G");
    measure(&mut world, GIB);
    assert_eq!(conversion(&world), Some(Conversion::Copying));
    measure(&mut world, GIB + 1);
    assert_blocked(&world, "needs 1025 MiB, and it has 1024 MiB");
    assert_blocked(&world, "raise its size, or set x-replicated: true");
}

#[test]
fn a_growth_does_not_restart_the_last_copy_unless_that_needs_it() {
    let (mut world, task) = precopying("true");
    report_copy(&mut world, 1, |_| {});
    world.end_task(task, TaskState::Shutdown);
    settle(&mut world);

    measure(&mut world, 5 * GIB);
    assert_eq!((stage(&world), size(&world)), (MemberStage::Importing, 5_120));
    measure(&mut world, 6 * GIB);
    assert_eq!((stage(&world), size(&world)), (MemberStage::Importing, 12_288));
}

#[test]
fn data_that_should_have_two_copies_and_has_one_is_reported() {
    let (mut world, task) = running(three_nodes());
    let mut cause = |spec: ServiceSpec| {
        world.deploy(spec);
        single_copy(&world.state, &world.task(task), "data").map(|refusal| refusal.cause)
    };
    let postponed = || local_database().with_label(LABEL, "postponed");

    assert_has(&cause(postponed()).unwrap(), "the last deploy could not apply");
    assert_has(&cause(local_database().with_label(LABEL, "true")).unwrap(), "does not cover it");
    assert_has(&cause(database("true")).unwrap(), "n1 has the data, but cannot replicate it");

    assert_eq!(cause(local_database()), None);
    assert_eq!(cause(database("1G")), None, "it is about to be converted");
    assert_eq!(cause(postponed().with_label(EXCEPT_LABEL, "other,data")), None);
    assert_eq!(cause(database("false").with_label(LABEL, "postponed")), None);
}

#[test]
fn a_service_that_was_left_out_when_its_project_got_the_key_is_reported() {
    let (mut world, task) = running(three_nodes());
    let in_shop = || local_database().with_label("com.docker.stack.namespace", "shop");
    let with_key = || in_shop().with_label(SETTING_LABEL, "true");
    let mut cause = |spec: ServiceSpec, state, deployed: ServiceSpec| {
        world.deploy(spec);
        let settings = Some(ProjectSettings::from_services([&deployed.annotations.labels]));
        let release = Release::clone(&world.add_release("shop", &[]));
        world.update(Release { state, settings, ..release });
        single_copy(&world.state, &world.task(task), "data").map(|refusal| refusal.cause)
    };

    assert_eq!(cause(in_shop(), ReleaseState::RolledBack, with_key()), None);
    assert_has(&cause(in_shop(), ReleaseState::Deployed, with_key()).unwrap(), "without it");
    assert_eq!(cause(with_key(), ReleaseState::Deployed, with_key()), None);
    assert_eq!(cause(in_shop(), ReleaseState::Deployed, in_shop()), None);
}
