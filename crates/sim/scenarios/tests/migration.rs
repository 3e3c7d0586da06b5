//! A service keeps working if a later release has reserved one of its labels or port names.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

use std::time::Duration;

use cluster_state::Action;
use control::service::{self, ServiceUpdate};
use scenarios::{World, new_world};
use types::container::{Mount, MountKind, VolumeOptions};
use types::service::PortConfig;
use types::settings::{Carrier, escaped};
use types::{Annotations, Cluster, Service, ServiceId, ServiceMode, ServiceSpec, TaskId};

fn spec_with(carrier: Carrier, key: &str, value: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { annotations: Annotations::named("old"), ..<_>::default() };
    let labels = [(key.to_owned(), value.to_owned())].into();
    let container = spec.task.container_mut().unwrap();
    container.image = "app:1".into();
    match carrier {
        Carrier::ServiceLabel | Carrier::ClusterLabel => spec.annotations.labels = labels,
        Carrier::ContainerLabel => container.labels = labels,
        Carrier::VolumeLabel => container.mounts.push(Mount {
            kind: MountKind::Volume,
            source: "data".into(),
            target: "/data".into(),
            volume: Some(VolumeOptions { labels, ..<_>::default() }),
            ..<_>::default()
        }),
        Carrier::PortName => spec.endpoint.get_or_insert_default().ports.push(PortConfig {
            name: key.into(),
            target_port: 80,
            ..<_>::default()
        }),
    }
    spec
}

/// Returns a cluster whose leader has stored a spec unchecked.
fn before_the_upgrade(level: u32, spec: &ServiceSpec) -> World {
    let mut world = new_world();
    let mut cluster = Cluster::clone(world.state.cluster().unwrap());
    cluster.feature_level = level;
    world.update(cluster).unwrap();
    scenarios::command(&mut world, "nodes 1").unwrap();
    let stored = Service::new(ServiceId::MIN, spec.clone());
    world.act(Action::Create(stored.into())).unwrap();
    run(&mut world);
    let mut updated = Service::clone(world.service("old").unwrap());
    orchestrator::revise(&mut updated, spec.clone(), world.now);
    world.update(updated).unwrap();
    world
}

/// Runs the cluster for a while, and returns the running tasks.
fn run(world: &mut World) -> Vec<TaskId> {
    world.run(Duration::from_secs(60)).unwrap();
    let tasks = world.state.tasks().iter();
    let running = tasks.filter(|task| task.status.state == types::TaskState::Running);
    running.map(|task| task.id).collect()
}

/// Commits the migration, and lets a new leader take over.
fn migrate(world: &mut World) {
    while let Some(plan) = migration::next(&world.state) {
        assert_eq!(world.apply(plan.steps), 0, "a step was dropped");
    }
    world.leader.restart(world.now);
}

fn send(world: &mut World, update: ServiceUpdate) {
    let now = world.now;
    world.write(|draft, _| service::update(draft, update, now)).unwrap();
}

/// Sends a spec through the API's conversions with a new replica count, and expects as many tasks.
fn scale(world: &mut World, mut spec: ServiceSpec, replicas: usize) {
    spec.mode = ServiceMode::Replicated { replicas: replicas as u64 };
    let spec = service::spec(Some((&spec).into())).unwrap();
    send(world, ServiceUpdate::to(world.service("old").unwrap(), spec));
    assert_eq!(run(world).len(), replicas);
}

fn stored(world: &World) -> ServiceSpec {
    ServiceSpec::clone(&world.service("old").unwrap().spec)
}

fn assert_no_setting(world: &World) {
    let service = world.service("old").unwrap();
    let tasks = world.state.tasks().iter().map(|task| &task.service_spec);
    for spec in tasks.chain([&service.spec]).chain(&service.previous_spec) {
        assert_eq!(escaped::names(spec).find(|name| name.is_reserved()), None);
        assert_eq!(spec.options, <_>::default());
    }
}

/// Upgrades a cluster with a stored spec, which must then keep its task and accept updates.
fn survives_the_upgrade(level: u32, original: &ServiceSpec) {
    let mut world = before_the_upgrade(level, original);
    let endpoint = |world: &World| world.service("old").unwrap().endpoint.clone();
    let numbers =
        |world: &World| endpoint(world).and_then(|e| Some(e.ports.first()?.published_port));
    let (running, port) = (run(&mut world), numbers(&world));
    migrate(&mut world);
    let now_running = run(&mut world);
    assert_eq!(now_running.len(), 1);
    assert!(running.is_empty() || running == now_running, "a task was replaced");
    assert_eq!(numbers(&world), port);
    assert_no_setting(&world);

    let rollback = ServiceUpdate::roll_back(world.service("old").unwrap());
    send(&mut world, rollback);
    let read = stored(&world);
    scale(&mut world, read, 2);
    scale(&mut world, original.clone(), 3);
    assert_no_setting(&world);
}

#[test]
fn a_name_that_was_stored_before_its_level_does_not_become_a_setting() {
    for (level, carrier, key, value) in [
        (1, Carrier::PortName, "swarm.localhost", ""),
        (2, Carrier::ContainerLabel, "swarmd.run.privileged", "true"),
        (3, Carrier::VolumeLabel, "swarm.volume.replicated", "any words"),
        (4, Carrier::ContainerLabel, "swarmd.keep-logs", "false"),
        (5, Carrier::VolumeLabel, "swarm.volume.multi-writer", "true"),
    ] {
        println!("{key}={value}");
        survives_the_upgrade(level, &spec_with(carrier, key, value));
    }
}

#[test]
fn an_invalid_setting_is_escaped_even_if_an_earlier_release_has_raised_the_level() {
    for (carrier, key, value) in [
        (Carrier::ContainerLabel, "swarmd.run.id", "42"),
        (Carrier::PortName, "swarm.only:a b", ""),
        (Carrier::VolumeLabel, "swarm.volume.backup", "daily"),
        (Carrier::VolumeLabel, "swarm.volume.pin", "yes"),
        (Carrier::VolumeLabel, "swarm.volume.seed", "yes"),
    ] {
        println!("{key}={value}");
        survives_the_upgrade(3, &spec_with(carrier, key, value));
    }
}

#[test]
fn a_label_that_looks_like_a_route_does_not_become_one() {
    let (key, value) = ("escaped.swarm.route.main", "host=a.internal,port=80");
    survives_the_upgrade(2, &spec_with(Carrier::ServiceLabel, key, value));
}

#[test]
fn a_valid_setting_stays_one_and_its_service_can_be_scaled() {
    for (level, carrier, key, value) in [
        (2, Carrier::VolumeLabel, "swarm.volume.pin", "true"),
        (2, Carrier::VolumeLabel, "swarm.volume.backup.to", "off"),
        (3, Carrier::VolumeLabel, "swarm.volume.backup.to", "off"),
    ] {
        let spec = spec_with(carrier, key, value);
        let mut world = before_the_upgrade(level, &spec);
        migrate(&mut world);
        scale(&mut world, spec.clone(), 2);
        assert_eq!(stored(&world).task, spec.task);
    }
    let spec = spec_with(Carrier::ContainerLabel, "swarmd.run.privileged", "true");
    let mut world = before_the_upgrade(3, &spec);
    migrate(&mut world);
    run(&mut world);
    assert_eq!(stored(&world), spec);
}

#[test]
fn containers_keep_their_labels() {
    let spec = spec_with(Carrier::ContainerLabel, "swarmd.run.privileged", "true");
    let mut world = before_the_upgrade(2, &spec);
    migrate(&mut world);
    let task = run(&mut world)[0];
    let labels = types::naming::container_labels(world.state.tasks().get(task).unwrap(), None);
    assert_eq!(labels["swarmd.run.privileged"], "true");
}
