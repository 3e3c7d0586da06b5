//! A service keeps working if a release reserves one of its labels or port names.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

use std::time::Duration;

use cluster_state::Action;
use control::service::{self, ServiceUpdate};
use leadership::level::{LevelRaiser, MemberLevel};
use scenarios::{World, new_world};
use types::container::{Mount, MountKind, VolumeOptions};
use types::level::{NEWEST, OLDEST, POLICY_LABEL};
use types::service::PortConfig;
use types::settings::{Carrier, Level, SETTINGS, escaped};
use types::{Annotations, Cluster, NodeId, Service, ServiceId, ServiceMode, ServiceSpec, TaskId};

/// The level from which new settings must be rejected below their level.
const FIRST_STRICT_LEVEL: u32 = 4;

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

/// Returns a cluster whose leader has stored a spec unchecked, and does not escape names.
fn before_the_upgrade(level: u32, spec: &ServiceSpec) -> World {
    let mut world = new_world();
    let mut cluster = Cluster::clone(world.state.cluster().unwrap());
    cluster.feature_level = level;
    let policy = (POLICY_LABEL.to_owned(), NEWEST.to_string());
    cluster.spec.annotations.labels.extend([policy]);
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

fn poll_level(world: &World) -> Option<Action> {
    let member = MemberLevel { node: NodeId::MIN, level_max: Some(NEWEST) };
    LevelRaiser::new(Duration::ZERO).poll(&world.state, &[member], world.now)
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

/// Upgrades a cluster with a stored spec, first with the level held and then with it raised.
fn survives_the_upgrade(level: u32, original: &ServiceSpec) {
    let mut world = before_the_upgrade(level, original);
    let endpoint = |world: &World| world.service("old").unwrap().endpoint.clone();
    let numbers =
        |world: &World| endpoint(world).and_then(|e| Some(e.ports.first()?.published_port));
    let (running, port) = (run(&mut world), numbers(&world));
    world.leader.restart(world.now);
    let now_running = run(&mut world);
    assert_eq!(now_running.len(), 1);
    assert!(running.is_empty() || running == now_running, "a task was replaced");
    assert_eq!(numbers(&world), port);
    assert_no_setting(&world);

    let rollback = ServiceUpdate::roll_back(world.service("old").unwrap());
    send(&mut world, rollback);
    let read = stored(&world);
    scale(&mut world, read.clone(), 2);
    assert_no_setting(&world);

    while let Some(raise) = poll_level(&world) {
        world.act(raise).unwrap();
    }
    assert_eq!(world.state.feature_level(), NEWEST);
    scale(&mut world, read, 3);
    scale(&mut world, original.clone(), 4);
    assert_no_setting(&world);
}

#[test]
fn every_setting_can_have_been_stored_before_its_level() {
    let carriers = [Carrier::ContainerLabel, Carrier::VolumeLabel, Carrier::PortName];
    for row in SETTINGS.iter().filter(|row| carriers.contains(&row.carrier)) {
        let (level, is_strict) = (row.level.number(), matches!(row.level, Level::IgnoredBelow(..)));
        assert!(
            is_strict || (OLDEST + 1..FIRST_STRICT_LEVEL).contains(&level),
            "{} needs `Level::IgnoredBelow`; see \"A new reserved name\" in design/checklists.md",
            row.key
        );
        let key = if row.key.ends_with(['.', ':']) {
            format!("{}privileged", row.key)
        } else {
            row.key.to_owned()
        };
        // A valid value of the other rows counts as a setting. Only a target's name is always one.
        let values = ["any words", "true", "1"];
        let values = if is_strict { &values[..] } else { &values[..1] };
        for value in values.iter().filter(|_| row.key != types::backup::label::TARGET) {
            println!("{key}={value}");
            survives_the_upgrade(level - 1, &spec_with(row.carrier, &key, value));
        }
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
        world.leader.restart(world.now);
        scale(&mut world, spec.clone(), 2);
        assert_eq!(stored(&world).task, spec.task);
    }
    let spec = spec_with(Carrier::ContainerLabel, "swarmd.run.privileged", "true");
    let mut world = before_the_upgrade(3, &spec);
    world.leader.restart(world.now);
    run(&mut world);
    assert_eq!(stored(&world), spec);
}

#[test]
fn the_level_waits_for_the_names_and_containers_keep_their_labels() {
    let spec = spec_with(Carrier::ContainerLabel, "swarmd.run.privileged", "true");
    let mut world = before_the_upgrade(2, &spec);
    assert_eq!(poll_level(&world), None);
    world.leader.restart(world.now);
    let task = run(&mut world)[0];
    assert!(poll_level(&world).is_some());
    let labels = types::naming::container_labels(world.state.tasks().get(task).unwrap(), None);
    assert_eq!(labels["swarmd.run.privileged"], "true");
}
