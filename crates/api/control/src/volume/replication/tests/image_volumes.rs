//! The volumes that only an image declares, inside a replicated mount.

use types::image_volume;

use super::*;

fn inner() -> String {
    image_volume::name("db", 1, "/data/pg")
}

fn keeping_image_volumes(volume: &str) -> ServiceSpec {
    let mut spec = spec("db", &[volume]);
    let mut container = spec.task.container().unwrap().clone();
    container.labels.insert(image_volume::LABEL.to_owned(), "true".to_owned());
    spec.task.runtime = types::Runtime::Container(container.into());
    spec
}

/// A cluster in which `db` runs on a volume, and has files in an image volume inside it.
fn with_inner_files(volume: &str) -> World {
    let mut world = World::new();
    world.deploy(keeping_image_volumes(volume)).unwrap();
    world.run();

    let node = world.running("db")[0];
    let local = vec!["data".to_owned(), inner()];
    let report = pb::ReportVolumesRequest { local, ..<_>::default() };
    world.edit(|draft, _| volume::report(draft, node, report)).unwrap();
    world.run();
    world
}

#[test]
fn an_image_volume_is_replicated_with_the_mount_around_it_and_fails_over() {
    let mut world = with_inner_files("data");
    world.deploy(keeping_image_volumes("data=1G")).unwrap();
    world.run();

    let (primary, standby) = world.pair("data");
    assert_eq!(world.pair(&inner()), (primary, standby));
    assert_eq!(world.state.replication_group_of("data").unwrap().spec.size, GIB);

    lose(&mut world, primary);
    assert_eq!(world.running("db"), [standby]);
    assert_eq!(world.state.claim(&inner(), 1).unwrap().node, standby);
}

#[test]
fn an_image_volume_becomes_local_again_with_the_mount_around_it() {
    let mut world = with_inner_files("data");
    for volume in ["data=1G", "data=false"] {
        world.deploy(keeping_image_volumes(volume)).unwrap();
        world.run();
    }
    assert!(world.state.replication_group_of(&inner()).is_none());
}

#[test]
fn files_that_are_not_replicated_stay_so_until_the_user_converts_the_mount_around_them() {
    let mut world = with_inner_files("data=1G");
    let mut updated = keeping_image_volumes("data=1G");
    updated.task.force_update += 1;
    world.deploy(updated).unwrap();
    world.run();
    assert!(world.state.replication_group_of(&inner()).is_none());
    let status = world.status("data");
    assert!(!status.can_fail_over && status.hint.contains("x-replicated: false"), "{status:?}");

    for volume in ["data=false", "data=2G"] {
        world.deploy(keeping_image_volumes(volume)).unwrap();
        (0..3).for_each(|_| world.run());
    }
    assert_eq!(world.pair(&inner()), world.pair("data"));
    assert!(world.status("data").can_fail_over);
}

#[test]
fn an_empty_image_volume_neither_stops_a_running_task_nor_prevents_its_failover() {
    let mut world = World::new();
    world.deploy(keeping_image_volumes("data=1G")).unwrap();
    world.run();

    let (primary, standby) = world.pair("data");
    let local = vec!["data".to_owned(), inner()];
    let report = pb::ReportVolumesRequest { local, empty: vec![inner()], ..<_>::default() };
    world.edit(|draft, _| volume::report(draft, primary, report)).unwrap();
    assert!(world.state.claim(&inner(), 1).is_some());
    assert!(world.state.replication_group_of(&inner()).is_none());

    lose(&mut world, primary);
    assert_eq!(world.running("db"), [standby]);
}
