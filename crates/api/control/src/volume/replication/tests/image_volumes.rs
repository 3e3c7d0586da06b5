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

/// A cluster in which `db` runs on a replicated volume. No node has reported an image volume.
fn replicated() -> World {
    let mut world = World::new();
    world.deploy(keeping_image_volumes("data=1G")).unwrap();
    world.run();
    world
}

fn report_as_empty(world: &mut World, name: &str) {
    let (primary, _) = world.pair("data");
    let local = vec!["data".to_owned(), name.to_owned()];
    let empty = vec![name.to_owned()];
    let report = pb::ReportVolumesRequest { local, empty, ..<_>::default() };
    world.edit(|draft, _| volume::report(draft, primary, report)).unwrap();
    assert!(world.state.claim(name, 1).is_some());
}

#[test]
fn a_failover_waits_for_a_local_inner_volume_that_was_last_reported_as_empty() {
    for path in ["/data/pg", "/data/17/docker"] {
        let name = image_volume::name("db", 1, path);
        let mut world = replicated();
        let (primary, standby) = world.pair("data");

        report_as_empty(&mut world, &name);
        assert!(world.state.replication_group_of(&name).is_none(), "a running task was stopped");
        assert!(world.status("data").hint.contains("restart the service"));

        lose(&mut world, primary);
        assert_eq!(world.pair("data").0, primary);
        assert!(!world.running("db").contains(&standby));
        assert_eq!(world.state.claim(&name, 1).unwrap().node, primary);
    }
}

#[test]
fn an_empty_image_volume_outside_the_mount_does_not_prevent_the_failover() {
    for path in ["/cache", "/database"] {
        let mut world = replicated();
        let (primary, standby) = world.pair("data");
        report_as_empty(&mut world, &image_volume::name("db", 1, path));

        lose(&mut world, primary);
        assert_eq!(world.running("db"), [standby], "{path}");
    }
}

#[test]
fn a_task_does_not_start_on_an_inner_volume_that_the_leader_does_not_know() {
    let wait_reason = |world: &World, name: String| {
        let task = world.state.tasks().iter().find(|task| task.is_runnable()).unwrap();
        let request = pb::CheckStartRequest {
            task_id: task.id.to_string(),
            image_volumes: vec![name],
            ..<_>::default()
        };
        let node = task.node_id.unwrap();
        volume::generations::check_start(&world.state, node, request).unwrap().wait_reason
    };
    let waits = |world: &World, name| wait_reason(world, name).contains("to report volume");

    let mut world = replicated();
    assert!(waits(&world, inner()));
    assert!(!waits(&world, image_volume::name("db", 1, "/cache")));
    assert!(!waits(&world, image_volume::name("db", 2, "/data/pg")));
    assert!(!waits(&world, image_volume::name("db", 1, "/data")), "the mount takes its place");

    report_as_empty(&mut world, &inner());
    assert!(!waits(&world, inner()));
}
