//! Data changes hands without a second writer, and with its protection.

use cluster_state::Key;
use test_state::World;
use test_state::mounts::volume;
use test_state::specs::{EditSpec, service};
use types::backup::label::TARGET;
use types::container::Mount;
use types::options::Stopped;
use types::{ServiceSpec, TaskState};
use volume_claims::continuity::mounts_of;

use crate::returned_data::{regained, take_over_protection};
use crate::writers::conflicts;

fn writer(name: &str) -> ServiceSpec {
    service(name).with_mount(volume("data", &[]))
}

fn stopped(spec: ServiceSpec) -> ServiceSpec {
    spec.with(|spec| spec.options.stopped = Some(Stopped::default()))
}

/// Returns what keeps a release with these specs from deploying the first one.
fn obstacles(world: &World, specs: &[ServiceSpec]) -> Vec<String> {
    let mut world = world.clone();
    let release = world.add_release("shop", specs);
    conflicts(&world.state, &release, &specs[0]).iter().map(ToString::to_string).collect()
}

#[test]
fn a_renamed_service_waits_until_the_old_one_and_its_tasks_are_gone() {
    let mut world = World::with_nodes(1);
    let old = world.deploy(writer("shop_db"));
    let task = world.start_task("shop_db", 1, 1);
    let renamed = [writer("shop_pg")];
    assert!(obstacles(&world, &renamed)[0].starts_with("service shop_db writes to"));

    world.remove(Key::Service(old));
    world.edit_task(task, |task| task.desired_state = TaskState::Shutdown);
    for specs in [&renamed, &[writer("shop_db")]] {
        assert!(obstacles(&world, specs)[0].starts_with("a task of service shop_db may still"));
    }

    world.end_task(task, TaskState::Shutdown);
    assert_eq!(obstacles(&world, &renamed), [""; 0]);
}

#[test]
fn services_that_one_release_declares_write_together() {
    let mut world = World::with_nodes(1);
    world.deploy(writer("shop_web"));
    world.start_task("shop_web", 1, 1);

    assert_eq!(obstacles(&world, &[writer("shop_worker"), writer("shop_web")]), [""; 0]);
    assert_ne!(obstacles(&world, &[writer("shop_worker"), stopped(writer("shop_web"))]), [""; 0]);
}

#[test]
fn only_a_running_service_of_the_stack_is_a_rival_and_only_for_a_new_writer() {
    let mut world = World::with_nodes(1);
    world.deploy(stopped(writer("shop_old")));
    for spec in [
        writer("blog_db"),
        writer("shop_run").with_one_off_command(),
        service("shop_report").with_mount(Mount { readonly: true, ..volume("data", &[]) }),
    ] {
        let name = spec.annotations.name.clone();
        world.deploy(spec);
        world.start_task(&name, 1, 1);
    }
    assert_eq!(obstacles(&world, &[writer("shop_db")]), [""; 0]);

    world.deploy(writer("shop_db"));
    world.deploy(writer("shop_other"));
    assert_eq!(obstacles(&world, &[writer("shop_db").with_image("app:2")]), [""; 0]);
    assert_eq!(obstacles(&world, &[stopped(writer("shop_new"))]), [""; 0]);
    assert_eq!(obstacles(&world, &[writer("shop_old")]).len(), 2);
}

#[test]
fn a_service_regains_the_data_that_it_writes_to_only_after_the_rollback() {
    let reader = service("shop_db").with_mount(Mount { readonly: true, ..volume("data", &[]) });
    let elsewhere = service("shop_db").with_mount(volume("other", &[]));
    let restored = writer("shop_db");

    for current in [None, Some(&reader), Some(&elsewhere)] {
        assert_eq!(regained(current, &restored), [volume("data", &[])]);
    }
    assert_eq!(regained(Some(&restored), &restored), []);
    assert_eq!(regained(None, &reader), []);
}

#[test]
fn undoing_a_rename_hands_the_backups_back_unless_their_holder_keeps_writing() {
    let world = World::with_nodes(1);
    let holder = service("shop_pg").with_mount(volume("data", &[(TARGET, "offsite")]));
    let target_after = |restored_stack: &[&ServiceSpec]| {
        let mut restored = writer("shop_db");
        take_over_protection(&world.state, &holder, &mut restored, restored_stack);
        mounts_of(&restored)[0].volume_label(TARGET).map(str::to_owned)
    };

    assert_eq!(target_after(&[&writer("shop_db")]).as_deref(), Some("offsite"));
    assert_eq!(target_after(&[&writer("shop_db"), &writer("shop_pg")]), None);
}
