//! Tests of a replica whose node returns, with each report of that node as a step of its own.

use std::time::Duration;

use types::service::{UpdateConfig, UpdateOrder};
use types::task::RestartCondition;
use types::{Availability, NodeState, ServiceSpec, TaskId, TaskState};

use super::fixture::*;

const SECOND: Duration = Duration::from_secs(1);

/// One replica that takes 30 s to start. Its node is down, and its replacement is starting.
struct Outage {
    cluster: Cluster,
    node: usize,
    original: TaskId,
    replacement: TaskId,
}

impl Outage {
    fn new(edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut spec = replicated(1);
        edit(&mut spec);
        let mut cluster = Cluster::new(3, spec);
        cluster.set_history_and_level(5, types::level::ABSENT_TASKS);
        cluster.agents.timing.start = 30 * SECOND;
        cluster.run(40 * SECOND);

        let original = cluster.running()[0].clone();
        let node = cluster.nodes.iter().position(|id| Some(*id) == original.node_id).unwrap();
        cluster.set_node_state(node, NodeState::Down);
        cluster.run(10 * SECOND);

        let replacement = cluster.tasks()[1].id;
        let outage = Self { cluster, node, original: original.id, replacement };
        assert_eq!(outage.wanted(), [outage.original, replacement]);
        outage
    }

    /// Lets the node register. It has not reported on its tasks yet.
    fn register(&mut self) {
        self.cluster.set_node_state(self.node, NodeState::Ready);
        let plan = self.cluster.plan();
        self.cluster.apply(plan.steps);
    }

    fn wanted(&self) -> Vec<TaskId> {
        self.cluster.tasks().iter().filter(|task| task.is_runnable()).map(|task| task.id).collect()
    }
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
}

#[test]
fn the_replacement_is_removed_once_the_original_is_reported_as_running() {
    for edit in [|_: &mut ServiceSpec| {}, start_first] {
        let mut outage = Outage::new(edit);
        outage.register();
        assert_eq!(outage.wanted(), [outage.original, outage.replacement]);

        outage.cluster.change_leader();
        outage.cluster.run(SECOND);
        assert_eq!(outage.wanted(), [outage.original]);
        assert_eq!(outage.cluster.tasks().len(), 1, "no record of the replacement is left");
    }
}

#[test]
fn the_replacement_continues_if_a_reboot_has_ended_the_original() {
    let mut outage = Outage::new(|_| {});
    outage.register();
    let ended = outage.cluster.report(outage.cluster.tasks()[0], TaskState::Shutdown);
    outage.cluster.act(ended);

    outage.cluster.run(21 * SECOND);
    assert_eq!(outage.cluster.running()[0].id, outage.replacement);
    assert_eq!(outage.cluster.created().len(), 2);
}

#[test]
fn a_replacement_that_runs_wins_even_if_no_node_is_left_for_another() {
    let mut outage = Outage::new(|_| {});
    for other in (0..3).filter(|other| *other != outage.node) {
        outage.cluster.set_availability(other, Availability::Pause);
    }
    outage.cluster.run(21 * SECOND);
    assert_eq!(outage.wanted(), [outage.replacement]);

    outage.register();
    outage.cluster.run(SECOND);
    assert_eq!(outage.wanted(), [outage.replacement]);
}

#[test]
fn replacements_follow_the_restart_policy_and_the_original_outlasts_them() {
    let mut outage = Outage::new(|spec| spec.task.restart = restart(RestartCondition::Any, 2));
    for _ in 0..3 {
        let attempt = outage.wanted()[1];
        outage.cluster.fail(attempt);
        outage.cluster.run(20 * SECOND);
    }
    assert_eq!(outage.wanted(), [outage.original]);
    assert_eq!(outage.cluster.created().len(), 4);

    outage.register();
    outage.cluster.run(SECOND);
    assert_eq!(outage.cluster.running()[0].id, outage.original);
    assert_eq!(&*outage.cluster.running()[0].status.err, "");
}

#[test]
fn a_node_that_flaps_for_an_hour_keeps_its_replica_and_leaves_no_records() {
    let mut outage = Outage::new(start_first);
    outage.cluster.agents.timing.stop = 8 * SECOND;
    for _ in 0..180 {
        outage.register();
        outage.cluster.run(5 * SECOND);
        assert_eq!(outage.wanted(), [outage.original]);

        outage.cluster.set_node_state(outage.node, NodeState::Down);
        outage.cluster.run(15 * SECOND);
        assert_eq!((outage.wanted().len(), outage.cluster.tasks().len()), (2, 2));
    }
}
