//! The monitor period of updates, and retries of rejected tasks.

use std::time::Duration;

use types::service::{FailureAction, UpdateConfig, UpdateOrder, UpdateState};
use types::task::RestartCondition;
use types::{Availability, TaskId, TaskState};

use super::fixture::{Behaviour, Cluster, replicated, restart, set_image};

const SECOND: Duration = Duration::from_secs(1);

/// Creates a service on two nodes. `edit` changes its default update policy.
fn service(replicas: u64, edit: impl FnOnce(&mut UpdateConfig)) -> Cluster {
    let mut spec = replicated(replicas);
    edit(spec.update.insert(UpdateConfig::default()));
    let mut c = Cluster::new(2, spec);
    c.run(60 * SECOND);
    c
}

fn start_first(config: &mut UpdateConfig) {
    config.order = UpdateOrder::StartFirst;
}

fn newest(c: &Cluster) -> TaskId {
    c.created().last().unwrap().2
}

fn running(c: &Cluster) -> Vec<TaskId> {
    c.running().iter().map(|t| t.id).collect()
}

#[test]
fn a_version_that_dies_within_the_monitor_period_costs_one_replica() {
    let mut c = service(3, |_| {});
    let before = running(&c);
    c.update(|s| set_image(s, "v2"));
    c.run(2 * SECOND);
    c.change_leader();
    c.run(2 * SECOND);
    c.fail(newest(&c));
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    assert_eq!(running(&c).iter().filter(|t| before.contains(t)).count(), 2);
}

#[test]
fn update_with_continue_skips_the_monitor_period() {
    let mut c = service(3, |u| u.failure_action = FailureAction::Continue);
    c.update(|s| set_image(s, "v2"));
    c.settle();
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn start_first_keeps_the_old_task_for_a_version_that_dies_within_the_monitor_period() {
    let mut c = service(1, start_first);
    let old = running(&c);
    c.update(|s| set_image(s, "v2"));
    c.run(4 * SECOND);
    assert_eq!(running(&c).len(), 2);
    c.agents.set_behaviour("v2", Behaviour::Crashes);
    c.run(120 * SECOND);
    assert_eq!((c.update_state(), running(&c)), (UpdateState::Paused, old));
}

#[test]
fn drained_task_runs_until_successor_passes_monitoring() {
    let mut c = service(1, |u| {
        start_first(u);
        u.monitor = Some(3_600 * SECOND);
    });
    let old = c.running()[0].clone();
    let at = c.nodes.iter().position(|n| Some(*n) == old.node_id);
    c.set_availability(at.unwrap(), Availability::Drain);
    c.run(SECOND);
    c.fail(newest(&c));
    c.run(30 * SECOND);
    assert_eq!(running(&c), [old.id, newest(&c)]);
    // Five seconds of restart delay, then half a minute, not the hour.
    c.run(6 * SECOND);
    assert_eq!(running(&c), [newest(&c)]);
}

#[test]
fn a_rejected_task_is_tried_on_another_node_at_once_and_on_the_same_after_the_delay() {
    for moves in [true, false] {
        let mut spec = replicated(1);
        spec.task.restart = restart(RestartCondition::Any, 0);
        let mut c = Cluster::new(1, spec);
        c.agents.set_behaviour("v1", Behaviour::Slow);
        c.settle();
        if moves {
            c.add_node();
            c.set_availability(0, Availability::Pause);
        }
        c.act(c.report(c.tasks()[0], TaskState::Rejected));
        c.agents.set_behaviour("v1", Behaviour::Runs);
        c.run(SECOND / 2);
        assert_eq!(c.running().len(), usize::from(moves));
    }
}

#[test]
fn only_the_prompt_eviction_of_a_retry_delays_its_replacement() {
    for (lifetime, is_delayed) in [(SECOND / 2, true), (SECOND * 60, false)] {
        let mut spec = replicated(1);
        spec.task.restart = restart(RestartCondition::Any, 0);
        let mut c = Cluster::new(1, spec);
        c.set_history(5);
        c.agents.set_behaviour("v1", Behaviour::Slow);
        c.settle();
        c.add_node();
        c.set_availability(0, Availability::Pause);
        c.act(c.report(c.tasks()[0], TaskState::Rejected));
        c.agents.set_behaviour("v1", Behaviour::Runs);
        c.run(lifetime);

        let task = c.running()[0].id;
        c.act(cluster_state::Action::Evict { task, cause: types::task::Eviction::NodeUnfit });
        c.act(cluster_state::Action::Desire { task, state: TaskState::Shutdown });

        c.run(SECOND * 2);
        assert_eq!(c.running().is_empty(), is_delayed);
        c.run(SECOND * 5);
        assert_eq!(c.running().len(), 1);
    }
}

#[test]
fn repeated_rejections_back_off_across_nodes() {
    for history in [0, 2, 5, -1] {
        let mut c = Cluster::new(20, replicated(1));
        c.set_history(history);
        c.agents.set_behaviour("v1", Behaviour::Missing);
        for _ in 0..40 {
            // As the scheduler does, leave out the nodes that have rejected it.
            let tried: Vec<_> = c.tasks().iter().filter_map(|t| t.node_id).collect();
            for at in 0..c.nodes.len() {
                if tried.contains(&c.nodes[at]) {
                    c.set_availability(at, Availability::Pause);
                }
            }
            c.run(SECOND / 4);
        }
        assert!(c.created().len() <= 7, "{history}: {}", c.created().len());
    }
}
