//! Tests that dry runs predict what the scheduler does.

use std::sync::Arc;

use cluster_state::Action;
use types::container::{Mount, MountKind, VolumeOptions};
use types::service::{UpdateConfig, UpdateOrder};
use types::{
    Availability, Claim, ClaimId, NodeState, Service, ServiceMode, ServiceSpec, TaskState,
    image_volume,
};

use crate::simulate;
use crate::tests::fixtures::*;

fn replicated(service: &mut ServiceSpec, replicas: u64) {
    service.mode = ServiceMode::Replicated { replicas };
}

fn nodes_of(simulation: &crate::Simulation) -> Vec<Option<types::NodeId>> {
    simulation.outcomes.iter().map(|o| o.node).collect()
}

#[test]
fn a_new_service_is_placed_as_the_scheduler_places_it_then() {
    let mut world = World::with((1..=3).map(node));
    let declared = service(1, |s| {
        replicated(s, 7);
        reserve(s, 2 * CPU, 0);
    });
    let simulation = simulate(&world.state, &declared.spec, world.now);
    assert_eq!(simulation.service, None);
    assert_eq!(simulation.outcomes.len(), 7);
    world.create(declared);
    let tasks = world.pending(1, 7);
    world.settle();
    let mut predicted = nodes_of(&simulation);
    let mut real: Vec<_> = tasks.iter().map(|id| world.task(*id).node_id).collect();
    predicted.sort_unstable();
    real.sort_unstable();
    assert_eq!(predicted, real);
    let waiting = simulation.outcomes.iter().find(|o| o.node.is_none());
    let waiting = waiting.expect("three nodes of 4 CPUs have room for six tasks of 2");
    assert_eq!(waiting.reason, "no suitable node (insufficient resources on 3 nodes)");
}

#[test]
fn the_state_is_left_as_it_was() {
    let world = World::with([node(1)]);
    let version = world.state.version();
    simulate(&world.state, &service(1, |_| {}).spec, world.now);
    assert_eq!(world.state.version(), version);
    assert!(world.state.services().is_empty() && world.state.tasks().is_empty());
}

#[test]
fn scaling_keeps_what_runs_and_fills_the_lowest_free_slots() {
    let mut world = World::with((1..=4).map(node));
    world.create(service(1, |s| replicated(s, 2)));
    world.pending(1, 2);
    world.settle();
    let mut more = ServiceSpec::clone(&service(1, |_| {}).spec);
    replicated(&mut more, 4);
    let simulation = simulate(&world.state, &more, world.now);
    assert_eq!(simulation.service, Some(service_id(1)));
    assert_eq!((simulation.kept, simulation.surplus), (2, 0));
    let slots: Vec<u64> = simulation.outcomes.iter().map(|o| o.slot).collect();
    assert_eq!(slots, [3, 4]);
    assert_eq!(
        nodes_of(&simulation),
        [Some(node_id(3)), Some(node_id(4))],
        "nodes 1 and 2 have the service already"
    );
    replicated(&mut more, 1);
    let fewer = simulate(&world.state, &more, world.now);
    assert_eq!((fewer.kept, fewer.surplus, fewer.outcomes.len()), (1, 1, 0));
}

/// Simulates the update of a 3-CPU task on a single 4-CPU node.
fn updated_on_a_full_node(order: UpdateOrder) -> crate::Simulation {
    let mut world = World::with([node(1)]);
    let with_order = |s: &mut ServiceSpec| {
        reserve(s, 3 * CPU, 0);
        s.update = Some(UpdateConfig { order, ..UpdateConfig::default() });
    };
    world.create(service(1, with_order));
    let old = world.pending(1, 1)[0];
    world.settle();
    let new = service(1, |s| {
        with_order(s);
        s.task.force_update = 1;
    });
    let simulation = simulate(&world.state, &new.spec, world.now);
    assert_eq!(simulation.outcomes[0].replaces, Some(old));
    simulation
}

#[test]
fn stop_first_reuses_capacity_of_old_task() {
    let simulation = updated_on_a_full_node(UpdateOrder::StopFirst);
    assert_eq!(simulation.outcomes[0].node, Some(node_id(1)));
    assert_eq!(simulation.outcomes[0].reason, "");
}

#[test]
fn start_first_needs_extra_capacity() {
    let simulation = updated_on_a_full_node(UpdateOrder::StartFirst);
    assert_eq!(simulation.outcomes[0].node, None);
    assert_eq!(
        simulation.outcomes[0].reason,
        "no suitable node (insufficient resources on 1 node)"
    );
}

#[test]
fn an_image_volume_makes_an_update_stop_first() {
    let version = |force_update| {
        service(1, |spec| {
            reserve(spec, 3 * CPU, 0);
            spec.update =
                Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
            spec.task.force_update = force_update;
            let labels = &mut spec.task.container_mut().unwrap().labels;
            labels.insert(image_volume::LABEL.into(), "true".into());
        })
    };
    let mut world = World::with([node(1)]);
    world.create(types::Cluster {
        feature_level: types::level::NEWEST,
        ..cluster(types::ClusterSpec::default())
    });
    world.create(version(0));
    world.pending(1, 1);
    world.settle();
    let new = version(1).spec;
    assert_eq!(nodes_of(&simulate(&world.state, &new, world.now)), [None]);

    let volume = image_volume::name(&new.annotations.name, 1, "/data");
    world.create(Claim::new(ClaimId::MIN, &volume, 1, node_id(1)));
    assert_eq!(nodes_of(&simulate(&world.state, &new, world.now)), [Some(node_id(1))]);
}

#[test]
fn backup_settings_replace_no_task() {
    let with_label = |label: Option<&str>| {
        service(1, |spec| {
            spec.task.container_mut().unwrap().mounts.push(Mount {
                kind: MountKind::Volume,
                source: "rows".into(),
                target: "/data".into(),
                volume: label.map(|key| VolumeOptions {
                    labels: [(key.to_owned(), "offsite".to_owned())].into(),
                    ..VolumeOptions::default()
                }),
                ..Mount::default()
            });
        })
    };
    let mut world = World::with([node(1)]);
    world.create(with_label(None));
    world.pending(1, 1);
    world.settle();

    for (label, kept) in [(types::backup::label::TARGET, 1), ("other", 0)] {
        let simulation = simulate(&world.state, &with_label(Some(label)).spec, world.now);
        assert_eq!(simulation.kept, kept, "{label}");
    }
}

#[test]
fn new_constraint_replaces_only_violating_tasks() {
    let mut world = World::with([labelled(1, "disk", "ssd"), node(2)]);
    world.create(service(1, |s| replicated(s, 2)));
    world.pending(1, 2);
    world.settle();
    let declared = service(1, |s| {
        replicated(s, 2);
        place(s, |p| p.constraints = vec!["node.labels.disk==ssd".into()]);
    });
    let simulation = simulate(&world.state, &declared.spec, world.now);
    assert_eq!(simulation.kept, 1);
    assert_eq!(nodes_of(&simulation), [Some(node_id(1))]);
}

#[test]
fn a_global_service_gets_a_task_on_each_node_that_fits() {
    let mut world = World::with((1..=4).map(node));
    world.edit_node(2, |n| n.spec.availability = Availability::Drain);
    world.edit_node(3, |n| n.status.state = NodeState::Down);
    let declared = service(1, |s| {
        s.mode = ServiceMode::Global;
        reserve(s, 5 * CPU, 0);
    });
    let simulation = simulate(&world.state, &declared.spec, world.now);
    let preassigned: Vec<_> = simulation.outcomes.iter().map(|o| o.preassigned).collect();
    assert_eq!(preassigned, [Some(node_id(1)), Some(node_id(4))]);
    assert!(simulation.outcomes[0].reason.contains("insufficient"));
    assert_eq!(nodes_of(&simulation), [None, None]);
}

#[test]
fn existing_pending_tasks_go_first() {
    let mut world = World::with([]);
    world.create(service(1, |s| reserve(s, 3 * CPU, 0)));
    let waiting = world.pending(1, 1)[0];
    world.settle();
    world.create(node(1));
    let declared = service(2, |s| reserve(s, 3 * CPU, 0));
    let simulation = simulate(&world.state, &declared.spec, world.now);
    assert_eq!(nodes_of(&simulation), [None]);
    world.settle();
    assert_eq!(world.node_of(waiting), Some(1));
    assert_eq!(world.task(waiting).status.state, TaskState::Assigned);
}

#[test]
fn ports_of_an_updated_endpoint_are_those_of_the_new_spec() {
    let mut world = World::with([node(1), node(2)]);
    world.create(service(2, |s| publish(s, 80)));
    world.pending(2, 1);
    world.create(service(1, |_| {}));
    world.settle();
    let stored = world.state.services().get(service_id(1)).unwrap();
    let mut renamed = Service::clone(stored);
    let mut spec = ServiceSpec::clone(&renamed.spec);
    publish(&mut spec, 80);
    renamed.spec = Arc::new(spec);
    let simulation = simulate(&world.state, &renamed.spec, world.now);
    assert_eq!(nodes_of(&simulation), [Some(node_id(2))]);
    world.act([Action::Update(renamed.into())]);
}

/// Returns the predicted nodes after an image update of two tasks on node 1, with node 2 empty.
fn after_a_new_image(cpus: i64) -> Vec<Option<types::NodeId>> {
    let version = |image: &str, cpus| {
        service(1, |s| {
            replicated(s, 2);
            reserve(s, cpus * CPU, 0);
            s.task.runtime = types::Runtime::Container(Box::new(types::ContainerSpec {
                image: image.into(),
                ..Default::default()
            }));
        })
    };
    let mut world = World::with([node(1)]);
    world.create(types::Cluster {
        feature_level: types::level::STANDBY_TASKS,
        ..cluster(types::ClusterSpec::default())
    });
    world.create(version("web:1", 1));
    let tasks = world.pending(1, 2);
    world.settle();
    for task in tasks {
        world.report(task, TaskState::Running);
    }
    world.create(node(2));
    nodes_of(&simulate(&world.state, &version("web:2", cpus).spec, world.now))
}

#[test]
fn an_update_to_another_image_keeps_tasks_on_their_node_while_they_fit() {
    let (first, second) = (Some(node_id(1)), Some(node_id(2)));
    assert_eq!(after_a_new_image(1), [first, first]);
    assert_eq!(after_a_new_image(3), [first, second]);
}

#[test]
fn a_dry_run_places_a_bounded_number_of_tasks() {
    let world = World::with((1..=3).map(node));
    let declared = service(1, |s| replicated(s, 1_000_000));
    let simulation = simulate(&world.state, &declared.spec, world.now);
    let counts = (simulation.outcomes.len(), simulation.left_off);
    assert_eq!(counts, (10_000, 990_000));
}

#[test]
fn a_dry_run_can_be_canceled_at_any_step() {
    let mut world = World::with((1..=3).map(node));
    world.create(service(1, |s| replicated(s, 3)));
    world.pending(1, 3);
    world.settle();
    let update = service(1, |s| {
        replicated(s, 5);
        s.task.force_update = 1;
        s.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    });
    let after = |steps: u32| {
        let asked = std::cell::Cell::new(0);
        let is_canceled = || asked.replace(asked.get() + 1) >= steps;
        crate::simulate_until(&world.state, &update.spec, world.now, &is_canceled)
    };
    let steps = (0..1_000).find(|steps| after(*steps).is_some()).unwrap();
    assert!(steps > 10, "{steps}");
    let whole = simulate(&world.state, &update.spec, world.now);
    assert_eq!(after(steps), Some(whole));
}
