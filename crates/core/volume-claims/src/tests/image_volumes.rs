//! Which volumes of an image a task waits for, if its spec says nothing about them.

use types::{NodeState, image_volume};

use super::*;

const ROWS: &str = "/var/lib/db";

impl Pinning {
    /// Runs the first task of `db` on node 1, which reports a volume at `path`.
    fn with_image_volume(replicas: u64, path: &str) -> (Self, ServiceId, Task) {
        let mut world = Self::new();
        let service = world.service("db", replicas, &[]);
        let task = world.run(service, 1, 1);
        world.report(1, &[&image_volume::name("db", 1, path)], &[]);
        world.keep();
        (world, service, task)
    }

    fn lose(&mut self, number: u128) {
        self.edit_node(number, |node| node.status.state = NodeState::Down);
    }
}

#[test]
fn a_single_replica_waits_for_its_lost_node_and_one_of_several_does_not() {
    for (replicas, waits) in [(1, true), (2, false)] {
        let (mut world, service, task) = Pinning::with_image_volume(replicas, ROWS);
        assert_eq!(world.required(service, 1), Some(nodes([1])));

        world.lose(1);
        assert_eq!(world.required(service, 1).is_some(), waits);
        assert_eq!(pinned_volume(&world.state, &task).is_some(), waits);
    }
}

#[test]
fn no_task_waits_for_caches_logs_or_a_volume_that_it_has_not_written_to() {
    for path in ["/tmp", "/var/cache/nginx", "/app/logs", "/home/app/.cache"] {
        let (mut world, service, _) = Pinning::with_image_volume(1, path);
        assert_eq!(world.required(service, 1), None, "{path}");
    }

    let (mut world, service, _) = Pinning::with_image_volume(1, "/var/lib/queue/logs");
    assert_eq!(world.required(service, 1), Some(nodes([1])), "it may be a write-ahead log");

    let volume = image_volume::name("db", 1, ROWS);
    let (mut world, service, task) = Pinning::with_image_volume(1, ROWS);
    world.edit_inventory(1, |inventory| inventory.empty = [volume.clone()].into());
    assert_eq!(world.required(service, 1), None);

    world.end(&task, TaskState::Shutdown);
    world.run(service, 1, 2);
    let claim = world.claim(&volume);
    assert_eq!((claim.node, claim.left_on.len()), (node(2), 0));
}

#[test]
fn a_service_that_declines_the_volumes_of_its_image_gets_no_claim() {
    let mut cache = spec("db", 1, &[]);
    let labels = &mut cache.task.container_mut().unwrap().labels;
    labels.insert(image_volume::LABEL.to_owned(), false.to_string());
    let mut world = Pinning::new();
    let service = world.deploy(cache);
    world.run(service, 1, 1);

    world.report(1, &[&image_volume::name("db", 1, ROWS)], &[]);
    world.keep();
    assert!(world.state.claims().is_empty());
}

#[test]
fn a_task_waits_for_the_anonymous_volume_of_its_last_container_only() {
    let volume = image_volume::name("db", 1, ROWS);
    let mut world = Pinning::new();
    let service = world.service("db", 1, &[]);
    let earlier = world.run(service, 1, 1);
    world.end(&earlier, TaskState::Complete);
    world.run(service, 1, 2);

    world.edit_inventory(1, |inventory| inventory.unnamed = [volume.clone()].into());
    world.keep();
    assert_eq!(world.required(service, 1), None);

    world.edit_inventory(2, |inventory| inventory.unnamed = [volume.clone()].into());
    world.keep();
    world.keep();
    world.lose(2);
    assert_eq!(world.required(service, 1), Some(nodes([2])));
    assert!(!world.claim(&volume).created, "no backup can read the volume yet");
}

#[test]
fn another_image_is_an_upgrade_of_data_only_once_a_task_has_written() {
    let old = spec("db", 1, &[]);
    let mut new = old.clone();
    new.task.container_mut().unwrap().image = "db:2".to_owned();
    let (mut world, ..) = Pinning::with_image_volume(1, ROWS);
    assert!(upgrades::changes_image_on_data(&world.state, &old, &new));

    let volume = image_volume::name("db", 1, ROWS);
    world.edit_inventory(1, |inventory| inventory.empty = [volume].into());
    assert!(!upgrades::changes_image_on_data(&world.state, &old, &new));
}
