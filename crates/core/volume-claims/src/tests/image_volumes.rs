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

#[test]
fn an_anonymous_volume_of_the_spec_is_awaited_like_one_of_the_image() {
    let mut world = Pinning::new();
    let mut db = spec("db", 1, &[""]);
    db.task.container_mut().unwrap().mounts[0].target = ROWS.to_owned();
    let service = world.deploy(db);
    world.run(service, 1, 2);

    world.report(2, &[&image_volume::name("db", 1, ROWS)], &[]);
    world.keep();
    assert_eq!(world.required(service, 1), Some(nodes([2])));
}

#[test]
fn files_that_a_node_reports_after_its_task_has_left_are_recorded() {
    let volume = image_volume::name("db", 1, ROWS);
    let (mut world, service, task) = Pinning::with_image_volume(1, ROWS);
    world.edit_inventory(1, |inventory| inventory.empty = [volume.clone()].into());
    assert_eq!(with_late_writes(&world.state, &volume, node(1)), None);

    world.end(&task, TaskState::Shutdown);
    world.run(service, 1, 2);
    assert_eq!(with_late_writes(&world.state, &volume, node(1)).unwrap().left_on, [node(1)]);
}

#[test]
fn data_that_a_stock_engine_would_drop_keeps_a_task_away_from_it_or_is_reported() {
    for (image, is_at_risk) in [("postgres:17", true), ("known:2", true), ("nginx", false)] {
        let mut world = Pinning::new();
        world.edit_node(3, |node| {
            let description = std::sync::Arc::make_mut(node.description.get_or_insert_default());
            description.engine.version = "29.0.0".to_owned();
        });
        let mut deploy = |name: &str, image: &str| {
            let mut spec = spec(name, 1, &[]);
            spec.task.container_mut().unwrap().image = image.to_owned();
            world.deploy(spec)
        };
        deploy("other", "known:1");
        let db = deploy("db", image);
        world.report(1, &[&image_volume::name("other", 1, ROWS)], &[]);

        let task = world.task(db, 1);
        assert_eq!(
            stock_engines::keeping_nodes(&world.state, &task),
            is_at_risk.then(|| nodes([1, 2])),
            "{image}"
        );
        world.run(db, 1, 3);
        assert_eq!(stock_engines::dropped_data(&world.state).len(), usize::from(is_at_risk));
    }
}
