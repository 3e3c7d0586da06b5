//! Tests of a replica whose node returns, with each report of that node as a step of its own.

use std::time::Duration;

use types::members::Members;
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::task::{Placement, RestartCondition};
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
        cluster.set_history(5);
        cluster.agents.timing.start = 30 * SECOND;
        cluster.run(40 * SECOND);
        Self::of_newest_task(cluster)
    }

    /// Like [`Self::new`], but the original belongs to an update, and has not become healthy yet.
    fn while_starting() -> Self {
        let mut cluster = Cluster::new(3, replicated(1));
        cluster.set_history(5);
        cluster.agents.timing.start = 30 * SECOND;
        cluster.run(40 * SECOND);

        cluster.update(|spec| set_image(spec, "v2"));
        cluster.run(15 * SECOND);
        let new = cluster.tasks()[1].id;
        report(&mut cluster, new, TaskState::Starting);
        Self::of_newest_task(cluster)
    }

    fn of_newest_task(mut cluster: Cluster) -> Self {
        let original = cluster.tasks().last().unwrap().id;
        let node = node_of(&cluster, original);
        cluster.set_node_state(node, NodeState::Down);
        cluster.run(10 * SECOND);

        let replacement = cluster.tasks().last().unwrap().id;
        let outage = Self { cluster, node, original, replacement };
        assert_eq!(outage.wanted(), [original, replacement]);
        outage
    }

    /// Lets the node register. It has not reported on its tasks yet.
    fn register(&mut self) {
        self.cluster.set_node_state(self.node, NodeState::Ready);
        let plan = self.cluster.plan();
        self.cluster.apply(plan.steps);
    }

    fn wanted(&self) -> Vec<TaskId> {
        wanted(&self.cluster)
    }
}

fn wanted(cluster: &Cluster) -> Vec<TaskId> {
    cluster.tasks().iter().filter(|task| task.is_runnable()).map(|task| task.id).collect()
}

fn node_of(cluster: &Cluster, task: TaskId) -> usize {
    let node = cluster.state.tasks().get(task).unwrap().node_id;
    cluster.nodes.iter().position(|id| Some(*id) == node).unwrap()
}

/// Reports a state without an error. The simulated agents leave a task that is `Starting` alone.
fn report(cluster: &mut Cluster, task: TaskId, state: TaskState) {
    let task = cluster.state.tasks().get(task).unwrap();
    let action = test_cluster::status_report(task, state, Some(""), cluster.now);
    cluster.act(action);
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

#[test]
fn attempts_from_an_earlier_absence_do_not_count() {
    let mut outage = Outage::new(|spec| spec.task.restart = restart(RestartCondition::Any, 1));
    for _ in 0..2 {
        let attempt = outage.wanted()[1];
        outage.cluster.fail(attempt);
        outage.cluster.run(20 * SECOND);
    }
    assert_eq!(outage.wanted(), [outage.original], "the attempts are used up");

    outage.register();
    outage.cluster.run(SECOND);
    outage.cluster.set_node_state(outage.node, NodeState::Down);
    outage.cluster.run(40 * SECOND);

    let running = outage.cluster.running();
    assert_eq!(running.len(), 1, "the second absence gets a replacement");
    assert_eq!(outage.wanted(), [running[0].id]);
}

#[test]
fn a_replica_that_is_starting_stays_and_completes_its_update() {
    let mut outage = Outage::while_starting();
    outage.register();
    outage.cluster.run(SECOND);
    assert_eq!(outage.wanted(), [outage.original]);
    assert!(outage.cluster.state.tasks().get(outage.replacement).is_none());

    report(&mut outage.cluster, outage.original, TaskState::Running);
    outage.cluster.run(40 * SECOND);
    assert_eq!(outage.cluster.update_state(), UpdateState::Completed);
}

#[test]
fn a_replica_that_is_starting_yields_to_a_replacement_that_runs() {
    let mut outage = Outage::while_starting();
    outage.register();

    // Both reports arrive before the next plan.
    outage.cluster.now = outage.cluster.now.plus(SECOND);
    report(&mut outage.cluster, outage.original, TaskState::Starting);
    report(&mut outage.cluster, outage.replacement, TaskState::Running);
    outage.cluster.run(SECOND);
    assert_eq!(outage.wanted(), [outage.replacement]);
}

#[test]
fn an_update_fails_with_the_replacement_of_a_replica_that_is_starting() {
    let mut outage = Outage::while_starting();
    outage.cluster.fail(outage.replacement);
    outage.cluster.run(SECOND);
    assert_eq!(outage.cluster.update_state(), UpdateState::Paused);
}

#[test]
fn a_replacement_that_is_starting_on_another_absent_node_does_not_displace_the_original() {
    let mut outage = Outage::new(|_| {});
    report(&mut outage.cluster, outage.replacement, TaskState::Starting);
    let second_node = node_of(&outage.cluster, outage.replacement);
    outage.cluster.set_node_state(second_node, NodeState::Down);
    outage.cluster.run(10 * SECOND);

    outage.register();
    outage.cluster.run(SECOND);
    assert_eq!(outage.wanted(), [outage.original]);
}

#[test]
fn a_member_stays_for_as_long_as_no_node_is_free_for_its_replacement() {
    let mut cluster = Cluster::new(3, replicated(0));
    cluster.set_history(5);
    cluster.update(|spec| {
        spec.mode = replicated(3).mode;
        spec.options.members = Some(Members::Replicas);
    });
    cluster.run(20 * SECOND);
    let members = wanted(&cluster);
    let node = node_of(&cluster, members[0]);

    cluster.set_node_state(node, NodeState::Down);
    cluster.run(120 * SECOND);
    assert_eq!(wanted(&cluster), members);

    // The member is given up before its identity goes to the new node.
    cluster.add_node();
    cluster.run(20 * SECOND);
    assert!(!wanted(&cluster).contains(&members[0]));
    assert_eq!((wanted(&cluster).len(), cluster.running().len()), (3, 3));
}

#[test]
fn the_original_stays_if_its_replacement_ends_before_the_step_that_stops_it() {
    for edit in [|_: &mut ServiceSpec| {}, start_first] {
        let mut outage = Outage::new(edit);
        report(&mut outage.cluster, outage.replacement, TaskState::Running);
        let plan = outage.cluster.plan();

        outage.cluster.fail(outage.replacement);
        assert_eq!(outage.cluster.apply(plan.steps), 1, "the step is dropped");
        outage.cluster.run(SECOND);
        assert!(outage.wanted().contains(&outage.original));
    }
}

fn exclude_node(cluster: &mut Cluster, node: usize) {
    let constraints = vec![format!("node.id!={}", cluster.nodes[node])];
    cluster.update(|spec| spec.task.placement = Some(Placement { constraints, ..<_>::default() }));
    cluster.run(SECOND);
}

/// Rolls back a constraint during an outage. Only the replacement violates the earlier one.
fn outage_with_outdated_replacement(edit: fn(&mut ServiceSpec), has_room: bool) -> Outage {
    let mut spec = replicated(1);
    edit(&mut spec);
    let mut cluster = Cluster::new(3, spec);
    cluster.set_history(5);
    cluster.agents.timing.start = 30 * SECOND;
    cluster.run(40 * SECOND);

    let home = node_of(&cluster, cluster.tasks()[0].id);
    exclude_node(&mut cluster, (home + 1) % 3);
    exclude_node(&mut cluster, (home + 2) % 3);
    cluster.leader.placer.full = !has_room;

    let mut outage = Outage::of_newest_task(cluster);
    outage.cluster.roll_back();
    outage.cluster.run(10 * SECOND);
    outage
}

#[test]
fn a_rollback_that_outdates_only_the_replacement_keeps_the_original() {
    for edit in [|_: &mut ServiceSpec| {}, start_first] {
        for has_room in [true, false] {
            let mut outage = outage_with_outdated_replacement(edit, has_room);
            let wanted = outage.wanted();
            assert!(wanted.contains(&outage.original) && !wanted.contains(&outage.replacement));

            outage.register();
            outage.cluster.run(60 * SECOND);
            assert_eq!(outage.wanted(), [outage.original]);
            assert_eq!(outage.cluster.update_state(), UpdateState::RollbackCompleted);
        }
    }
}

#[test]
fn the_next_replacement_completes_such_a_rollback_if_the_node_stays_down() {
    for edit in [|_: &mut ServiceSpec| {}, start_first] {
        let mut outage = outage_with_outdated_replacement(edit, true);
        outage.cluster.run(90 * SECOND);

        let [successor] = outage.wanted()[..] else { panic!("{:?}", outage.wanted()) };
        assert_eq!(node_of(&outage.cluster, successor), (outage.node + 2) % 3);
        assert_eq!(outage.cluster.update_state(), UpdateState::RollbackCompleted);
    }
}
