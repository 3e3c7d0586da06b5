//! Evictions from nodes that no longer fit.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Action;
use types::node::NodeDescription;
use types::resources::ResourceRequirements;
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::task::{Placement, RestartCondition};
use types::{Availability, Resources, ServiceSpec, Task, TaskId, TaskState};

use super::fixture::{Behaviour, Cluster, replicated, restart, set_image, update_config};

fn memory(bytes: i64) -> Resources {
    Resources { memory_bytes: bytes, ..Resources::default() }
}

fn offer(c: &mut Cluster, at: usize, resources: Resources) {
    c.edit_node(at, |n| {
        n.description = Some(Arc::new(NodeDescription { resources, ..NodeDescription::default() }));
    });
}

#[test]
fn a_node_that_shrinks_keeps_its_oldest_tasks_and_loses_the_rest() {
    let mut spec = replicated(3);
    spec.task.resources =
        ResourceRequirements { reservations: Some(memory(100)), ..ResourceRequirements::default() };
    let mut c = Cluster::new(1, spec);
    offer(&mut c, 0, memory(300));
    c.settle();
    c.leader.placer.full = true;
    offer(&mut c, 0, memory(150));
    c.settle();
    assert_eq!(c.running().len(), 1);
    assert_eq!(c.evicted().len(), 2);
}

#[test]
fn replacement_of_evicted_task_waits_and_is_not_an_attempt() {
    let mut spec = replicated(1);
    spec.task.restart = restart(RestartCondition::Any, 1);
    spec.task.placement = Some(Placement {
        constraints: vec!["node.labels.zone!=b".to_owned()],
        ..Placement::default()
    });
    let mut c = Cluster::new(4, spec);
    c.settle();
    c.agents.timing.stop = Duration::from_secs(20);
    for moves in 1..=3 {
        let there = c.running()[0].node_id;
        let at = c.nodes.iter().position(|n| Some(*n) == there);
        c.edit_node(at.unwrap(), into_zone_b);
        c.run(Duration::from_secs(19));
        assert_eq!(c.running().len(), 0, "the old container is still there");
        c.run(Duration::from_secs(2));
        assert_eq!((c.running().len(), c.evicted().len()), (1, moves));
    }
}

#[test]
fn eviction_is_dropped_when_an_older_task_frees_capacity() {
    let mut spec = replicated(2);
    spec.task.resources.reservations = Some(memory(100));
    let mut c = Cluster::new(1, spec);
    offer(&mut c, 0, memory(200));
    c.settle();
    c.leader.placer.full = true;
    offer(&mut c, 0, memory(150));
    let steps = c.plan_evictions().steps;
    assert_eq!(steps.len(), 1);
    let oldest = c.running()[0].id;
    c.fail(oldest);
    assert_eq!(c.apply(steps), 1, "the step is dropped");
    c.settle();
    assert_eq!(c.evicted().len(), 0);
    assert_eq!(c.running().len(), 1);
}

#[test]
fn tasks_not_reached_by_paused_update_keep_their_own_constraints() {
    let mut spec = replicated(3);
    spec.update = update_config(1);
    let mut c = Cluster::new(1, spec);
    c.settle();
    c.agents.set_behaviour("bad", Behaviour::Crashes);
    c.update(|s| {
        set_image(s, "bad");
        s.task.placement = Some(Placement {
            constraints: vec!["node.labels.zone==b".to_owned()],
            ..Placement::default()
        });
        s.options.progress_deadline = Some(Duration::from_secs(5));
    });
    c.leader.placer.full = true;
    c.run(Duration::from_secs(10));
    assert_eq!(c.update_state(), UpdateState::Paused);
    assert_eq!(c.running().len(), 3);
    offer(&mut c, 0, memory(100));
    c.run(Duration::from_secs(5));
    assert_eq!(c.evicted().len(), 0);
    assert_eq!(c.running().len(), 3);
}

/// Creates two tasks on one node, with a constraint that excludes zone b.
fn outside_of_zone_b() -> Cluster {
    let mut spec = replicated(2);
    spec.task.placement = Some(types::task::Placement {
        constraints: vec!["node.labels.zone!=b".to_owned()],
        ..types::task::Placement::default()
    });
    let mut c = Cluster::new(1, spec);
    c.settle();
    c
}

fn into_zone_b(node: &mut types::Node) {
    let labels = &mut node.spec.annotations.labels;
    labels.insert("zone".to_owned(), "b".to_owned());
}

#[test]
fn label_change_evicts_tasks_unless_the_node_is_paused() {
    for (availability, moved) in [(Availability::Active, 2), (Availability::Pause, 0)] {
        let mut c = outside_of_zone_b();
        c.edit_node(0, |n| {
            n.spec.availability = availability;
            into_zone_b(n);
        });
        c.run(Duration::from_secs(1));
        assert_eq!(c.evicted().len(), moved);
    }
}

#[test]
fn task_remaining_on_drained_node_must_still_fit() {
    let mut c = outside_of_zone_b();
    c.update(|s| {
        s.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
    });
    c.set_availability(0, Availability::Drain);
    c.run(Duration::from_secs(1));
    assert_eq!(c.running().len(), 2);
    c.edit_node(0, into_zone_b);
    c.run(Duration::from_secs(1));
    assert_eq!(c.running().len(), 0);
    assert_eq!(c.evicted().len(), 2);
}

/// The last update is start-first, and its tasks are unschedulable.
#[test]
fn evicts_task_that_only_an_intermediate_spec_allowed() {
    let mut c = outside_of_zone_b();
    c.agents.set_behaviour("slow", Behaviour::Slow);
    c.update(|s| {
        set_image(s, "slow");
        s.task.placement = None;
        s.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            parallelism: 0,
            ..UpdateConfig::default()
        });
    });
    c.run(Duration::from_secs(1));
    c.edit_node(0, into_zone_b);
    c.run(Duration::from_secs(1));
    assert_eq!(c.running().len(), 2);
    c.update(|s| {
        s.task.placement = Some(Placement {
            constraints: vec!["node.labels.zone==c".to_owned()],
            ..Placement::default()
        });
    });
    c.run(Duration::from_secs(1));
    assert_eq!(c.running().len(), 0);
    assert_eq!(c.evicted().len(), 2);
}

/// The node changes while the intermediate spec is current, and not afterwards.
#[test]
fn rollback_evicts_misplaced_tasks_of_an_older_equivalent_version() {
    let mut c = outside_of_zone_b();
    // A service label does not replace the tasks.
    c.update(|s| drop(s.annotations.labels.insert("a".into(), "b".into())));
    c.settle();
    c.update(|s| s.task.placement = None);
    c.settle();
    c.edit_node(0, into_zone_b);
    c.run(Duration::from_secs(1));
    c.roll_back();
    c.run(Duration::from_secs(1));
    assert_eq!(c.evicted().len(), 2);
}

#[test]
fn rollback_evicts_tasks_from_nodes_that_changed() {
    let mut c = outside_of_zone_b();
    c.update(|s| s.task.placement = None);
    c.settle();
    c.edit_node(0, into_zone_b);
    c.run(Duration::from_secs(1));
    assert_eq!(c.evicted().len(), 0);
    c.roll_back();
    c.run(Duration::from_secs(1));
    assert_eq!(c.evicted().len(), 2);
}

/// Creates a standalone container's task that reserves more than any node has.
fn standalone(c: &mut Cluster, state: TaskState) -> TaskId {
    let mut spec = ServiceSpec::default();
    spec.task.runtime = types::standalone::runtime("busybox");
    spec.task.resources.reservations = Some(memory(1_000));
    let mut task = Task::new(TaskId::MIN, spec);
    let node = c.state.nodes().iter().next().map(|node| node.id);
    task.node_id = node.filter(|_| state >= TaskState::Assigned);
    task.status.state = state;
    c.act(Action::Create(task.into()));
    TaskId::MIN
}

#[test]
fn a_standalone_container_stays_on_a_node_that_no_longer_fits() {
    let mut c = Cluster::new(1, replicated(0));
    let task = standalone(&mut c, TaskState::Running);
    offer(&mut c, 0, memory(1));
    c.set_availability(0, Availability::Drain);
    c.run(Duration::from_secs(120));
    assert!(c.state.tasks().get(task).unwrap().is_runnable());
}

#[test]
fn deletes_ended_task_of_standalone_container() {
    for (state, is_kept_a_while) in [(TaskState::Complete, false), (TaskState::Failed, true)] {
        let mut c = Cluster::new(1, replicated(0));
        let task = standalone(&mut c, state);
        c.run(Duration::from_secs(30));
        assert_eq!(c.state.tasks().get(task).is_some(), is_kept_a_while);
        c.change_leader();
        c.run(Duration::from_secs(31));
        assert!(c.state.tasks().get(task).is_none());
    }
}
