//! Tests that no task is assigned away from its pinned data.

use std::sync::Arc;

use cluster_state::{Action, NewTask};
use types::container::{Mount, MountKind};
use types::{
    Availability, Claim, ClaimId, Cluster, ClusterSpec, Inventory, Service, ServiceMode,
    ServiceSpec, Task, TaskId, TaskState, image_volume,
};
use volume_claims::stock_engines::is_left_with_data;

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

/// Like [`world_with_claim`], with services 2 and 3 on the volume. The node has room for one.
fn world_with_rivals() -> Scheduling {
    let mut world = world_with_claim(1);
    let with_volume = world.state.services().get(service_id(1)).unwrap().spec.clone();

    for number in [2, 3] {
        world.create(service(number, |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 1 };
            spec.task = with_volume.task.clone();
            reserve(spec, 3 * CPU, 0);
        }));
    }
    world
}

/// Adds a pending task to the only slot of a service.
fn pending_in_slot(world: &mut Scheduling, service: u64, id: TaskId) {
    let service = world.state.services().get(service_id(service)).unwrap();
    let new = NewTask {
        id,
        service: service.id,
        spec_version: service.spec_version,
        slot: 1,
        node: None,
        desired_state: TaskState::Running,
        job_iteration: None,
    };
    world.act([Action::NewTask(new), Action::Allocate { task: id }]);
}

#[test]
fn the_ids_of_pinned_tasks_do_not_decide_which_one_gets_the_room() {
    for [of_first, of_second] in [[1, 2], [2, 1]].map(|ids| ids.map(task_id)) {
        let mut world = world_with_rivals();
        pending_in_slot(&mut world, 2, of_first);
        pending_in_slot(&mut world, 3, of_second);

        set_availability(&mut world, 1, Availability::Active);
        world.settle();

        assert_eq!((world.node_of(of_first), world.node_of(of_second)), (Some(1), None));
    }
}

#[test]
fn a_pinned_task_that_never_had_room_does_not_take_that_of_a_successor() {
    let [waiting, lost, successor] = [1, 2, 3].map(task_id);
    let mut world = world_with_rivals();
    set_availability(&mut world, 1, Availability::Active);
    pending_in_slot(&mut world, 3, lost);
    world.settle();
    pending_in_slot(&mut world, 2, waiting);
    world.settle();

    world.desire(lost, TaskState::Shutdown);
    world.report(lost, TaskState::Shutdown);
    pending_in_slot(&mut world, 3, successor);
    world.settle();

    assert_eq!((world.node_of(successor), world.node_of(waiting)), (Some(1), None));
}

/// A stock engine as node 1, and node 2, on which the image `known` has filled its volume.
fn world_with_stock_engine(image: &str) -> Scheduling {
    let mut world = Scheduling::with([node(1), node(2)]);
    world
        .create(Cluster { feature_level: types::level::NEWEST, ..cluster(ClusterSpec::default()) });
    world.edit_node(1, |node| {
        Arc::make_mut(node.description.get_or_insert_default()).engine.version = "29.0.0".into();
    });

    let with_image = |number, image: &str| {
        service(number, |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 1 };
            spec.task.container_mut().unwrap().image = image.into();
        })
    };
    let other = with_image(2, "known:1");
    let volume = image_volume::name(&other.spec.annotations.name, 1, "/rows");
    world.create(Claim::new(ClaimId::MIN, &volume, 1, node_id(2)));
    let mut reports = test_state::World::with_nodes(2);
    reports.edit_inventory(2, |inventory| inventory.local = [volume].into());
    let inventory = reports.state.inventories().iter().next().unwrap();
    world.create(Inventory { id: node_id(2), ..Inventory::clone(inventory) });
    world.create(other);
    world.create(with_image(1, image));
    world.pending_on(2, Some(node_id(2)));
    world.settle();
    world
}

/// Creates the next task of the first slot of service 1, and lets the scheduler decide.
fn next_task(world: &mut Scheduling, id: u64) -> TaskId {
    let service = world.state.services().get(service_id(1)).unwrap();
    let mut task = Task::new(task_id(id), service.spec.clone());
    task.service_id = Some(service.id);
    task.slot = 1;
    task.status.state = TaskState::Pending;
    task.desired_state = TaskState::Running;

    world.create(task);
    world.settle();
    task_id(id)
}

#[test]
fn a_task_avoids_a_stock_engine_that_would_drop_its_data() {
    for (image, node) in [("postgres:17", 2), ("known:2", 2), ("nginx", 1)] {
        let mut world = world_with_stock_engine(image);
        let task = next_task(&mut world, 100);
        assert_eq!(world.node_of(task), Some(node), "{image}");
    }
}

#[test]
fn a_task_waits_for_data_that_its_predecessor_has_left_on_a_stock_engine() {
    for (image, waits) in [("postgres:17", true), ("known:2", true), ("nginx", false)] {
        let mut world = world_with_stock_engine(image);
        set_availability(&mut world, 2, Availability::Pause);
        let crashed = next_task(&mut world, 100);
        world.report(crashed, TaskState::Running);
        world.desire(crashed, TaskState::Shutdown);
        set_availability(&mut world, 2, Availability::Active);

        let restarted = next_task(&mut world, 101);
        assert_eq!(world.err(restarted).contains("the last task's container"), waits, "{image}");
        assert_eq!(world.node_of(restarted).is_none(), waits, "{image}");
        assert_eq!(is_left_with_data(&world.state, world.task(crashed)), waits, "{image}");

        world.desire(restarted, TaskState::Shutdown);
        edit_service(&mut world, |spec| spec.task.force_update += 1);
        let updated = next_task(&mut world, 102);
        assert!(world.node_of(updated).is_some(), "{image}");
    }
}
