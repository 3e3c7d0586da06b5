//! The changes whose effect depends on a task's node or state, and those that replace no task.

use test_state::specs::{EditSpec, service};
use test_state::{World, mounts};
use types::backup::label::TARGET;
use types::members::Members;
use types::options::Stopped;
use types::service::{UpdateState, UpdateStatus};
use types::{Availability, ServiceSpec, TaskId, TaskState};

use crate::{Difference, changes_only_backups, is_outdated, only_stops_or_starts, replaces_tasks};

fn must_be_replaced(world: &World, task: TaskId) -> bool {
    is_outdated(&world.task(task), &world.service("web"), Some(&world.node(1)))
}

fn with_credentials() -> ServiceSpec {
    service("web").with_container(|container| container.pull_options = Some(Default::default()))
}

#[test]
fn a_task_that_has_its_node_stays_if_a_new_placement_allows_that_node() {
    let mut world = World::with_nodes(1);
    world.deploy(service("web"));
    let task = world.add_task("web", 1, Some(world.node(1).id), TaskState::Assigned);

    world.deploy(service("web").with_constraint("node.hostname==n1"));

    assert!(!must_be_replaced(&world, task));
}

#[test]
fn only_an_update_of_the_placement_takes_a_task_from_a_paused_node() {
    let mut world = World::with_nodes(1);
    world.deploy(service("web"));
    let task = world.start_task("web", 1, 1);
    world.edit_node(1, |node| node.spec.availability = Availability::Pause);
    let elsewhere = service("web").with_constraint("node.labels.disk==ssd");

    world.deploy(elsewhere.clone());
    assert!(must_be_replaced(&world, task));

    // The node's own change may be why it no longer fits.
    world.edit_node(1, |node| node.spec.annotations.labels.extend([("a".into(), "b".into())]));
    assert!(!must_be_replaced(&world, task));

    world.deploy(elsewhere.with_replicas(2));
    assert!(!must_be_replaced(&world, task));

    let updating = UpdateStatus { state: UpdateState::Updating, ..UpdateStatus::default() };
    world.edit(&world.service("web"), |service| service.update_status = Some(updating));
    assert!(must_be_replaced(&world, task));
}

#[test]
fn a_task_that_would_not_restart_gets_another_try_with_another_image_or_after_a_failed_pull() {
    let mut world = World::with_nodes(1);
    world.deploy(service("web"));

    for (state, new, expected) in [
        (TaskState::Complete, service("web").with_image("app:2"), true),
        (TaskState::Rejected, with_credentials(), true),
        (TaskState::Failed, with_credentials(), false),
        (TaskState::Rejected, service("web").with_replicas(2), false),
    ] {
        let task = world.add_task("web", 1, None, state);
        let revives = Difference::between(&service("web"), &new).revives(&world.task(task));
        assert_eq!(revives, expected, "{state:?}");
    }
}

#[test]
fn a_member_is_replaced_when_its_name_changes() {
    let member = |replicas| {
        let set = Some(Members::Named("etcd".to_owned()));
        service("etcd").with_replicas(replicas).with(|spec| spec.options.members = set)
    };

    assert!(replaces_tasks(&member(1), &member(2)), "etcd becomes etcd-1");
    assert!(!replaces_tasks(&member(2), &member(3)));
    assert!(!replaces_tasks(&service("web"), &service("site")));
}

#[test]
fn a_change_of_backups_or_a_stop_is_recognized_only_if_nothing_else_changes() {
    let plain = service("db").with_mount(mounts::volume("data", &[]));
    let backed_up = service("db").with_mount(mounts::volume("data", &[(TARGET, "offsite")]));
    let stopped = plain.clone().with(|spec| spec.options.stopped = Some(Stopped::default()));

    assert!(changes_only_backups(&plain, &backed_up));
    assert!(!changes_only_backups(&plain, &plain));
    assert!(!changes_only_backups(&plain, &backed_up.clone().with_image("app:2")));
    assert!(!changes_only_backups(&plain, &backed_up.with_replicas(2)));

    assert!(only_stops_or_starts(&plain, &stopped));
    assert!(only_stops_or_starts(&stopped, &plain));
    assert!(!only_stops_or_starts(&plain, &plain));
    assert!(!only_stops_or_starts(&plain, &stopped.with_image("app:2")));
}
