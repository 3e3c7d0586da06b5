//! No task keeps or regains a port that its stack has lost.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

use std::collections::BTreeSet;
use std::time::Duration;

use access::users;
use control::service::{self, ServiceUpdate};
use scenarios::{World, new_world};
use test_cluster::status_report;
use types::service::{PortConfig, PublishMode};
use types::{ServiceSpec, TaskId, TaskState};
use wire::swarm::v1 as pb;

const PORT: u32 = 8080;

fn grant(world: &mut World, request: pb::GrantRequest) {
    let stack = "shop".to_owned();
    let request = pb::GrantRequest { stack, ..request };
    world.write(|d, _| users::grant(d, &request)).unwrap();
}

fn update(world: &mut World, edit: impl FnOnce(&mut ServiceSpec)) {
    let (old, now) = (world.service("web").unwrap(), world.now);
    let mut update = ServiceUpdate::to(old, ServiceSpec::clone(&old.spec));
    edit(&mut update.spec);
    world.write(|d, _| service::update(d, update, now)).unwrap();
    world.run(Duration::from_secs(120)).unwrap();
}

/// Returns a cluster in which the stack runs three tasks with the port.
fn published(publish_mode: PublishMode) -> World {
    let mut world = new_world();
    scenarios::command(&mut world, "nodes 3").unwrap();
    scenarios::command(&mut world, "service create web replicas=3").unwrap();
    update(&mut world, |spec| {
        let labels = &mut spec.annotations.labels;
        labels.insert(types::naming::STACK_LABEL.into(), "shop".into());
        spec.endpoint.get_or_insert_default().ports.push(PortConfig {
            target_port: 80,
            published_port: PORT,
            publish_mode,
            ..<_>::default()
        });
    });
    let user = pb::AddUserRequest {
        name: "ci".into(),
        role: "deployer".into(),
        stacks: vec!["shop".into()],
        ..<_>::default()
    };
    world.write(|d, e| users::add(d, &user, e)).unwrap();
    let request = pb::GrantRequest { add_ports: vec![PORT], adopt: true, ..<_>::default() };
    grant(&mut world, request);
    assert_eq!(serving(&world), 3);
    world
}

fn withdraw(world: &mut World) {
    let request = pb::GrantRequest { remove_ports: vec![PORT], ..<_>::default() };
    grant(world, request);
}

fn running(world: &World) -> BTreeSet<TaskId> {
    let tasks = world.state.tasks().iter();
    let running = tasks.filter(|task| task.status.state == TaskState::Running);
    running.map(|task| task.id).collect()
}

/// Counts the tasks that have the port.
fn serving(world: &World) -> usize {
    let active = world.state.tasks().iter().filter(|task| task.is_active());
    let endpoints = active.filter_map(|task| task.endpoint.as_ref());
    endpoints.filter(|e| !e.ports.is_empty()).count()
}

#[test]
fn a_port_of_the_mesh_closes_at_once_without_replacing_a_task() {
    let mut world = published(PublishMode::Ingress);
    let before = running(&world);
    withdraw(&mut world);
    assert_eq!(serving(&world), 0);
    world.run(Duration::from_secs(120)).unwrap();
    assert_eq!((serving(&world), running(&world)), (0, before));
}

#[test]
fn a_task_that_restarts_during_a_slow_update_does_not_regain_the_port() {
    let mut world = published(PublishMode::Ingress);
    update(&mut world, |spec| {
        spec.task.force_update = 1;
        spec.update.get_or_insert_default().delay = Duration::from_secs(360_000);
    });
    withdraw(&mut world);
    for id in running(&world) {
        let task = world.state.tasks().get(id).unwrap();
        let failure = status_report(task, TaskState::Failed, Some("killed"), world.now);
        world.act(failure).unwrap();
    }
    world.run(Duration::from_secs(120)).unwrap();
    assert_eq!((serving(&world), running(&world).len()), (0, 3));
}

#[test]
fn a_port_in_mode_host_closes_with_a_rolling_update() {
    let mut world = published(PublishMode::Host);
    withdraw(&mut world);
    world.run(Duration::from_secs(120)).unwrap();
    assert_eq!((serving(&world), running(&world).len()), (0, 3));
}
