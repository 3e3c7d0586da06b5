//! Tests of overcommitment, and of the limit on a node's tasks.

use std::sync::Arc;

use cluster_state::Action;
use types::capacity::{OVERCOMMIT_LABEL, SLOTS_LABEL};
use types::{Cluster, ClusterSpec, TaskId, TaskState};

use crate::tests::fixtures::*;

fn set_overcommit(world: &mut Scheduling, ratio: &str) {
    let mut cluster = Cluster::clone(world.state.cluster().unwrap());
    cluster.spec.annotations.labels.insert(OVERCOMMIT_LABEL.into(), ratio.into());
    world.act([Action::Update(cluster.into())]);
    world.settle();
}

fn first_rejection(world: &Scheduling, task: TaskId) -> String {
    let explanation = crate::explain::task(&world.state, task, world.now).unwrap();
    explanation.filtered[0].examples[0].detail.clone()
}

/// Returns a node with four processors, and six tasks that reserve one each.
fn crowded_node() -> (Scheduling, Vec<TaskId>) {
    let mut world = Scheduling::with([node(1)]);
    world.create(cluster(ClusterSpec::default()));
    world.create(service(1, |spec| reserve(spec, CPU, GIB)));
    let tasks = world.pending(1, 6);
    world.settle();
    (world, tasks)
}

#[test]
fn raising_the_ratio_places_waiting_tasks_and_lowering_it_stops_placements() {
    let (mut world, tasks) = crowded_node();
    assert_eq!(world.spread(&tasks)[&1], 4);

    set_overcommit(&mut world, "0.25");
    assert_eq!(world.spread(&tasks)[&1], 5);
    assert!(first_rejection(&world, tasks[5]).ends_with("free with an overcommit of 0.25"));

    set_overcommit(&mut world, "0");
    world.report(tasks[0], TaskState::Failed);
    world.settle();
    assert_eq!(world.node_of(tasks[5]), None);
}

#[test]
fn slots_limit_the_tasks_of_all_services_until_one_has_ended() {
    let mut world = Scheduling::with([labelled(1, SLOTS_LABEL, "2")]);
    world.create(service(1, |_| {}));
    world.create(service(2, |_| {}));
    let placed = world.pending(1, 2);
    world.settle();

    let replica = world.pending(2, 1)[0];
    let global = world.pending_on(2, Some(node_id(1)));
    world.desire(placed[0], TaskState::Shutdown);
    world.settle();
    assert!(world.spread(&[replica, global]).is_empty());
    assert_eq!(world.err(replica), "no suitable node (no free container slot on 1 node)");
    assert_eq!(first_rejection(&world, replica), "2 of at most 2 tasks (containerslots=2)");

    world.report(placed[0], TaskState::Shutdown);
    world.settle();
    assert_eq!(world.spread(&[replica, global])[&1], 1);
}

#[test]
fn a_node_label_overrides_the_slots_that_the_node_reports() {
    let mut reporting = node(1);
    let description = Arc::make_mut(reporting.description.as_mut().unwrap());
    description.engine.labels.insert(SLOTS_LABEL.into(), "0".into());
    let mut world = Scheduling::with([reporting]);
    world.create(service(1, |_| {}));
    let tasks = world.pending(1, 5);
    world.settle();
    assert!(world.spread(&tasks).is_empty());

    world.edit_node(1, |node| {
        node.spec.annotations.labels.insert(SLOTS_LABEL.into(), "3".into());
    });
    world.settle();
    assert_eq!(world.spread(&tasks)[&1], 3);
}
