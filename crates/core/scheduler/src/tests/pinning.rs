//! Tests that no task is assigned away from its pinned data.

use std::sync::Arc;

use cluster_state::Action;
use types::container::{Mount, MountKind};
use types::{
    Availability, Claim, ClaimId, Cluster, ClusterSpec, Service, ServiceMode, ServiceSpec,
};

use crate::tests::fixtures::*;

/// Two paused nodes, and a service whose volume `rows` is claimed on node 1.
fn world_with_claim(replicas: u64) -> Scheduling {
    let mut world = Scheduling::with([node(1), node(2)]);
    world
        .create(Cluster { feature_level: types::level::NEWEST, ..cluster(ClusterSpec::default()) });
    set_availability(&mut world, 1, Availability::Pause);
    set_availability(&mut world, 2, Availability::Pause);

    world.create(Claim { pinned: true, ..Claim::new(ClaimId::MIN, "rows", 1, node_id(1)) });
    world.create(service(1, |spec| {
        spec.mode = ServiceMode::Replicated { replicas };
        spec.task.container_mut().unwrap().mounts.push(Mount {
            kind: MountKind::Volume,
            source: "rows".into(),
            target: "/data".into(),
            ..Mount::default()
        });
    }));
    world
}

fn set_availability(world: &mut Scheduling, node: u64, availability: Availability) {
    world.edit_node(node, |node| node.spec.availability = availability);
}

fn edit_service(world: &mut Scheduling, edit: impl FnOnce(&mut ServiceSpec)) {
    let mut service = Service::clone(world.state.services().get(service_id(1)).unwrap());
    edit(Arc::make_mut(&mut service.spec));
    world.act([Action::Update(service.into())]);
    world.settle();
}

#[test]
fn scaling_down_pins_a_waiting_task_whose_volume_the_service_no_longer_mounts() {
    let mut world = world_with_claim(2);
    let task = world.pending(1, 1)[0];
    edit_service(&mut world, |spec| spec.task.container_mut().unwrap().mounts.clear());
    edit_service(&mut world, |spec| spec.mode = ServiceMode::Replicated { replicas: 1 });

    set_availability(&mut world, 2, Availability::Active);
    world.settle();
    assert_eq!(world.node_of(task), None);

    set_availability(&mut world, 1, Availability::Active);
    world.settle();
    assert_eq!(world.node_of(task), Some(1));
}

#[test]
fn scaling_up_does_not_free_such_a_task() {
    let mut world = world_with_claim(1);
    set_availability(&mut world, 2, Availability::Active);
    let task = world.pending(1, 1)[0];
    edit_service(&mut world, |spec| spec.task.container_mut().unwrap().mounts.clear());
    assert_eq!(world.node_of(task), None);

    edit_service(&mut world, |spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    assert_eq!(world.node_of(task), None);
}

#[test]
fn a_task_that_was_made_for_another_node_does_not_take_the_claim_along() {
    let mut world = world_with_claim(1);
    set_availability(&mut world, 2, Availability::Active);

    let task = world.pending_on(1, Some(node_id(2)));
    world.settle();

    assert_eq!(world.err(task), "no suitable node (volume \"rows\" is on node host-1)");
    assert_eq!(world.state.claim("rows", 1).unwrap().node, node_id(1));
}
