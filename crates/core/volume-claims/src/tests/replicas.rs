//! Which copy of a volume without labels each replica gets.

use super::*;

fn one_per_node(name: &str, mount: &str) -> ServiceSpec {
    let mut limited = spec(name, 3, &[mount]);
    limited.task.placement.get_or_insert_default().max_replicas = 1;
    limited
}

/// Runs the replicas of `web` on these nodes under the last release's rule, and raises the level.
fn upgraded(homes: &[u128]) -> (Pinning, ServiceId) {
    let mut world = Pinning { world: World::at_level(types::level::PREVIOUS, 3) };
    let web = world.service("web", homes.len() as u64, &["v"]);
    for (slot, node) in (1..).zip(homes) {
        world.run(web, slot, *node);
    }
    assert_eq!(world.slots("v").len(), homes.len());

    world.apply(cluster_state::Step::unguarded(Action::Raise { level: types::level::NEWEST }));
    world.keep();
    (world, web)
}

#[test]
fn writers_and_readers_share_the_copy_of_whoever_starts_first() {
    for mounts in [["v", "v,ro"], ["v,ro", "v"]] {
        let mut world = Pinning::new();
        let first = world.service("first", 2, &mounts[..1]);
        world.run(first, 2, 3);

        let second = world.service("second", 2, &mounts[1..]);
        for (service, slot) in [(first, 1), (second, 1), (second, 2)] {
            assert_eq!(world.required(service, slot), Some(nodes([3])), "{mounts:?}");
        }
    }
}

#[test]
fn replicas_that_are_limited_to_one_per_node_each_wait_for_their_own_copy() {
    let mut world = Pinning::new();
    let db = world.deploy(one_per_node("db", "v"));
    world.run(db, 1, 2);
    assert_eq!(world.required(db, 2), None);

    world.run(db, 2, 3);
    assert_eq!([1, 2].map(|slot| world.required(db, slot)), [Some(nodes([2])), Some(nodes([3]))]);
}

#[test]
fn the_copies_of_readers_on_other_nodes_attract_no_writer() {
    let mut world = Pinning::new();
    let web = world.service("web", 2, &["v"]);
    world.run(web, 2, 1);
    let proxy = world.deploy(one_per_node("proxy", "v,ro"));
    world.run(proxy, 2, 3);

    assert_eq!(world.required(web, 2), Some(nodes([1])));
}

#[test]
fn files_that_nobody_writes_are_read_on_any_node_if_several_have_them() {
    let mut world = Pinning::new();
    let web = world.service("web", 2, &["v,ro"]);
    world.report(2, &["v"], &[]);
    assert_eq!(world.required(web, 2), Some(nodes([2])));

    world.report(3, &["v"], &[]);
    assert_eq!(world.required(web, 2), None);
}

#[test]
fn the_rise_of_the_level_leaves_each_replica_with_the_copy_that_it_has() {
    let (mut world, web) = upgraded(&[1, 2, 1]);
    let required = [1, 2, 3, 4].map(|slot| world.required(web, slot));
    assert_eq!(required, [1, 2, 1, 1].map(|node| Some(nodes([node]))));
    assert_eq!(separate_copies(&world.state, "v"), Some(nodes([1, 2])));
    assert!(world.state.claim("v", 2).unwrap().pinned, "it must outlast the task's record");
}

#[test]
fn the_rise_of_the_level_leaves_replicas_on_one_node_with_one_claim() {
    // A claim that stayed would lead its replica to the old copy after a move.
    let (world, _) = upgraded(&[2, 2]);
    assert_eq!(world.slots("v"), [1]);
}
