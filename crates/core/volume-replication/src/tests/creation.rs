//! How a volume gets its group, grows, and becomes local again.

use types::operation::{OperationKind, Phase};
use types::{Availability, ServiceMode};

use super::*;
use crate::{creation_obstacle, lacks_space};

/// Returns a cluster whose database runs on node 2 with local data, and now asks for replication.
fn converting() -> (World, TaskId) {
    let mut world = three_nodes();
    world.add_claim("data", 1, 2);
    world.edit_inventory(2, |inventory| inventory.local.extend(["data".to_owned()]));
    world.deploy(database("1G"));
    let task = world.start_task("db", 1, 2);
    (world, task)
}

fn obstacle(world: &World) -> String {
    creation_obstacle(&world.state, "data").map(|refusal| refusal.cause).unwrap_or_default()
}

#[test]
fn local_data_is_copied_on_its_node_and_only_once_nothing_uses_it() {
    let (mut world, task) = converting();
    settle(&mut world);
    assert_eq!(
        (roles(&world), state(&world)),
        (["n2", "n1"].map(String::from), ReplicationState::Creating)
    );
    assert!(world.task(task).is_runnable(), "the task runs until both copies exist");

    follow_orders(&mut world);
    assert_eq!((phase(&world), stage(&world)), (GroupPhase::Paired, MemberStage::Joining));
    assert!(!world.task(task).is_runnable());

    let backup = world.add_operation("data", 1, 2, OperationKind::List);
    world.edit(&backup, |backup| {
        backup.work =
            OperationKind::Backup { method: types::backup::Method::Live, retention: None };
    });
    world.end_task(task, TaskState::Shutdown);
    settle(&mut world);
    assert_eq!(stage(&world), MemberStage::Joining);

    let backup = world.state.operations().get(backup.id).unwrap().clone();
    world.edit(&backup, |backup| backup.phase = Phase::Done);
    settle(&mut world);
    report_copy(&mut world, 2, |copy| copy.finished.clear());
    assert_eq!(stage(&world), MemberStage::Importing);

    let mut canceled = world.clone();
    canceled.deploy(database("false"));
    settle(&mut canceled);
    assert_eq!(stage(&canceled), MemberStage::Removing);

    report_copy(&mut world, 2, |_| {});
    assert_eq!(stage(&world), MemberStage::Active);
    assert!(world.claim("data").pinned);
}

#[test]
fn a_creation_is_given_up_if_a_node_is_lost_or_a_copy_is_spoiled() {
    let (mut creating, _) = converting();
    settle(&mut creating);
    let id = group(&creating).id;
    let first_phase = |world: &World| world.state.replication_groups().get(id).unwrap().spec.phase;

    for node in [1, 2] {
        let mut world = creating.clone();
        set_node(&mut world, node, NodeState::Down);
        assert_eq!(first_phase(&world), GroupPhase::Deleting);
    }

    let mut slow = creating.clone();
    report_copy(&mut slow, 2, |copy| copy.is_mounted = false);
    wait(&mut slow, MINUTE);
    assert_eq!(first_phase(&slow), GroupPhase::Creating);
    wait(&mut slow, 10 * MINUTE);
    assert_eq!(first_phase(&slow), GroupPhase::Deleting);

    report_copy(&mut creating, 2, lose_peer);
    wait(&mut creating, MINUTE);
    assert_eq!(first_phase(&creating), GroupPhase::Deleting);
}

#[test]
fn a_reason_that_several_nodes_share_is_stated_once() {
    let (mut world, _) = converting();
    for node in [1, 3] {
        world.edit_node(node, |node| node.spec.availability = Availability::Drain);
    }

    assert_has(&obstacle(&world), "(nodes n1, n3: its availability is drain)");
}

#[test]
fn a_volume_waits_for_two_nodes_that_can_hold_it_and_says_why() {
    let (mut world, _) = converting();
    assert_eq!(obstacle(&world), "");

    send_report(&mut world, 1, |report| report.free_bytes = GIB - 1);
    world.edit_node(3, |node| node.spec.availability = Availability::Drain);
    settle(&mut world);
    assert!(world.state.replication_groups().is_empty());
    assert_has(&obstacle(&world), "node n1: it has 1023 MiB free, and needs 1024 MiB");
    assert_has(&obstacle(&world), "node n3: its availability is drain");

    send_report(&mut world, 2, |report| report.unsupported = "it lacks DRBD".to_owned());
    assert_has(&obstacle(&world), "node n2 has the data, but cannot replicate it: it lacks DRBD");
}

#[test]
fn space_that_a_node_has_yet_to_allocate_is_not_free() {
    let (mut world, _) = converting();
    settle(&mut world);

    assert_eq!(lacks_space(&world.state, node_id(1), 9 * GIB), None);
    assert!(lacks_space(&world.state, node_id(1), 9 * GIB + 1).is_some());
    assert_eq!(lacks_space(&world.state, node_id(3), 10 * GIB), None);
}

#[test]
fn a_service_without_tasks_gets_no_empty_volume() {
    let mut world = three_nodes();
    world.deploy(database("1G").with(|spec| spec.mode = ServiceMode::Replicated { replicas: 0 }));

    settle(&mut world);

    assert!(world.state.replication_groups().is_empty());
}

#[test]
fn the_file_system_grows_only_into_space_that_both_nodes_have_and_never_shrinks() {
    let (mut world, _) = paired();
    let sizes = |world: &World| [group(world).spec.size, group(world).spec.usable_size];

    world.deploy(database("2G").with_mount(replicated("uploads", "1G")));
    settle(&mut world);
    report_copy(&mut world, 1, |_| {});
    report_copy(&mut world, 2, |copy| copy.size = GIB);
    assert_eq!(world.state.replication_groups().len(), 1, "both volumes fail over together");
    assert_eq!(sizes(&world), [3 * GIB, GIB]);

    follow_orders(&mut world);
    world.deploy(database("1G").with_mount(replicated("uploads", "1G")));
    settle(&mut world);
    assert_eq!(sizes(&world), [3 * GIB, 3 * GIB]);
}

#[test]
fn only_an_explicit_false_ends_the_replication_and_it_can_be_taken_back() {
    let (mut world, task) = paired();
    world.deploy(service("db").with_mount(mounts::volume("data", &[])));
    settle(&mut world);
    assert_eq!(stage(&world), MemberStage::Active);

    world.deploy(database("false"));
    settle(&mut world);
    assert_eq!(stage(&world), MemberStage::Leaving);
    assert!(!world.task(task).is_runnable());

    world.end_task(task, TaskState::Shutdown);
    settle(&mut world);
    assert_eq!(stage(&world), MemberStage::Exporting);

    let mut taken_back = world.clone();
    taken_back.deploy(database("1G"));
    settle(&mut taken_back);
    assert_eq!(stage(&taken_back), MemberStage::Active);

    report_copy(&mut world, 1, |_| {});
    assert_eq!(stage(&world), MemberStage::Exported);
    report_copy(&mut world, 1, |_| {});
    assert_eq!(phase(&world), GroupPhase::Deleting);

    // The group stays until both nodes have deleted their copies.
    assert!(orders(&world.state, node_id(2))[0].is_obsolete);
    send_report(&mut world, 1, |report| report.copies.clear());
    wait(&mut world, 2 * MINUTE);
    assert_eq!(phase(&world), GroupPhase::Deleting);
    send_report(&mut world, 2, |report| report.copies.clear());
    settle(&mut world);
    assert!(world.state.replication_groups().is_empty());
}

#[test]
fn each_replica_with_a_volume_of_its_own_gets_a_group() {
    let mut world = three_nodes();
    let mount = Mount { target: "/data".into(), ..replicated("data-{{.Task.Slot}}", "1G") };
    world.deploy(service("db").with_replicas(2).with_mount(mount));
    world.add_task("db", 1, None, TaskState::Pending);

    settle(&mut world);

    assert_eq!(world.state.replication_groups().len(), 2);
}

#[test]
fn a_second_volume_joins_the_group_unless_its_data_is_elsewhere() {
    let (mut world, _) = paired();
    world.deploy(database("1G").with_mount(replicated("wal", "2G")));
    let mut elsewhere = world.clone();

    settle(&mut world);
    assert_eq!((group(&world).spec.volumes.len(), size(&world)), (2, 3_072));

    elsewhere.add_claim("wal", 1, 3);
    settle(&mut elsewhere);
    assert_eq!(group(&elsewhere).spec.volumes.len(), 1);
    assert!(creation_obstacle(&elsewhere.state, "wal").is_some());
}

#[test]
fn a_keeper_that_has_found_no_nodes_notices_a_report() {
    let mut world = three_nodes();
    (1..=2).for_each(|node| send_report(&mut world, node, |report| report.free_bytes = 0));
    world.deploy(database("1G"));
    world.add_task("db", 1, None, TaskState::Pending);
    let mut keeper = ReplicationKeeper::new(&world.state, world.now);
    assert!(keeper.plan(&world.state, world.now, &mut world.entropy).steps.is_empty());

    let old = world.state.inventories().get(node_id(1)).cloned();
    send_report(&mut world, 1, |report| report.free_bytes = GIB);
    let new = world.state.inventories().get(node_id(1)).cloned();
    keeper.observe(&cluster_state::Diff { old, new }.into());

    assert_eq!(keeper.plan(&world.state, world.now, &mut world.entropy).steps.len(), 1);
}

#[test]
fn a_new_group_waits_to_learn_which_nodes_have_the_host_paths_of_its_tasks() {
    let path = "/srv/certificates".to_owned();
    let mut world = three_nodes();
    for node in 1..=3 {
        world.edit_node(node, |node| {
            let description = Arc::make_mut(node.description.get_or_insert_default());
            description.engine.plugins.push(types::Capability::PathReports);
        });
    }

    let files =
        Mount { source: path.clone(), target: path.clone(), readonly: true, ..<_>::default() };
    world.deploy(database("1G").with_mount(files));
    world.add_task("db", 1, None, TaskState::Pending);
    for node in 1..=3 {
        settle(&mut world);
        assert!(world.state.replication_groups().is_empty());
        world.edit_inventory(node, |found| found.paths = [(path.clone(), node != 1)].into());
    }

    settle(&mut world);
    let spec = &group(&world).spec;
    assert_eq!((spec.primary, spec.standby), (node_id(2), Some(node_id(3))));
}
