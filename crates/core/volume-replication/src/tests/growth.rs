//! The size of groups whose volumes state none.

use super::*;
use crate::{creation_obstacle, nodes_without_room, quota};

/// Returns a paired group of 5 GiB on the nodes 1 and 2.
fn growing() -> (World, TaskId) {
    pair(nodes_with_room(160 * GIB), "true")
}

fn use_space(world: &mut World, mebibytes: u64) {
    report_copy(world, 2, |_| {});
    report_copy(world, 1, |copy| copy.usage.used = mebibytes * MIB);
}

fn set_quota(world: &mut World, bytes: u64) {
    world.edit_stack("shop", |stack| {
        stack.quota.replicated_bytes = bytes;
        stack.owned.volumes.insert("data".to_owned());
    });
}

fn set_architecture(world: &mut World, node: u128, architecture: &str) {
    world.edit_node(node, |node| {
        let description = Arc::make_mut(node.description.get_or_insert_default());
        description.platform.architecture = architecture.to_owned();
    });
}

fn obstacle(world: &mut World) -> String {
    world.deploy(database("true"));
    creation_obstacle(&world.state, "data").map(|refusal| refusal.cause).unwrap_or_default()
}

#[test]
fn a_new_group_takes_a_small_part_of_the_room() {
    let large = [(1_000 * GIB, 5_120), (64 * GIB, 2_048), (30 * GIB, 1_024), (8 * GIB, 1_024)];
    for (room, expected) in large.into_iter().chain([(3 * GIB, 384), (300 * MIB, 256)]) {
        assert_eq!(size(&pair(nodes_with_room(room), "true").0), expected);
    }

    let refusal = obstacle(&mut nodes_with_room(255 * MIB));
    assert_has(&refusal, "it needs 256 MiB, and only 255 MiB would leave a fifth of its disk free");
}

#[test]
fn a_stated_size_is_added_to_the_start_of_a_group_that_grows() {
    let mut world = nodes_with_room(4 * GIB);
    world.deploy(database("true").with_mount(replicated("wal", "1G")));
    world.add_task("db", 1, None, TaskState::Pending);

    settle(&mut world);

    assert_eq!(size(&world), 1_024 + 384);
}

#[test]
fn nodes_with_plenty_of_room_are_preferred() {
    for little in [GIB, 9 * GIB] {
        let mut world = nodes_with_room(if little == GIB { 3 * GIB } else { 10 * GIB });
        set_room(&mut world, 2, little);

        assert_eq!(roles(&pair(world, "true").0), ["n1", "n3"]);
    }
}

#[test]
fn it_doubles_with_less_than_a_third_free_and_keeps_its_task() {
    let (mut world, task) = growing();
    use_space(&mut world, 3_413);
    assert_eq!(size(&world), 5_120);

    use_space(&mut world, 3_414);
    assert_eq!((size(&world), group(&world).spec.usable_size), (10_240, 5 * GIB));
    assert_eq!(problem(&world), "");

    // The same report must not double it again.
    use_space(&mut world, 3_414);
    use_space(&mut world, 3_414);
    assert_eq!((size(&world), group(&world).spec.usable_size), (10_240, 10 * GIB));
    assert!(world.task(task).is_runnable());
}

#[test]
fn it_grows_ahead_of_what_is_about_to_be_written_unless_that_cannot_fit() {
    let cases = [(2_000, 100, 5_120), (3_000, 100, 10_240), (19_000, 100, 30_064)];
    for (rise, room, expected) in cases.into_iter().chain([(19_000, 10, 5_120)]) {
        let (mut world, _) = growing();
        set_room(&mut world, 2, room * GIB);

        report_copy(&mut world, 1, |copy| {
            copy.usage = Usage { used: 1_000 * MIB, rise: rise * MIB, needed: 0 };
        });

        assert_eq!((size(&world), problem(&world)), (expected, String::new()), "{rise}");
    }
}

#[test]
fn a_node_lacks_room_only_for_a_group_that_is_almost_full() {
    for (used, room, expected) in [(4_000, 0, None), (4_500, 0, Some(2)), (4_500, GIB, None)] {
        let (mut world, _) = growing();
        set_room(&mut world, 2, room);
        use_space(&mut world, used);

        assert_eq!(nodes_without_room(&world.state).next(), expected.map(node_id), "{used}");
    }
}

#[test]
fn a_stated_size_is_a_limit_until_the_volume_loses_it() {
    let (mut world, _) = pair(nodes_with_room(160 * GIB), "1G");
    use_space(&mut world, 1_000);
    assert_eq!((size(&world), problem(&world)), (1_024, String::new()));

    // A spec that says nothing, as after a rollback, does not end the growth.
    for spec in [database("true"), service("db").with_mount(mounts::volume("data", &[]))] {
        world.deploy(spec);
        settle(&mut world);
    }
    use_space(&mut world, 1_000);
    assert_eq!(size(&world), 2_048);

    world.deploy(database("2G"));
    follow_orders(&mut world);
    use_space(&mut world, 2_000);
    assert_eq!(size(&world), 2_048);
}

#[test]
fn the_fuller_disk_limits_a_growth_and_is_named() {
    let (mut world, _) = growing();
    set_room(&mut world, 2, GIB);
    use_space(&mut world, 4_500);
    assert_eq!(size(&world), 6_144);

    follow_orders(&mut world);
    set_room(&mut world, 2, 63 * MIB);
    use_space(&mut world, 4_500);
    assert_eq!(size(&world), 6_144);
    let expected = "it uses about 4500 of 6144 MiB, and cannot grow, because that would leave less \
                    than a fifth of the disk of node n2 free; free space on node n2";
    assert_has(&problem(&world), expected);
    assert!(status(&world.state, &group(&world)).can_fail_over);

    set_room(&mut world, 2, 64 * MIB);
    settle(&mut world);
    assert_eq!(size(&world), 6_208);
}

#[test]
fn space_that_is_promised_to_a_group_is_not_given_to_another() {
    let (mut world, _) = growing();
    (1..=2).for_each(|node| set_room(&mut world, node, 6 * GIB));

    use_space(&mut world, 4_000);

    assert_eq!(crate::growth::room(&world.state, node_id(2)), GIB);
}

#[test]
fn a_growth_waits_for_the_second_copy_and_for_a_comparison() {
    let (mut world, _) = growing();
    let mut comparing = world.clone();
    set_node(&mut world, 2, NodeState::Down);
    report_copy(&mut world, 1, lose_peer);
    follow_orders(&mut world);
    report_copy(&mut world, 1, |copy| copy.usage.used = 4 * GIB);
    assert_eq!((state(&world), size(&world)), (ReplicationState::Degraded, 5_120));
    assert_has(&problem(&world), "n2 is down; it uses about 4096 of 5120 MiB, and cannot grow");
    assert_has(&problem(&world), "needs both copies; bring that node back");

    comparing.edit(&group(&comparing), |group| group.spec.is_verifying = true);
    use_space(&mut comparing, 4_096);
    assert_eq!(size(&comparing), 5_120);
    assert_has(&problem(&comparing), "because its copies are being compared");
}

#[test]
fn a_quota_limits_the_start_and_the_growth() {
    let mut world = nodes_with_room(160 * GIB);
    set_quota(&mut world, 255 * MIB);
    assert_has(&obstacle(&mut world), "used up its quota");
    assert_eq!(quota::used(&world.state, &world.stack("shop")), 256 * MIB);
    assert_eq!(quota::requested(&world.state, &world.service("db")), 256 * MIB);

    set_quota(&mut world, 3 * GIB);
    let (mut world, _) = pair(world, "true");
    assert_eq!(size(&world), 384);

    for _ in 0..8 {
        use_space(&mut world, 3_000);
    }
    assert_eq!(size(&world), 3_072);
    assert_has(&problem(&world), "used up its quota; ask an admin for a larger --quota-replicated");
    assert_eq!(quota::used(&world.state, &world.stack("shop")), 3 * GIB);

    world.edit_stack("shop", |stack| stack.owned.volumes.clear());
    settle(&mut world);
    assert_eq!(size(&world), 6_144, "the quota of another stack does not count");
}

#[test]
fn both_copies_of_a_group_that_grows_have_one_architecture() {
    let mut world = nodes_with_room(160 * GIB);
    for (node, architecture) in [(1, "arm64"), (2, "amd64"), (3, "amd64")] {
        set_architecture(&mut world, node, architecture);
    }
    assert_eq!(roles(&pair(world.clone(), "true").0), ["n2", "n3"]);

    world.add_claim("data", 1, 1);
    world.edit_inventory(1, |inventory| inventory.local.extend(["data".to_owned()]));
    assert_has(&obstacle(&mut world), "its architecture is amd64, and that of the data is arm64");
    world.deploy(database("1G"));
    assert_eq!(creation_obstacle(&world.state, "data"), None, "a volume with a size may differ");

    let mut postgres = database("1G");
    postgres.task.container_mut().unwrap().image = "postgres:17".to_owned();
    world.deploy(postgres);
    assert_has(&creation_obstacle(&world.state, "data").unwrap().cause, "its architecture is");
}
