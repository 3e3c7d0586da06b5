//! The delayed effects of spec changes that replace no task, and spec changes during an update.

use std::time::Duration;

use cluster_state::Action;
use types::container::PullOptions;
use types::service::{FailureAction, UpdateState};
use types::task::{Placement, RestartCondition};
use types::{Availability, ServiceMode, ServiceSpec, TaskState};

use super::fixture::{Behaviour, Cluster, replicated, restart, set_image, spec, update_config};
use crate::{PLACED_DEADLINE, UNPLACED_DEADLINE};

const SECOND: Duration = Duration::from_secs(1);

fn in_zone(s: &mut ServiceSpec, zone: &str) {
    s.task.placement = Some(Placement {
        constraints: vec![format!("node.labels.zone=={zone}")],
        ..Placement::default()
    });
}

fn set_zone(c: &mut Cluster, at: usize, zone: &str) {
    c.edit_node(at, |n| {
        let labels = &mut n.spec.annotations.labels;
        labels.insert("zone".to_owned(), zone.to_owned());
    });
}

/// Creates nodes in zone a, and a service whose tasks predate its constraint for that zone.
fn settled_in_zone_a(nodes: usize, spec: ServiceSpec) -> Cluster {
    let mut c = Cluster::new(nodes, spec);
    (0..nodes).for_each(|at| set_zone(&mut c, at, "a"));
    c.settle();
    c.update(|s| in_zone(s, "a"));
    c.run(SECOND);
    assert_eq!(c.update_state(), UpdateState::Unknown);
    c
}

#[test]
fn restarted_task_gets_new_credentials_without_an_update() {
    let mut c = Cluster::new(2, replicated(3));
    c.settle();
    c.update(|s| {
        let registry_auth = "e30".to_owned();
        let container = s.task.container_mut().unwrap();
        container.pull_options = Some(PullOptions { registry_auth });
    });
    c.run(SECOND);
    let ends = c.running()[0].id;
    c.fail(ends);
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Unknown);
    assert_eq!((c.created().len(), c.running().len()), (4, 3));
    let version = Some(c.get().spec_version);
    let new = c.running().into_iter().filter(|t| t.spec_version == version);
    assert_eq!(new.count(), 1);
    let old = c.running().into_iter().find(|t| t.spec_version != version);
    let old = old.unwrap().id;
    c.preempt(old);
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Unknown);
    assert_eq!((c.created().len(), c.running().len()), (5, 3));
}

#[test]
fn evicted_task_gets_current_placement_without_an_update() {
    let mut c = settled_in_zone_a(2, replicated(2));
    set_zone(&mut c, 0, "b");
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Unknown);
    let constraints = |t: &types::Task| t.spec().placement.is_some();
    assert_eq!(c.running().iter().filter(|t| constraints(t)).count(), 1);
    assert_eq!(c.created().len(), 3);
}

#[test]
fn a_paused_node_that_leaves_the_zone_keeps_its_tasks_until_an_update() {
    let mut c = settled_in_zone_a(2, replicated(2));
    c.set_availability(0, Availability::Pause);
    set_zone(&mut c, 0, "b");
    c.run(20 * SECOND);
    assert_eq!((c.update_state(), c.created().len()), (UpdateState::Unknown, 2));
}

#[test]
fn completed_task_is_not_rerun_after_node_removal() {
    let mut spec = replicated(1);
    spec.task.restart = restart(RestartCondition::None, 0);
    set_image(&mut spec, "once");
    let mut c = Cluster::new(2, spec);
    c.agents.set_behaviour("once", Behaviour::Completes);
    c.settle();
    c.update(|s| s.task.placement = Some(Placement::default()));
    c.run(SECOND);
    let node = c.tasks()[0].node_id.unwrap();
    let at = c.nodes.iter().position(|n| *n == node).unwrap();
    c.remove_node(at);
    c.change_leader();
    c.run(20 * SECOND);
    assert_eq!((c.created().len(), c.update_state()), (1, UpdateState::Unknown));
}

#[test]
fn a_node_that_comes_back_begins_no_update_of_a_global_service() {
    let mut c = Cluster::new(3, spec(ServiceMode::Global));
    c.settle();
    c.set_availability(0, Availability::Drain);
    c.settle();
    c.update(|s| set_image(s, "v2"));
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    let began = c.get().update_status.as_ref().unwrap().started_at;
    c.set_availability(0, Availability::Active);
    c.run(20 * SECOND);
    assert_eq!(c.running().len(), 3);
    assert_eq!(c.get().update_status.as_ref().unwrap().started_at, began);
}

#[test]
fn new_credentials_do_not_rerun_a_failed_task() {
    let mut spec = replicated(1);
    spec.task.restart = restart(RestartCondition::None, 0);
    let mut c = Cluster::new(1, spec);
    c.settle();
    c.update(|s| {
        let registry_auth = "e30".to_owned();
        let container = s.task.container_mut().unwrap();
        container.pull_options = Some(PullOptions { registry_auth });
    });
    c.run(SECOND);
    let only = c.running()[0].id;
    c.fail(only);
    c.run(20 * SECOND);
    assert_eq!((c.created().len(), c.update_state()), (1, UpdateState::Unknown));
}

/// The enforcer runs before the orchestrator, and so before the update has started.
#[test]
fn new_constraint_moves_tasks_by_update_not_eviction() {
    for new_leader in [false, true] {
        let mut spec = replicated(4);
        spec.update = update_config(1);
        let mut c = Cluster::new(2, spec);
        set_zone(&mut c, 1, "b");
        c.settle();
        if new_leader {
            c.update(|s| in_zone(s, "b"));
            c.change_leader();
        } else {
            c.update(|s| in_zone(s, "b"));
            set_zone(&mut c, 0, "c");
        }
        c.work();
        assert_eq!(c.evicted().len(), 0);
        c.run(60 * SECOND);
        assert_eq!(c.evicted().len(), 0);
        assert_eq!(c.update_state(), UpdateState::Completed);
        assert!(c.running().iter().all(|t| t.node_id == Some(c.nodes[1])));
    }
}

#[test]
fn deferred_slots_count_towards_the_failure_ratio() {
    let mut spec = replicated(4);
    let mut config = update_config(1).unwrap();
    config.max_failure_ratio = 0.3;
    config.failure_action = FailureAction::Pause;
    spec.update = Some(config);
    let mut c = Cluster::new(4, spec);
    c.agents.set_behaviour("slow", Behaviour::Slow);
    c.settle();
    c.update(|s| set_image(s, "slow"));
    c.settle();
    let first = c.in_state(TaskState::Preparing)[0].id;
    c.fail(first);
    c.run(2 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Updating, "one of four");
    let old: Vec<_> = c.running().iter().filter_map(|t| t.node_id).collect();
    let steps = old.iter().take(2).map(|id| {
        let mut node = types::Node::clone(c.state.nodes().get(*id).unwrap());
        node.spec.availability = Availability::Drain;
        cluster_state::Step::unguarded(Action::Update(node.into()))
    });
    let steps = steps.collect();
    assert_eq!(c.apply(steps), 0);
    c.run(2 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Updating, "{}", c.update_message());
}

#[test]
fn preempted_task_keeps_its_spec_although_lower_slots_are_free() {
    let mut spec = replicated(4);
    spec.update = update_config(1);
    let mut c = Cluster::new(4, spec);
    c.agents.set_behaviour("bad", Behaviour::Crashes);
    c.settle();
    let second = c.tasks().into_iter().find(|t| t.slot == 2).unwrap();
    let at = c.nodes.iter().position(|n| Some(*n) == second.node_id);
    // Slots that do not run go first.
    c.leader.placer.full = true;
    c.set_availability(at.unwrap(), Availability::Drain);
    c.settle();
    c.update(|s| s.mode = ServiceMode::Replicated { replicas: 3 });
    c.settle();
    assert_eq!(c.slots_running(), [1, 3, 4]);
    c.leader.placer.full = false;
    c.update(|s| set_image(s, "bad"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let count = c.running().len();
    let last = c.running().last().unwrap().id;
    c.preempt(last);
    c.run(20 * SECOND);
    assert_eq!(c.running().len(), count);
    assert!(c.images_running().values().all(|i| i == "v1"));
}

#[test]
fn preempted_task_is_recreated_after_its_successor_failed() {
    let mut spec = replicated(1);
    spec.task.restart = restart(RestartCondition::Any, 1);
    let mut config = update_config(1).unwrap();
    config.order = types::service::UpdateOrder::StartFirst;
    spec.update = Some(config);
    let mut c = Cluster::new(2, spec);
    c.agents.set_behaviour("missing", Behaviour::Missing);
    c.settle();
    c.update(|s| {
        set_image(s, "missing");
        s.update.as_mut().unwrap().failure_action = FailureAction::Pause;
    });
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let old = c.running()[0].id;
    c.preempt(old);
    c.run(20 * SECOND);
    assert_eq!(c.running().len(), 1);
    assert!(c.images_running().values().all(|i| i == "v1"));
}

/// Scaling during an update creates a new spec version with the same task spec.
#[test]
fn scaling_keeps_the_records_that_an_update_monitors() {
    let mut spec = replicated(2);
    spec.update = update_config(1);
    let mut c = Cluster::new(2, spec);
    c.set_history(1);
    c.agents.set_behaviour("slow", Behaviour::Slow);
    c.settle();
    c.update(|s| set_image(s, "slow"));
    c.run(SECOND);
    assert_eq!(c.in_state(TaskState::Preparing).len(), 1);
    c.update(|s| s.mode = ServiceMode::Replicated { replicas: 3 });
    c.change_leader();
    c.run(5 * SECOND);
    assert_eq!(c.in_state(TaskState::Preparing).len(), 2, "one slot in flight, and the new one");
    assert_eq!(c.update_state(), UpdateState::Updating);
}

#[test]
fn policy_change_during_update_keeps_the_rollback_target() {
    let mut spec = replicated(2);
    let mut config = update_config(1).unwrap();
    config.failure_action = FailureAction::Rollback;
    spec.update = Some(config);
    let mut c = Cluster::new(2, spec);
    c.agents.set_behaviour("bad", Behaviour::Slow);
    c.settle();
    c.update(|s| set_image(s, "bad"));
    c.run(SECOND);
    assert_eq!(c.update_state(), UpdateState::Updating);
    c.update(|s| s.update.as_mut().unwrap().parallelism = 2);
    c.agents.set_behaviour("bad", Behaviour::Crashes);
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    assert_eq!(c.running().len(), 2);
    assert!(c.images_running().values().all(|i| i == "v1"));
    let policy = c.get().spec.update.unwrap();
    assert_eq!(policy.parallelism, 2, "what was asked for meanwhile holds");
}

#[test]
fn update_off_paused_node_continues_after_policy_change() {
    let mut spec = replicated(3);
    spec.update = update_config(1);
    let mut c = Cluster::new(1, spec);
    c.settle();
    c.add_node();
    set_zone(&mut c, 1, "b");
    c.set_availability(0, Availability::Pause);
    c.agents.set_behaviour("v1", Behaviour::Slow);
    c.update(|s| in_zone(s, "b"));
    c.run(SECOND);
    assert_eq!(c.running().len(), 2);
    c.update(|s| s.update.as_mut().unwrap().parallelism = 2);
    c.agents.set_behaviour("v1", Behaviour::Runs);
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    assert!(c.running().iter().all(|t| t.node_id == Some(c.nodes[1])));
}

/// A service whose update is paused, since its new tasks crash.
fn paused_by_crashes(mut spec: ServiceSpec) -> Cluster {
    spec.update = update_config(1);
    let mut c = Cluster::new(1, spec);
    c.agents.set_behaviour("v2", Behaviour::Crashes);
    c.settle();
    c.update(|s| set_image(s, "v2"));
    c.run(120 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    c
}

#[test]
fn resumed_update_retries_slot_with_exhausted_attempts() {
    let mut spec = replicated(1);
    spec.task.restart = restart(RestartCondition::Any, 1);
    let mut c = paused_by_crashes(spec);
    assert_eq!(c.running().len(), 0);
    c.agents.set_behaviour("v2", Behaviour::Runs);
    c.update(|_| {});
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    assert_eq!(c.running().len(), 1);
}

#[test]
fn resumed_update_pauses_again_on_crashes() {
    let mut c = paused_by_crashes(replicated(1));
    c.update(|_| {});
    assert_eq!(c.update_state(), UpdateState::Updating);
    c.run(120 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
}

#[test]
fn resumed_update_skips_unschedulable_replica() {
    let mut spec = replicated(2);
    spec.update = update_config(1);
    let mut c = Cluster::new(3, spec);
    c.settle();
    c.agents.timing.start = UNPLACED_DEADLINE;
    c.update(|s| set_image(s, "v2"));
    c.run(5 * SECOND);
    let first = c.in_state(TaskState::Ready)[0].clone();
    let at = c.nodes.iter().position(|n| Some(*n) == first.node_id).unwrap();
    c.leader.placer.full = true;
    c.set_availability(at, Availability::Drain);
    c.run(UNPLACED_DEADLINE + 5 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let has_begun =
        |c: &Cluster| c.in_state(TaskState::Pending).iter().any(|t| t.slot != first.slot);
    assert!(!has_begun(&c));
    c.update(|_| {});
    c.run(5 * SECOND);
    assert!(has_begun(&c), "it is the turn of the other one");
}

#[test]
fn resumed_update_counts_finished_slots_without_monitoring_them() {
    let mut spec = replicated(4);
    let mut config = update_config(1).unwrap();
    config.delay = 10 * SECOND;
    config.max_failure_ratio = 0.3;
    spec.update = Some(config);
    let mut c = Cluster::new(4, spec);
    c.settle();
    c.update(|s| set_image(s, "v2"));
    c.run(25 * SECOND);
    c.agents.set_behaviour("v2", Behaviour::Slow);
    c.run(PLACED_DEADLINE + 60 * SECOND);
    assert_eq!((c.update_state(), c.count_running("v2")), (UpdateState::Paused, 3));
    c.update(|_| {});
    c.run(SECOND);
    let last = c.in_state(TaskState::Preparing)[0].id;
    let done = c.running().pop().unwrap().clone();
    c.fail(done.id);
    c.run(10 * SECOND);
    let preparing = c.in_state(TaskState::Preparing);
    let next = preparing.iter().find(|t| t.slot == done.slot).unwrap().id;
    c.fail(next);
    c.fail(last);
    c.run(10 * SECOND);
    let state = c.update_state();
    assert_ne!(state, UpdateState::Paused, "{}", c.update_message());
}
