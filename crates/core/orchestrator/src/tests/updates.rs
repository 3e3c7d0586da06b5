//! Rolling updates and rollbacks.

use std::time::Duration;

use cluster_state::{Action, Key, Object};
use types::container::{ConfigReference, ConfigTarget, FileTarget};
use types::options::{ServiceOptions, Strategy};
use types::service::{FailureAction, UpdateConfig, UpdateOrder, UpdateState};
use types::task::{RestartCondition, RestartPolicy};
use types::{
    Annotations, Availability, Config, ConfigId, ConfigSpec, Meta, NodeState, ServiceMode,
    ServiceSpec, TaskState,
};

use super::fixture::{Behaviour, Cluster, replicated, restart, set_image, spec, update_config};
use crate::PLACED_DEADLINE;

const SECOND: Duration = Duration::from_secs(1);

fn service(replicas: u64, edit: impl FnOnce(&mut UpdateConfig)) -> Cluster {
    let mut spec = replicated(replicas);
    let mut config = update_config(1).unwrap();
    edit(&mut config);
    spec.update = Some(config);
    spec.rollback = update_config(1);
    let mut c = Cluster::new(3, spec);
    c.agents.set_behaviour("bad", Behaviour::Crashes);
    c.settle();
    c
}

fn to(image: &str) -> impl FnOnce(&mut ServiceSpec) {
    let image = image.to_owned();
    move |s| set_image(s, &image)
}

fn all_run(c: &Cluster, image: &str, count: usize) {
    let images = c.images_running();
    assert_eq!(images.len(), count);
    assert!(images.values().all(|i| i == image), "{images:?}");
}

#[test]
fn an_update_replaces_every_slot_once_with_no_more_in_flight_than_allowed() {
    for parallelism in [1, 2, 0] {
        let mut c = service(6, |u| u.parallelism = parallelism);
        c.agents.timing.stop = SECOND;
        c.update(to("v2"));
        c.run(30 * SECOND);
        all_run(&c, "v2", 6);
        assert_eq!(c.created().len(), 12);
        let expected = if parallelism == 0 { 6 } else { parallelism as usize };
        assert_eq!(c.leader.monitor.slots_in_flight_max, expected);
        assert_eq!(c.update_state(), UpdateState::Completed);
        assert_eq!(c.update_message(), "update completed");
    }
}

#[test]
fn the_delay_passes_between_one_slot_and_the_next_also_across_leaders() {
    let mut c = service(3, |u| u.delay = 10 * SECOND);
    c.update(to("v2"));
    c.run(9 * SECOND);
    assert_eq!(c.created().len(), 4);
    c.change_leader();
    c.run(Duration::from_millis(900));
    assert_eq!(c.created().len(), 4, "a new leader does not start the delay again or skip it");
    c.run(Duration::from_millis(200));
    assert_eq!(c.created().len(), 5);
}

#[test]
fn a_leader_change_at_every_step_repeats_no_slot_and_skips_none() {
    let mut c = service(8, |u| u.parallelism = 2);
    c.agents.timing.stop = SECOND;
    c.update(to("v2"));
    for _ in 0..200 {
        c.change_leader();
        c.run(Duration::from_millis(250));
    }
    all_run(&c, "v2", 8);
    assert_eq!((c.created().len(), c.leader.monitor.slots_in_flight_max), (16, 2));
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn a_failing_update_pauses_and_leaves_the_other_slots_alone() {
    let mut c = service(4, |u| u.delay = SECOND);
    c.update(to("bad"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let message = c.update_message();
    assert!(message.starts_with("update paused due to failure or early termination of task "));
    let names_it = message.contains(" (web.") && message.ends_with("): it is failed");
    assert!(names_it, "{message}");
    all_run(&c, "v1", 3);
    let victim = c.running()[0].id;
    c.fail(victim);
    c.run(10 * SECOND);
    all_run(&c, "v1", 3);
    c.update(to("v2"));
    c.run(30 * SECOND);
    all_run(&c, "v2", 4);
}

#[test]
fn a_failing_update_rolls_back_to_exactly_the_previous_spec() {
    let mut c = service(4, |u| u.failure_action = FailureAction::Rollback);
    let before = c.get().spec.clone();
    c.update(to("bad"));
    c.run(Duration::from_millis(500));
    assert_eq!(c.update_state(), UpdateState::RollbackStarted);
    c.change_leader();
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    let message = c.update_message();
    assert!(message.starts_with("rollback completed; update rolled back due to failure"));
    assert_eq!(c.get().spec, before);
    all_run(&c, "v1", 4);
}

#[test]
fn a_rollback_that_fails_pauses_whatever_its_failure_action() {
    let mut c = service(4, |u| u.failure_action = FailureAction::Rollback);
    c.update(|s| {
        set_image(s, "bad");
        s.rollback = s.update;
    });
    c.agents.set_behaviour("v1", Behaviour::Crashes);
    let rollback =
        UpdateConfig { failure_action: FailureAction::Rollback, ..update_config(1).unwrap() };
    assert_eq!(c.get().spec.rollback.unwrap().failure_action, rollback.failure_action);
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackPaused);
}

#[test]
fn without_a_previous_spec_a_rollback_becomes_a_pause_that_says_so() {
    let mut c = service(2, |u| u.failure_action = FailureAction::Rollback);
    c.update(to("bad"));
    let mut service = types::Service::clone(c.get());
    service.previous_spec = None;
    service.previous_spec_version = None;
    c.act(cluster_state::Action::Update(cluster_state::Object::from(service)));
    c.run(5 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    assert!(c.update_message().contains("no previous spec"));
}

#[test]
fn continue_ignores_failures() {
    let mut c = service(4, |u| u.failure_action = FailureAction::Continue);
    c.update(to("bad"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    assert!(c.images_running().values().all(|i| i == "bad"));
}

#[test]
fn the_failure_ratio_is_a_share_of_the_slots_to_update() {
    for (ratio, state) in [(0.5, UpdateState::Completed), (0.2, UpdateState::Paused)] {
        let mut c = service(4, |u| u.max_failure_ratio = ratio);
        c.update(to("v2"));
        c.settle();
        let first = c.running().iter().find(|t| t.spec_version != Some(0)).unwrap().id;
        c.fail(first);
        c.run(60 * SECOND);
        assert_eq!(c.update_state(), state, "ratio {ratio}");
    }
}

#[test]
fn a_task_that_fails_after_its_monitor_period_does_not_fail_the_update() {
    let mut c = service(4, |u| u.delay = 5 * SECOND);
    c.update(to("v2"));
    c.run(4 * SECOND);
    let first = c.running().iter().find(|t| t.spec_version != Some(0)).unwrap().id;
    c.fail(first);
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn start_first_keeps_the_old_task_until_the_new_one_runs() {
    let mut c = service(3, |u| u.order = UpdateOrder::StartFirst);
    c.leader.placer.full = true;
    c.update(to("v2"));
    c.run(10 * SECOND);
    all_run(&c, "v1", 3);
    c.leader.placer.full = false;
    c.run(30 * SECOND);
    all_run(&c, "v2", 3);
    assert_eq!(c.created().len(), 6);
}

#[test]
fn start_first_with_a_bad_image_never_stops_an_old_task() {
    let mut c = service(3, |u| {
        u.order = UpdateOrder::StartFirst;
        u.failure_action = FailureAction::Rollback;
    });
    c.agents.set_behaviour("gone", Behaviour::Missing);
    let before: Vec<_> = c.running().iter().map(|t| t.id).collect();
    c.update(to("gone"));
    c.run(60 * SECOND);
    let after: Vec<_> = c.running().iter().map(|t| t.id).collect();
    assert_eq!(before, after);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
}

#[test]
fn a_task_that_outlived_a_failed_update_returns_after_a_stop_and_a_start() {
    let mut spec = replicated(2);
    let mut config = update_config(2).unwrap();
    (config.order, config.failure_action) = (UpdateOrder::StartFirst, FailureAction::Rollback);
    (spec.update, spec.rollback) = (Some(config), Some(config));
    spec.task.restart = restart(RestartCondition::None, 0);
    let mut c = Cluster::new(3, spec);
    c.set_history(5);
    c.agents.set_behaviour("gone", Behaviour::Missing);
    c.settle();
    c.update(to("gone"));
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    all_run(&c, "v1", 2);
    c.update(|spec| spec.options.stopped = Some(<_>::default()));
    c.run(10 * SECOND);
    all_run(&c, "v1", 0);
    c.update(|spec| spec.options.stopped = None);
    c.run(60 * SECOND);
    all_run(&c, "v1", 2);
}

#[test]
fn a_stop_and_a_start_during_a_paused_update_bring_back_the_old_tasks() {
    // With a parallelism of 1, the update does not reach the second slot.
    for (parallelism, history) in [(2, 5), (1, 5), (2, 0)] {
        let mut spec = replicated(2);
        let mut config = update_config(parallelism).unwrap();
        config.order = UpdateOrder::StartFirst;
        spec.update = Some(config);
        spec.task.restart = restart(RestartCondition::None, 0);
        let mut c = Cluster::new(3, spec);
        c.set_history(history);
        c.agents.set_behaviour("gone", Behaviour::Missing);
        c.settle();
        c.update(to("gone"));
        c.run(60 * SECOND);

        for _ in 0..2 {
            c.update(|spec| spec.options.stopped = Some(Default::default()));
            c.run(10 * SECOND);
            all_run(&c, "v1", 0);

            c.update(|spec| spec.options.stopped = None);
            c.run(60 * SECOND);
            all_run(&c, "v1", 2);
            assert_eq!(c.update_state(), UpdateState::Paused);
        }

        c.update(to("v2"));
        c.run(120 * SECOND);
        all_run(&c, "v2", 2);
    }
}

#[test]
fn start_first_drains_by_starting_the_replacement_first() {
    let mut c = service(3, |u| u.order = UpdateOrder::StartFirst);
    c.leader.placer.full = true;
    c.set_availability(0, types::Availability::Drain);
    c.run(5 * SECOND);
    assert_eq!(c.running().len(), 3);
    c.leader.placer.full = false;
    c.run(5 * SECOND);
    assert_eq!(c.slots_running(), [1, 2, 3]);
    assert!(c.running().iter().all(|t| t.node_id != Some(c.nodes[0])));
}

#[test]
fn an_update_that_cannot_be_placed_pauses_with_the_reason() {
    let mut c = service(2, |_| {});
    c.leader.placer.full = true;
    c.update(to("v2"));
    c.run(Duration::from_secs(590));
    assert_eq!(c.update_state(), UpdateState::Updating);
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    assert!(c.update_message().contains("did not run within 10 minutes, it is pending"));
}

#[test]
fn idle_slots_are_updated_first() {
    let mut c = service(4, |u| u.parallelism = 1);
    let broken = c.running()[2].clone();
    c.fail(broken.id);
    c.update(to("v2"));
    c.settle();
    let first = c.tasks().into_iter().find(|t| t.spec_version != Some(0)).unwrap();
    assert_eq!(first.slot, broken.slot);
}

#[test]
fn changing_only_the_number_of_replicas_replaces_nothing() {
    let mut c = service(3, |_| {});
    c.update(|s| {
        s.mode = ServiceMode::Replicated { replicas: 5 };
        s.annotations.labels.insert("a".to_owned(), "b".to_owned());
    });
    c.run(5 * SECOND);
    assert_eq!((c.created().len(), c.update_state()), (5, UpdateState::Unknown));
}

#[test]
fn credential_and_placement_changes_replace_only_affected_tasks() {
    let mut c = service(3, |_| {});
    c.update(|s| {
        let container = s.task.container_mut().unwrap();
        container.pull_options =
            Some(types::container::PullOptions { registry_auth: "e30".to_owned() });
        s.task.placement = Some(types::task::Placement {
            constraints: vec!["node.role==worker".to_owned()],
            ..types::task::Placement::default()
        });
    });
    c.run(5 * SECOND);
    assert_eq!(c.created().len(), 3);
    c.update(|s| {
        let placement = s.task.placement.as_mut().unwrap();
        placement.constraints = vec!["node.role==manager".to_owned()];
    });
    c.settle();
    assert_eq!(c.update_state(), UpdateState::Updating);
}

#[test]
fn scheduling_option_changes_replace_only_pending_tasks() {
    let mut c = service(2, |u| u.parallelism = 0);
    c.leader.placer.full = true;
    c.update(|s| s.mode = ServiceMode::Replicated { replicas: 4 });
    c.settle();
    let edits: [fn(&mut ServiceOptions); 3] = [
        |o| o.affinities = vec!["service==db".to_owned()],
        |o| o.strategy = Some(Strategy::Binpack),
        |o| o.priority = 9,
    ];
    for edit in edits {
        let before = c.created().len();
        c.update(|s| edit(&mut s.options));
        c.run(SECOND);
        assert_eq!(c.created().len(), before + 2);
        let waiting = c.in_state(TaskState::Pending);
        assert_eq!(waiting.len(), 2);
        let options = &c.get().spec.options;
        let asked = |t: &&std::sync::Arc<types::Task>| t.service_spec.options == *options;
        assert!(waiting.iter().all(asked));
    }
    c.leader.placer.full = false;
    c.run(10 * SECOND);
    all_run(&c, "v1", 4);
    assert_eq!(c.update_state(), UpdateState::Completed);
    assert!(c.plan().steps.is_empty());
}

#[test]
fn a_global_service_is_updated_node_by_node_and_a_paused_node_keeps_what_it_has() {
    let mut global = spec(ServiceMode::Global);
    global.update = update_config(1);
    let mut c = Cluster::new(3, global);
    c.settle();
    c.set_availability(0, types::Availability::Pause);
    c.update(to("v2"));
    c.run(20 * SECOND);
    assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
    assert_eq!(c.update_state(), UpdateState::Completed);
    let images = c.images_running();
    let old = images.values().filter(|i| *i == "v1").count();
    assert_eq!((images.len(), old), (3, 1));
}

#[test]
fn a_node_that_takes_tasks_again_is_brought_up_to_date_and_nothing_else_is_touched() {
    for failure_action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut global = spec(ServiceMode::Global);
        global.update = Some(UpdateConfig { failure_action, ..update_config(1).unwrap() });
        let mut c = Cluster::new(3, global);
        c.settle();
        c.set_availability(0, Availability::Pause);
        c.update(to("v2"));
        c.run(20 * SECOND);
        assert_eq!(c.update_state(), UpdateState::Completed);
        let created = c.created().len();
        c.agents.set_behaviour("v2", Behaviour::Missing);
        c.set_availability(0, Availability::Active);
        c.run(20 * SECOND);
        assert_eq!((c.count_running("v1"), c.count_running("v2")), (1, 2));
        assert_eq!(c.update_state(), UpdateState::Completed);
        let tried = c.created().len() - created;
        assert!((2..10).contains(&tried), "{tried} in 20 seconds");
        c.agents.set_behaviour("v2", Behaviour::Runs);
        c.run(120 * SECOND);
        all_run(&c, "v2", 3);
        assert_eq!(c.update_state(), UpdateState::Completed);
    }
}

#[test]
fn nodes_that_take_tasks_again_are_brought_up_to_date_one_after_another() {
    let mut global = spec(ServiceMode::Global);
    global.update = update_config(1);
    let mut c = Cluster::new(3, global);
    c.settle();
    (0..2).for_each(|at| c.set_availability(at, Availability::Pause));
    c.update(to("v2"));
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    c.agents.set_behaviour("v2", Behaviour::Slow);
    (0..2).for_each(|at| c.set_availability(at, Availability::Active));
    c.run(20 * SECOND);
    let preparing = |c: &Cluster| c.in_state(TaskState::Preparing).len();
    assert_eq!((preparing(&c), c.leader.monitor.slots_in_flight_max), (1, 1));
    c.now = c.now.plus(PLACED_DEADLINE);
    c.run(SECOND);
    assert_eq!(preparing(&c), 2, "the second one waits no longer");
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn update_waits_for_long_stop_grace_periods() {
    let mut spec = replicated(2);
    spec.update = update_config(1);
    let container = spec.task.container_mut().unwrap();
    container.stop_grace_period = Some(Duration::from_secs(1_800));
    spec.task.placement.get_or_insert_default().max_replicas = 1;
    let mut c = Cluster::new(2, spec);
    c.leader.placer.tasks_per_node = Some(1);
    c.settle();
    c.agents.timing.stop = Duration::from_secs(900);
    c.update(|s| s.task.container_mut().unwrap().image = "v2".to_owned());
    for _ in 0..25 {
        c.now = c.now.plus(100 * SECOND);
        c.settle();
    }
    all_run(&c, "v2", 2);
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn rollback_keeps_longer_grace_period_of_stopping_task() {
    let mut c = Cluster::new(1, replicated(1));
    c.run(30 * SECOND);
    let old = c.running()[0].id;
    c.agents.timing.stop = 200 * SECOND;
    c.update(|s| s.task.container_mut().unwrap().stop_grace_period = Some(300 * SECOND));
    c.run(10 * SECOND);
    // The successor has not started, and ends at once.
    c.agents.timing.stop = Duration::ZERO;
    c.roll_back();
    c.run(150 * SECOND);
    assert!(matches!(c.in_state(TaskState::Running)[..], [only] if only.id == old));
    c.run(100 * SECOND);
    assert!(matches!(c.running()[..], [new] if new.id != old));
}

#[test]
fn a_slot_whose_new_task_lost_its_node_stays_in_flight_however_little_history_is_kept() {
    let mut spec = replicated(6);
    spec.update = update_config(2);
    let mut c = Cluster::new(4, spec);
    c.set_history(0);
    c.settle();
    for image in ["v1", "v2"] {
        c.agents.set_behaviour(image, Behaviour::Slow);
    }
    c.update(to("v2"));
    c.settle();
    c.set_node_state(1, NodeState::Down);
    c.settle();
    c.set_availability(3, Availability::Pause);
    c.set_node_state(0, NodeState::Down);
    c.settle();
    c.set_availability(2, Availability::Drain);
    c.settle();
    assert_eq!(c.leader.monitor.slots_in_flight_max, 2);
}

#[test]
fn a_node_lost_during_an_update_does_not_stop_it() {
    let mut c = service(6, |_| {});
    c.update(to("v2"));
    c.run(Duration::from_millis(100));
    c.set_node_state(1, NodeState::Down);
    c.run(60 * SECOND);
    all_run(&c, "v2", 6);
    assert!(c.in_state(TaskState::Pending).is_empty());
}

#[test]
fn an_update_that_may_fail_waits_past_its_deadline_without_spinning() {
    let mut c = service(2, |u| u.failure_action = FailureAction::Continue);
    c.leader.placer.full = true;
    c.update(to("v2"));
    c.run(Duration::from_secs(700));
    assert_eq!(c.update_state(), UpdateState::Updating);
    c.leader.placer.full = false;
    c.run(10 * SECOND);
    all_run(&c, "v2", 2);
}

#[test]
fn manual_rollback_respects_parallelism() {
    let mut c = service(3, |_| {});
    c.update(to("v2"));
    c.run(10 * SECOND);
    c.roll_back();
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    all_run(&c, "v1", 3);
    assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
}

/// The first new task is stopped by a drain, so the slot is in flight until the next one runs.
#[test]
fn a_slot_whose_new_task_was_stopped_before_it_ran_is_still_in_flight() {
    for leaders in [false, true] {
        let mut c = service(4, |_| {});
        c.agents.set_behaviour("v2", Behaviour::Slow);
        c.update(to("v2"));
        c.settle();
        let first = c.tasks().into_iter().find(|t| t.spec_version != Some(0));
        let node = first.unwrap().node_id;
        let at = c.nodes.iter().position(|n| Some(*n) == node).unwrap();
        c.leader.placer.full = true;
        c.set_availability(at, types::Availability::Drain);
        for _ in 0..20 {
            c.run(SECOND);
            if leaders {
                c.change_leader();
            }
        }
        assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
        c.leader.placer.full = false;
        c.agents.set_behaviour("v2", Behaviour::Runs);
        c.run(60 * SECOND);
        assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
        assert_eq!(c.update_state(), UpdateState::Completed);
    }
}

#[test]
fn monitors_successor_of_task_stopped_before_running() {
    let mut c = service(4, |_| {});
    c.agents.set_behaviour("bad", Behaviour::Slow);
    c.update(to("bad"));
    c.settle();
    let first = c.tasks().into_iter().find(|t| t.spec_version != Some(0));
    let node = first.unwrap().node_id;
    let at = c.nodes.iter().position(|n| Some(*n) == node).unwrap();
    c.set_availability(at, types::Availability::Drain);
    c.settle();
    c.agents.set_behaviour("bad", Behaviour::Crashes);
    c.run(10 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
}

#[test]
fn unschedulable_replica_does_not_block_update() {
    for (action, leaders) in [
        (FailureAction::Pause, false),
        (FailureAction::Rollback, true),
        (FailureAction::Continue, false),
    ] {
        let mut spec = replicated(3);
        spec.update = Some(UpdateConfig { failure_action: action, ..update_config(1).unwrap() });
        spec.task.placement.get_or_insert_default().max_replicas = 1;
        let mut c = Cluster::new(3, spec);
        c.agents.timing.stop = SECOND;
        c.leader.placer.tasks_per_node = Some(1);
        c.settle();
        c.update(|s| s.mode = ServiceMode::Replicated { replicas: 4 });
        c.run(20 * SECOND);
        assert_eq!(c.running().len(), 3);
        c.update(to("v2"));
        for _ in 0..40 {
            c.run(SECOND);
            if leaders {
                c.change_leader();
            }
        }
        all_run(&c, "v2", 3);
        assert_eq!(c.update_state(), UpdateState::Completed);
        assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
        let waiting = c.in_state(TaskState::Pending);
        assert_eq!(waiting.len(), 1);
        assert_eq!(waiting[0].service_spec, c.get().spec);
        // The placer has no room for a standby beside its predecessor, so each is created twice.
        assert_eq!(c.created().len(), 8 + 3, "one for each slot and update");
        c.run(Duration::from_secs(700));
        assert_eq!(c.update_state(), UpdateState::Completed);
        c.leader.placer.tasks_per_node = Some(2);
        c.run(10 * SECOND);
        all_run(&c, "v2", 4);
    }
}

#[test]
fn resuming_resets_the_progress_deadline() {
    let mut c = service(2, |_| {});
    c.leader.placer.full = true;
    c.update(to("v2"));
    c.run(Duration::from_secs(610));
    assert_eq!(c.update_state(), UpdateState::Paused);
    c.update(|_| {});
    c.run(Duration::from_secs(590));
    assert_eq!(c.update_state(), UpdateState::Updating);
    c.leader.placer.full = false;
    c.run(30 * SECOND);
    all_run(&c, "v2", 2);
}

#[test]
fn the_progress_deadline_of_the_service_replaces_the_default() {
    for (deadline, paused_after, going_after) in [(30, 31, 29), (1_200, 1_201, 1_199)] {
        let mut c = service(2, |_| {});
        c.leader.placer.full = true;
        c.update(|s| {
            set_image(s, "v2");
            s.options.progress_deadline = Some(Duration::from_secs(deadline));
        });
        c.run(Duration::from_secs(going_after));
        assert_eq!(c.update_state(), UpdateState::Updating);
        c.change_leader();
        c.run(Duration::from_secs(paused_after - going_after));
        assert_eq!(c.update_state(), UpdateState::Paused, "{}", c.update_message());
    }
}

#[test]
fn a_progress_deadline_of_zero_waits_for_ever_and_one_that_passes_can_roll_back() {
    let mut c = service(2, |_| {});
    c.leader.placer.full = true;
    c.update(|s| {
        set_image(s, "v2");
        s.options.progress_deadline = Some(Duration::ZERO);
    });
    c.run(Duration::from_secs(5_000));
    assert_eq!(c.update_state(), UpdateState::Updating);

    let mut c = service(2, |u| u.failure_action = FailureAction::Rollback);
    c.agents.set_behaviour("v2", Behaviour::Slow);
    c.update(|s| {
        set_image(s, "v2");
        s.options.progress_deadline = Some(Duration::from_secs(20));
    });
    c.run(Duration::from_secs(22));
    assert!(c.update_message().contains("did not run within 20 seconds, it is preparing"));
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    all_run(&c, "v1", 2);
}

#[test]
fn start_first_update_continues_after_drain_and_reactivation() {
    let mut spec = replicated(2);
    let mut config = update_config(2).unwrap();
    config.order = UpdateOrder::StartFirst;
    spec.update = Some(config);
    spec.rollback = spec.update;
    let mut c = Cluster::new(4, spec);
    c.set_history(0);
    c.settle();
    c.set_availability(1, types::Availability::Pause);
    let failed = c.in_state(TaskState::Running)[0].id;
    c.fail(failed);
    c.settle();
    c.update(to("v3"));
    c.settle();
    for image in ["v0", "v1", "v3"] {
        c.agents.set_behaviour(image, Behaviour::Slow);
    }
    c.settle();
    c.update(to("v0"));
    c.settle();
    c.set_availability(0, types::Availability::Drain);
    c.settle();
    for image in ["v0", "v1", "v3"] {
        c.agents.set_behaviour(image, Behaviour::Runs);
    }
    c.set_availability(0, types::Availability::Active);
    c.set_availability(1, types::Availability::Active);
    c.run(60 * SECOND);
    all_run(&c, "v0", 2);
    assert_eq!(c.update_state(), UpdateState::Completed);
}

/// Found by the simulator.
#[test]
fn an_update_ends_although_its_tasks_were_stopped_and_may_not_be_replaced() {
    for action in [FailureAction::Continue, FailureAction::Pause] {
        let mut c = service(1, |u| u.failure_action = action);
        c.agents.set_behaviour("v2", Behaviour::Slow);
        c.update(|s| {
            s.task.restart = restart(RestartCondition::None, 0);
            set_image(s, "v2");
        });
        c.settle();
        for at in 0..3 {
            c.set_availability(at, types::Availability::Drain);
        }
        c.run(60 * SECOND);
        assert_eq!(c.update_state(), UpdateState::Completed, "{action:?}");
    }
}

#[test]
fn alternating_updates_reach_every_slot() {
    let mut spec = spec(ServiceMode::Global);
    let mut config = update_config(2).unwrap();
    config.order = UpdateOrder::StartFirst;
    spec.update = Some(config);
    spec.rollback = spec.update;
    spec.task.restart = restart(RestartCondition::Any, 0);
    let mut c = Cluster::new(4, spec);
    c.set_history(0);
    c.settle();
    c.update(to("v0"));
    c.settle();
    for image in ["v0", "v1", "v2"] {
        c.agents.set_behaviour(image, Behaviour::Missing);
    }
    c.settle();
    let failed = c.in_state(TaskState::Running)[0].id;
    c.fail(failed);
    c.settle();
    for image in ["v2", "v0", "v2"] {
        c.update(to(image));
        c.settle();
    }
    for image in ["v0", "v1", "v2"] {
        c.agents.set_behaviour(image, Behaviour::Runs);
    }
    if c.update_state() == UpdateState::Paused {
        c.update(|_| {});
    }
    c.run(60 * SECOND);
    all_run(&c, "v2", 4);
}

/// A task that ends early is first restarted with its old spec, which defers the slot's update.
#[test]
fn rollback_continues_when_all_outdated_tasks_fail() {
    let mut c = service(6, |u| u.parallelism = 2);
    c.update(to("v2"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    c.roll_back();
    let begin = c.plan();
    c.apply(begin.steps);
    let ids: Vec<_> = c.running().iter().map(|t| t.id).collect();
    ids.into_iter().for_each(|id| c.fail(id));
    for _ in 0..60 {
        c.run(SECOND);
        let over = c.update_state() == UpdateState::RollbackCompleted;
        let back = c.images_running().values().filter(|i| *i == "v1").count();
        assert!(!over || back == 6, "over with {back} of 6 slots");
    }
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
}

/// The old tasks end while their replacements are starting, and a rollback makes the old spec
/// current. The replacements must still be rolled back one slot at a time.
#[test]
fn rollback_respects_parallelism_when_only_replacements_remain() {
    let mut c = service(2, |u| {
        u.parallelism = 2;
        u.order = UpdateOrder::StartFirst;
    });
    c.expect_overlap();
    let at_once = RestartPolicy { delay: Some(Duration::ZERO), ..RestartPolicy::default() };
    c.update(|s| s.task.restart = Some(at_once));
    c.run(10 * SECOND);
    c.agents.set_behaviour("v2", Behaviour::Slow);
    c.update(to("v2"));
    c.settle();
    let old: Vec<_> = c.running().iter().map(|t| t.id).collect();
    assert_eq!((old.len(), c.in_state(TaskState::Preparing).len()), (2, 2));
    c.roll_back();
    old.into_iter().for_each(|id| c.fail(id));
    let before = c.created().len();
    for _ in 0..3 {
        let plan = c.plan();
        c.apply(plan.steps);
        assert!(c.created().len() <= before + 1, "no agent has run anything");
    }
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::RollbackCompleted);
    all_run(&c, "v1", 2);
}

/// After the order changes to stop-first, a failed task is not retried alongside the old one.
#[test]
fn switch_to_stop_first_stops_old_task_before_retry() {
    let mut c = service(1, |u| {
        u.order = UpdateOrder::StartFirst;
        u.failure_action = FailureAction::Continue;
    });
    c.expect_overlap();
    c.agents.set_behaviour("v2", Behaviour::Missing);
    c.update(to("v2"));
    c.settle();
    assert_eq!(c.running().len(), 1);
    c.update(|s| s.update = update_config(1));
    c.now = c.now.plus(10 * SECOND);
    for _ in 0..3 {
        let plan = c.plan();
        c.apply(plan.steps);
        let live = |t: &&&std::sync::Arc<types::Task>| t.desired_state == TaskState::Running;
        assert!(c.tasks().iter().filter(live).count() <= 1);
    }
    c.agents.set_behaviour("v2", Behaviour::Runs);
    c.run(30 * SECOND);
    all_run(&c, "v2", 1);
}

/// Creates a service that uses a config. An update [`to`] another image drops the config.
fn service_with_config(replicas: u64, edit: impl FnOnce(&mut UpdateConfig)) -> (Cluster, ConfigId) {
    let mut c = service(replicas, edit);
    let id = ConfigId::random(&mut c.entropy);
    let config = Config {
        id,
        meta: Meta::default(),
        spec: ConfigSpec { annotations: Annotations::named("site"), ..ConfigSpec::default() },
    };
    c.act(Action::Create(Object::from(config)));
    c.update(|s| {
        let container = s.task.container_mut().unwrap();
        container.configs.push(ConfigReference {
            config_id: id,
            config_name: "site".to_owned(),
            target: ConfigTarget::File(FileTarget::named("site")),
        });
    });
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    (c, id)
}

#[test]
fn an_update_is_not_rolled_back_to_a_spec_whose_config_was_removed() {
    let (mut c, config) = service_with_config(3, |u| {
        u.delay = SECOND;
        u.failure_action = FailureAction::Rollback;
    });
    c.update(to("bad"));
    c.act(Action::Remove(Key::Config(config)));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let message = c.update_message();
    let why = "it cannot be rolled back: config \"site\" was removed from the cluster";
    assert!(message.ends_with(why), "{message}");
    all_run(&c, "v1", 2);
}

/// The config is removed after the rollback is planned, but before it is applied.
#[test]
fn a_rollback_to_a_spec_whose_config_was_removed_meanwhile_replaces_nothing() {
    for action in [FailureAction::Pause, FailureAction::Continue] {
        let (mut c, config) = service_with_config(3, |u| {
            u.delay = SECOND;
            u.failure_action = FailureAction::Rollback;
        });
        c.update(|s| s.rollback.as_mut().unwrap().failure_action = action);
        c.settle();
        c.update(to("bad"));
        let rollback = loop {
            c.now = c.now.plus(Duration::from_millis(1));
            let plan = c.plan();
            let back = |s: &cluster_state::Step| format!("{s:?}").contains("RollbackStarted");
            if plan.steps.iter().any(back) {
                break plan;
            }
            c.apply(plan.steps);
            c.work();
        };
        c.act(Action::Remove(Key::Config(config)));
        c.apply(rollback.steps);
        assert_eq!(c.update_state(), UpdateState::RollbackStarted);
        let asked = |c: &Cluster| {
            let tasks = c.tasks().into_iter();
            tasks.filter(|t| t.service_spec == c.get().spec).count()
        };
        let before = asked(&c);
        c.run(5 * SECOND);
        assert_eq!(c.update_state(), UpdateState::RollbackPaused);
        let why = "rollback paused because config \"site\" was removed from the cluster";
        assert_eq!(c.update_message(), why);
        assert_eq!(asked(&c), before, "{action:?}");
        all_run(&c, "v1", 2);
    }
}

#[test]
fn paused_update_uses_new_spec_when_old_cannot_start() {
    let (mut c, config) = service_with_config(3, |u| u.delay = SECOND);
    c.update(to("bad"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    c.act(Action::Remove(Key::Config(config)));
    c.run(5 * SECOND);
    all_run(&c, "v1", 2);
    c.agents.set_behaviour("bad", Behaviour::Runs);
    let victim = c.running()[0].clone();
    c.fail(victim.id);
    c.run(10 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let images = c.images_running();
    assert_eq!(images.len(), 3);
    assert_eq!(images[&types::SlotKey::of(&victim)], "bad");
    assert!(images.values().any(|i| i == "v1"), "{images:?}");
}

#[test]
fn attempts_of_paused_update_do_not_block_a_drain() {
    let mut c = service(2, |u| u.order = UpdateOrder::StartFirst);
    c.agents.set_behaviour("gone", Behaviour::Missing);
    c.update(|s| {
        set_image(s, "gone");
        s.task.restart = restart(RestartCondition::Any, 1);
    });
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    all_run(&c, "v1", 2);
    for at in 0..2 {
        c.set_availability(at, Availability::Drain);
        c.run(60 * SECOND);
        all_run(&c, "v1", 2);
        assert!(c.running().iter().all(|t| t.node_id != Some(c.nodes[at])));
    }
}

#[test]
fn an_update_does_not_wait_for_a_node_that_was_paused_when_its_new_task_had_stopped() {
    let mut global = spec(ServiceMode::Global);
    global.update =
        Some(UpdateConfig { failure_action: FailureAction::Continue, ..update_config(1).unwrap() });
    let mut c = Cluster::new(3, global);
    c.settle();
    c.agents.set_behaviour("v2", Behaviour::Slow);
    c.update(to("v2"));
    c.run(SECOND);
    let new = c.in_state(TaskState::Preparing)[0].node_id;
    let at = c.nodes.iter().position(|n| Some(*n) == new).unwrap();
    c.set_availability(at, Availability::Drain);
    c.run(SECOND);
    c.set_availability(at, Availability::Pause);
    c.agents.set_behaviour("v2", Behaviour::Runs);
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    all_run(&c, "v2", 2);
}

#[test]
fn drained_task_moves_with_old_spec_after_failed_update() {
    let mut c = service(2, |u| {
        u.order = UpdateOrder::StartFirst;
        u.failure_action = FailureAction::Continue;
    });
    c.agents.set_behaviour("gone", Behaviour::Missing);
    c.update(|s| {
        set_image(s, "gone");
        s.task.restart = restart(RestartCondition::Any, 1);
    });
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    let before = c.created().len();
    // The replacement with the old spec is slow to start.
    c.agents.set_behaviour("v1", Behaviour::Slow);
    c.set_availability(0, Availability::Drain);
    c.run(10 * SECOND);
    c.agents.set_behaviour("v1", Behaviour::Runs);
    c.run(60 * SECOND);
    all_run(&c, "v1", 2);
    assert!(c.running().iter().all(|t| t.node_id != Some(c.nodes[0])));
    let created = c.created().len() - before;
    assert!(created < 10, "{created} tasks");
}

#[test]
fn drained_task_with_unusable_spec_runs_until_new_spec_runs() {
    let (mut c, config) = service_with_config(3, |u| u.order = UpdateOrder::StartFirst);
    c.agents.set_behaviour("gone", Behaviour::Missing);
    c.update(to("gone"));
    c.run(30 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    c.act(Action::Remove(Key::Config(config)));
    all_run(&c, "v1", 3);
    c.set_availability(0, Availability::Drain);
    c.run(5 * SECOND);
    all_run(&c, "v1", 3);
    c.agents.set_behaviour("gone", Behaviour::Runs);
    c.run(60 * SECOND);
    let running = c.running();
    assert_eq!(running.len(), 3);
    assert!(running.iter().all(|t| t.node_id != Some(c.nodes[0])));
}

#[test]
fn drained_task_with_unusable_spec_waits_for_the_update() {
    let (mut c, config) = service_with_config(3, |u| u.order = UpdateOrder::StartFirst);
    c.update(to("v2"));
    c.act(Action::Remove(Key::Config(config)));
    c.set_availability(0, Availability::Drain);
    c.leader.monitor.slots_in_flight_max = 0;
    c.run(60 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Completed);
    all_run(&c, "v2", 3);
    assert_eq!(c.leader.monitor.slots_in_flight_max, 1);
    assert!(c.running().iter().all(|t| t.node_id != Some(c.nodes[0])));
}

#[test]
fn task_preempted_during_paused_update_keeps_its_spec() {
    let mut c = service(4, |_| {});
    c.update(to("bad"));
    c.run(20 * SECOND);
    assert_eq!(c.update_state(), UpdateState::Paused);
    let count = c.running().len();
    all_run(&c, "v1", count);
    c.preempt(c.running()[0].id);
    c.run(20 * SECOND);
    all_run(&c, "v1", count);
}

#[test]
fn update_identifies_its_tasks_despite_a_lagging_clock() {
    let mut c = service(2, |_| {});
    c.run(10 * SECOND);
    let earlier: Vec<_> = c.tasks().iter().map(|t| t.id).collect();
    c.now = c.now.minus(60 * SECOND);
    c.update(to("v2"));
    c.settle();
    assert!(c.tasks().len() > earlier.len());
    let update = crate::update_number::UpdateNumber::of(c.get());
    for task in c.tasks() {
        assert_eq!(update.has_created(task), !earlier.contains(&task.id));
    }
}
