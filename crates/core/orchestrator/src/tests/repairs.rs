//! Tests of the replacement of tasks that turn unhealthy.

use std::time::Duration;

use test_cluster::status_report;
use types::capacity::SLOTS_LABEL;
use types::container::{Mount, MountKind};
use types::message::UNHEALTHY;
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::task::RestartCondition;
use types::{ServiceMode, ServiceSpec, TaskId, TaskReason, TaskState};

use super::fixture::*;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns running replicas that take 30 s to start.
fn site(replicas: u64, edit: impl FnOnce(&mut ServiceSpec)) -> (Cluster, Vec<TaskId>) {
    let mut spec = replicated(replicas);
    edit(&mut spec);
    let mut cluster = Cluster::new(3, spec);
    cluster.set_history(5);
    cluster.agents.timing.start = 30 * SECOND;
    cluster.run(40 * SECOND);

    let originals = running(&cluster);
    assert_eq!(originals.len() as u64, replicas);
    (cluster, originals)
}

/// Lets tasks whose replacements may run beside them fail their check.
fn stall(cluster: &mut Cluster, tasks: &[TaskId]) {
    cluster.expect_overlap();
    report(cluster, tasks, UNHEALTHY);
}

fn report(cluster: &mut Cluster, tasks: &[TaskId], error: &str) {
    for id in tasks {
        let task = cluster.state.tasks().get(*id).unwrap();
        let action = status_report(task, TaskState::Running, Some(error), cluster.now);
        cluster.act(action);
    }
}

fn running(cluster: &Cluster) -> Vec<TaskId> {
    cluster.running().iter().map(|task| task.id).collect()
}

fn survivors(cluster: &Cluster, originals: &[TaskId]) -> usize {
    running(cluster).iter().filter(|id| originals.contains(id)).count()
}

fn failures(cluster: &Cluster) -> usize {
    let tasks = cluster.tasks();
    tasks.iter().filter(|task| task.status.reason() == Some(TaskReason::Unhealthy)).count()
}

fn writer(spec: &mut ServiceSpec) {
    let mount = Mount {
        kind: MountKind::Bind,
        source: "/srv".to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    };
    spec.task.container_mut().unwrap().mounts.push(mount);
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
}

#[test]
fn replicas_that_recover_first_stay() {
    let (mut cluster, originals) = site(3, |_| {});
    stall(&mut cluster, &originals);
    cluster.run(10 * SECOND);
    cluster.change_leader();
    cluster.run(10 * SECOND);
    assert_eq!(cluster.created().len(), 4, "one replacement at a time");

    report(&mut cluster, &originals, "");
    cluster.run(2 * MINUTE);
    assert_eq!(running(&cluster), originals);
    assert_eq!(cluster.tasks().len(), 3);
}

#[test]
fn replicas_that_stay_unhealthy_fail_one_at_a_time() {
    let (mut cluster, originals) = site(3, |_| {});
    stall(&mut cluster, &originals);
    for left in [2, 1, 0] {
        cluster.run(35 * SECOND);
        assert_eq!((survivors(&cluster, &originals), running(&cluster).len()), (left, 3));
    }
    assert_eq!(failures(&cluster), 3);
}

#[test]
fn a_writer_gets_a_minute_and_then_stops_first() {
    let (mut cluster, originals) = site(2, writer);
    report(&mut cluster, &originals, UNHEALTHY);
    cluster.run(59 * SECOND);
    assert_eq!((survivors(&cluster, &originals), cluster.created().len()), (2, 2));

    cluster.run(20 * SECOND);
    assert_eq!((survivors(&cluster, &originals), cluster.created().len()), (1, 3));

    cluster.run(2 * MINUTE);
    assert_eq!((failures(&cluster), running(&cluster).len()), (2, 2));
}

#[test]
fn a_writer_starts_first_only_if_its_service_says_so_and_has_several_replicas() {
    for (replicas, created) in [(1, 1), (2, 3)] {
        let (mut cluster, originals) = site(replicas, |spec| {
            writer(spec);
            start_first(spec);
        });
        stall(&mut cluster, &originals);
        cluster.run(SECOND);
        assert_eq!(survivors(&cluster, &originals), originals.len());
        assert_eq!(cluster.created().len(), created);
    }
}

#[test]
fn a_stuck_replacement_holds_up_the_next_for_five_minutes() {
    for edit in [|_: &mut ServiceSpec| {}, writer] {
        let (mut cluster, originals) = site(3, edit);
        cluster.agents.set_behaviour("v1", Behaviour::Slow);
        stall(&mut cluster, &originals);
        cluster.run(4 * MINUTE);
        assert_eq!(cluster.created().len(), 4);

        cluster.run(2 * MINUTE);
        assert_eq!(cluster.created().len(), 5);
    }
}

#[test]
fn only_a_single_unhealthy_task_gives_way_to_a_replacement_that_never_runs() {
    for (unhealthy, left) in [(1, 1), (2, 2)] {
        let (mut cluster, originals) = site(2, |_| {});
        cluster.agents.set_behaviour("v1", Behaviour::Slow);
        stall(&mut cluster, &originals[..unhealthy]);
        cluster.run(14 * MINUTE);
        assert_eq!(survivors(&cluster, &originals), 2);

        cluster.run(2 * MINUTE);
        assert_eq!(survivors(&cluster, &originals), left);
    }
}

#[test]
fn the_restart_policy_limits_repairs() {
    for (condition, attempts) in [(RestartCondition::None, 0), (RestartCondition::Any, 1)] {
        let (mut cluster, _) = site(1, |spec| spec.task.restart = restart(condition, attempts));
        for _ in 0..=attempts {
            let tasks = running(&cluster);
            stall(&mut cluster, &tasks);
            cluster.run(2 * MINUTE);
        }

        assert_eq!(running(&cluster).len(), 1, "a task that gets no replacement stays");
        assert_eq!(cluster.created().len() as u64, attempts + 1);
        assert_eq!(failures(&cluster) as u64, attempts);
    }
}

#[test]
fn an_update_fails_if_its_task_turns_unhealthy_while_it_is_monitored() {
    for (order, left) in [(UpdateOrder::StopFirst, 1), (UpdateOrder::StartFirst, 2)] {
        let (mut cluster, originals) = site(2, |spec| {
            let monitor = Some(MINUTE);
            spec.update =
                Some(UpdateConfig { order, monitor, parallelism: 1, ..UpdateConfig::default() });
        });
        cluster.update(|spec| set_image(spec, "v2"));
        cluster.run(40 * SECOND);

        let mut updated = running(&cluster);
        updated.retain(|id| !originals.contains(id));
        assert_eq!(updated.len(), 1);
        stall(&mut cluster, &updated);
        cluster.run(2 * MINUTE);

        assert_eq!(cluster.update_state(), UpdateState::Paused);
        assert!(cluster.update_message().contains(UNHEALTHY), "{}", cluster.update_message());
        assert_eq!(survivors(&cluster, &originals), left);
    }
}

#[test]
fn a_writer_stops_first_if_its_service_no_longer_says_otherwise() {
    let (mut cluster, originals) = site(2, |spec| {
        writer(spec);
        start_first(spec);
    });
    cluster.update(|spec| spec.update = None);
    cluster.run(SECOND);

    stall(&mut cluster, &originals);
    cluster.run(SECOND);
    assert_eq!(cluster.created().len(), 2);
}

#[test]
fn a_hung_database_alone_is_restarted() {
    let (mut cluster, originals) = site(1, writer);
    report(&mut cluster, &originals, UNHEALTHY);
    cluster.run(2 * MINUTE);
    assert_eq!((survivors(&cluster, &originals), running(&cluster).len()), (0, 1));
}

#[test]
fn a_task_gives_way_to_an_unplaceable_replacement_only_if_that_may_make_room() {
    for (max_replicas, left) in [(0, 1), (1, 0)] {
        let (mut cluster, originals) =
            site(1, |spec| spec.task.placement.get_or_insert_default().max_replicas = max_replicas);
        cluster.leader.placer.full = true;
        stall(&mut cluster, &originals);
        cluster.run(59 * SECOND);
        assert_eq!(survivors(&cluster, &originals), 1);

        cluster.run(MINUTE);
        assert_eq!(survivors(&cluster, &originals), left);
    }
}

#[test]
fn a_task_gives_way_if_its_replacement_needs_its_container_slot() {
    for (slots, left) in [("2", 1), ("1", 0), ("0", 1)] {
        let (mut cluster, originals) = site(1, |_| {});
        for node_index in 0..3 {
            cluster.edit_node(node_index, |node| {
                node.spec.annotations.labels.insert(SLOTS_LABEL.into(), slots.into());
            });
        }
        cluster.leader.placer.full = true;
        stall(&mut cluster, &originals);
        cluster.run(119 * SECOND);
        assert_eq!(survivors(&cluster, &originals), left, "{slots} slots");
    }
}

#[test]
fn scaling_down_keeps_the_healthy_replica() {
    for unhealthy in 0..2 {
        let (mut cluster, mut originals) = site(2, |_| {});
        stall(&mut cluster, &[originals.remove(unhealthy)]);
        cluster.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 1 });
        cluster.run(10 * SECOND);
        assert_eq!(running(&cluster), originals);
    }
}

#[test]
fn an_update_begins_with_the_unhealthy_replica() {
    for unhealthy in 0..2 {
        let (mut cluster, mut originals) = site(2, |spec| {
            writer(spec);
            spec.update = update_config(1);
        });
        report(&mut cluster, &[originals.remove(unhealthy)], UNHEALTHY);
        cluster.update(|spec| set_image(spec, "v2"));
        cluster.run(10 * SECOND);
        assert_eq!(running(&cluster), originals);
    }
}
