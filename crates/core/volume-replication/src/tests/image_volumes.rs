//! Volumes that only an image declares, inside a mount and outside of all.

use types::image_volume;
use types::replication::project::LABEL;
use volume_claims::ImageData;

use super::*;
use crate::{delays_first_start, failover_obstacle};

const INSIDE: &str = "/data/pg";
const OUTSIDE: &str = "/files";

fn name(path: &str) -> String {
    image_volume::name("db", 1, path)
}

fn keeping(spec: ServiceSpec) -> ServiceSpec {
    spec.with_container_label(image_volume::LABEL, "true")
}

fn covered(spec: ServiceSpec) -> ServiceSpec {
    keeping(spec).with_label(LABEL, "true")
}

/// Lets node 1 report the volume at a path.
fn add_volume(world: &mut World, path: &str, holds_files: bool) {
    world.add_claim(&name(path), 1, 1);
    world.edit_inventory(1, |inventory| {
        inventory.local.insert(name(path));
        inventory.empty.extend((!holds_files).then(|| name(path)));
    });
}

fn member(world: &World, path: &str) -> Option<types::replication::Member> {
    Some(world.state.replication_group_of(&name(path))?.spec.volumes[&name(path)])
}

fn stage_at(world: &World, path: &str) -> Option<MemberStage> {
    member(world, path).map(|member| member.stage)
}

/// Returns a paired group whose database has been given a spec, and has a task in this state.
fn paired_with(size: &str, spec: ServiceSpec, state: TaskState) -> (World, TaskId) {
    let (mut world, first) = pair(nodes_with_room(100 * GIB), size);
    world.end_task(first, TaskState::Shutdown);
    world.deploy(spec);
    let task = world.add_task("db", 1, Some(node_id(1)), state);
    (world, task)
}

#[test]
fn inside_a_sized_mount_it_joins_only_while_it_is_empty_and_unused() {
    let cases = [
        (TaskState::Preparing, false, Some(MemberStage::Joining)),
        (TaskState::Preparing, true, None),
        (TaskState::Ready, false, None),
        (TaskState::Running, false, None),
    ];
    for (state, holds_files, expected) in cases {
        let (mut world, _) = paired_with("1G", keeping(database("1G")), state);
        add_volume(&mut world, INSIDE, holds_files);

        settle(&mut world);

        assert_eq!(stage_at(&world, INSIDE), expected, "{state} {holds_files}");
    }
}

#[test]
fn one_that_stays_local_prevents_the_failover_with_its_remedy() {
    let cases = [
        (INSIDE, false, "restart the service"),
        (INSIDE, true, "deploy with x-replicated: false"),
        (OUTSIDE, true, "set x-replicated: true at the top level"),
    ];
    for (path, holds_files, remedy) in cases {
        let (mut world, _) = paired_with("1G", keeping(database("1G")), TaskState::Running);
        add_volume(&mut world, path, holds_files);
        settle(&mut world);

        let obstacle = failover_obstacle(&world.state, &group(&world)).unwrap();

        assert_has(&obstacle.cause, &format!("{path} of service db is not replicated"));
        assert_has(&obstacle.hint, remedy);
    }
}

#[test]
fn it_is_converted_together_with_the_mount_around_it() {
    let mut world = nodes_with_room(100 * GIB);
    world.add_claim("data", 1, 1);
    world.edit_inventory(1, |inventory| inventory.local.extend(["data".to_owned()]));
    add_volume(&mut world, INSIDE, true);
    world.deploy(keeping(database("1G")));
    world.start_task("db", 1, 1);

    settle(&mut world);

    assert_eq!((stage_at(&world, INSIDE), size(&world)), (Some(MemberStage::Precopying), 1_024));
}

#[test]
fn the_key_of_the_project_converts_it_under_a_running_task_and_keeps_a_stated_limit() {
    for (size, path) in [("1G", INSIDE), ("1G", OUTSIDE), ("true", INSIDE), ("true", OUTSIDE)] {
        let (mut world, task) = paired_with(size, covered(database(size)), TaskState::Running);
        add_volume(&mut world, path, true);

        settle(&mut world);
        assert_eq!(stage_at(&world, path), Some(MemberStage::Precopying), "{size} {path}");
        assert_eq!(group(&world).spec.grows(), size == "true");
        assert!(world.task(task).is_runnable());

        follow_orders(&mut world);
        world.end_task(task, TaskState::Shutdown);
        follow_orders(&mut world);
        assert_eq!(failover_obstacle(&world.state, &group(&world)), None);

        world.deploy(covered(database("false")));
        settle(&mut world);
        assert_eq!(stage_at(&world, path), Some(MemberStage::Exporting));
    }
}

#[test]
fn without_any_mount_it_gets_a_group_before_its_first_task_starts() {
    let mut world = nodes_with_room(100 * GIB);
    world.deploy(covered(service("db")));
    let task = world.add_task("db", 1, Some(node_id(1)), TaskState::Ready);
    world.wait(SECOND);
    add_volume(&mut world, OUTSIDE, false);
    let delays = |world: &World, task| delays_first_start(&world.state, &world.task(task));
    assert_eq!(delays(&world, task), Some(name(OUTSIDE)));

    // A later task finds data, and must not wait for a conversion that may take hours.
    let mut later = world.clone();
    later.wait(SECOND);
    let next = later.add_task("db", 1, Some(node_id(1)), TaskState::Ready);
    assert_eq!(delays(&later, next), None);

    let mut alone = world.clone();
    (2..=3).for_each(|node| set_room(&mut alone, node, 0));
    assert_eq!(delays(&alone, task), None, "it is reported instead");

    settle(&mut world);
    assert_eq!(delays(&world, task), Some(name(OUTSIDE)));
    follow_orders(&mut world);
    world.end_task(task, TaskState::Shutdown);
    follow_orders(&mut world);
    assert_eq!(
        (stage_at(&world, OUTSIDE), delays(&world, task)),
        (Some(MemberStage::Active), None)
    );

    // Only an explicit word converts it back.
    world.deploy(keeping(service("db")));
    settle(&mut world);
    assert!(member(&world, OUTSIDE).is_some_and(|member| member.grows));
    assert!(ImageData::of(&world.state, &world.claim(&name(OUTSIDE))).unwrap().is_protected());
    world.deploy(keeping(service("db")).with_label(LABEL, "false"));
    settle(&mut world);
    assert_eq!(stage_at(&world, OUTSIDE), Some(MemberStage::Exporting));
}

#[test]
fn the_key_of_the_project_does_not_end_its_backups() {
    let backup = format!("{}=offsite", types::backup::label::TARGET);
    let spec = covered(database("true")).with_label(types::backup::PROJECT_LABEL, &backup);
    let (mut world, _) = paired_with("true", spec, TaskState::Running);
    add_volume(&mut world, OUTSIDE, true);

    let data = ImageData::of(&world.state, &world.claim(&name(OUTSIDE))).unwrap();

    assert!(data.backup_mount().is_some());
}
