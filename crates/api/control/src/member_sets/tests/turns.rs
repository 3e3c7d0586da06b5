//! Who may stop when.

use test_cluster::Behaviour;
use types::Availability::{Active, Drain};
use types::NodeState;
use types::service::{
    EndpointSpec, FailureAction, PortConfig, PublishMode, UpdateConfig, UpdateOrder,
};

use super::*;

#[test]
fn updates_rollbacks_and_restarts_take_one_member_at_a_time() {
    let hasty =
        UpdateConfig { parallelism: 0, order: UpdateOrder::StartFirst, ..UpdateConfig::default() };
    for mut world in both_forms() {
        world.update(|spec| (spec.update, spec.rollback) = (Some(hasty), Some(hasty))).unwrap();
        world.upgrade("db:2");
        assert_eq!((world.run(), world.count("db:2")), (2, 3));

        for service in world.state().clone().services().iter() {
            world.send(ServiceUpdate::roll_back(service)).unwrap();
        }
        assert_eq!((world.run(), world.count("db:1")), (2, 3));

        world.update(|spec| spec.task.force_update += 1).unwrap();
        assert_eq!(world.run(), 2);
        assert!(running(world.state()).iter().all(|task| task.spec().force_update == 1));
        assert_eq!(world.nodes(), world.homes);
    }
}

#[test]
fn a_version_that_crashes_reaches_one_member() {
    let stubborn =
        UpdateConfig { failure_action: FailureAction::Continue, ..UpdateConfig::default() };
    for mut world in both_forms().into_iter().chain([World::with([spec("pair", 2, "true")])]) {
        let others = world.homes.len() - 1;
        world.cluster.agents.set_behaviour("db:bad", Behaviour::Crashes);
        world.update(|spec| spec.update = Some(stubborn)).unwrap();
        world.upgrade("db:bad");
        assert_eq!((world.run(), world.count("db:1")), (others, others));

        world.upgrade("db:2");
        assert_eq!((world.run(), world.count("db:2")), (others, others + 1));
    }
}

#[test]
fn a_second_drain_waits_says_why_and_continues() {
    for mut world in both_forms() {
        world.set(3, Drain);
        world.run();
        world.set(2, Drain);
        assert_eq!(world.run(), 2);

        let request = pb::ListDrainWaitsRequest { node_ids: vec![world.homes[1].to_string()] };
        let waits = crate::member_sets::drain_waits(world.state(), &request, world.cluster.now);
        let node = world.state().node_name(world.homes[2]);
        let why =
            format!("waits to stop db-2, because db-3 is not running (node {node} is drained)");
        assert_has(waits.waits.concat(), &why);

        world.set(3, Active);
        assert_eq!(world.run(), 2);
        assert_eq!(world.nodes(), [world.homes[0], world.homes[2]]);
    }
}

#[test]
fn of_simultaneous_drains_or_evictions_only_one_proceeds() {
    let drain: fn(&mut Node) = |node| node.spec.availability = Drain;
    let retire: fn(&mut Node) =
        |node| node.spec.annotations.labels = [("old".into(), "1".into())].into();
    for edit in [drain, retire] {
        let mut constrained = spec("db", 3, "true");
        constrained.task.placement.get_or_insert_default().constraints =
            vec!["node.labels.old!=1".to_owned()];
        let mut world = World::with([constrained]);

        (1..=3).for_each(|member| world.edit_home(member, edit));
        assert_eq!(world.run(), 2);
    }
}

#[test]
fn an_update_waits_for_a_replica_that_is_away_with_or_without_the_key() {
    let drain: fn(&mut Node) = |node| node.spec.availability = Drain;
    let crash: fn(&mut Node) = |node| node.status.state = NodeState::Down;
    let mut plain = spec("db", 3, "");
    mount(&mut plain).source = "data{{.Task.Slot}}".to_owned();

    for leave in [drain, crash] {
        for mut world in both_forms().into_iter().chain([World::with([plain.clone()])]) {
            world.edit_home(3, leave);
            world.run();
            world.upgrade("db:2");
            assert_eq!((world.run(), world.count("db:1")), (2, 2));

            let state = world.state().clone();
            let mut services = state.services().iter();
            let wait = services
                .find_map(|s| orchestrator::update_wait(world.state(), s, world.cluster.now));
            assert_has(wait.unwrap(), &world.state().node_name(world.homes[2]));

            world.edit_home(3, |node| {
                (node.spec.availability, node.status.state) = (Active, NodeState::Ready)
            });
            assert_eq!((world.run(), world.count("db:2")), (2, 3));
        }
    }
}

#[test]
fn without_the_key_an_update_first_repairs_the_replica_that_only_it_can_bring_back() {
    let mut plain = spec("db", 3, "");
    mount(&mut plain).source = "data{{.Task.Slot}}".to_owned();
    plain.task.placement.get_or_insert_default().constraints = vec!["node.labels.old!=1".into()];
    let mut world = World::with([plain]);
    world.edit_home(3, |node| node.spec.annotations.labels = [("old".into(), "1".into())].into());
    assert_eq!(world.run(), 2);

    world.update(|spec| spec.task.placement = None).unwrap();
    world.upgrade("db:2");
    assert_eq!((world.run(), world.count("db:2")), (2, 3));
}

#[test]
fn an_override_covers_one_purpose_and_one_task() {
    for mut world in both_forms() {
        world.set(3, Drain);
        world.run();
        world.upgrade("db:2");
        world.ignore_members(Scope::Node, world.homes[0]);
        assert_eq!(world.run(), 2);

        for service in world.state().clone().services().iter() {
            world.ignore_members(Scope::Service, service.id);
        }
        assert_eq!((world.run(), world.count("db:2")), (1, 2));

        world.upgrade("db:3");
        world.set(1, Drain);
        assert_eq!((world.run(), world.count("db:2")), (2, 2));
    }
}

#[test]
fn an_unhealthy_member_holds_a_drain_back_and_is_updated_first() {
    for mut world in both_forms() {
        world.make_unhealthy(&running(world.state())[2]);
        world.set(1, Drain);
        assert_eq!(world.run(), 3);

        world.set(1, Active);
        world.upgrade("db:2");
        assert_eq!((world.run(), world.count("db:2")), (2, 3));
        let tasks = running(world.state());
        assert!(tasks.iter().all(|task| task.status.applied_at >= tasks[2].status.applied_at));
    }
}

#[test]
fn a_deploy_repairs_a_set_without_a_majority_one_running_member_at_a_time() {
    for mut world in both_forms() {
        running(world.state()).iter().for_each(|task| world.make_unhealthy(task));
        world.upgrade("db:2");
        assert_eq!((world.run(), world.count("db:2")), (2, 3));

        for member in [1, 2] {
            world.edit_home(member, |node| node.status.state = NodeState::Down);
        }
        world.upgrade("db:3");
        world.run();
        assert_eq!(world.count("db:3"), 1);
    }
}

#[test]
fn every_change_that_replaces_tasks_repairs_members_that_never_become_ready() {
    let repairs: [fn(&mut ServiceSpec); 5] = [
        |spec| spec.task.container_mut().unwrap().env.push("A=1".into()),
        |spec| spec.task.restart = Some(<_>::default()),
        |spec| {
            spec.task.log_driver = Some(types::Driver { name: "local".into(), ..<_>::default() })
        },
        |spec| spec.options.members = "pg".parse().ok(),
        |spec| {
            let port = PortConfig { target_port: 80, ..PortConfig::default() };
            spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
        },
    ];

    for (index, repair) in repairs.into_iter().enumerate() {
        let mut world = World::with([]);
        let timing = world.cluster.agents.timing;
        world.cluster.agents.timing.start = 3600 * SECOND;
        world.create(spec("db", 3, "true")).unwrap();
        world.run();
        let stuck: Vec<_> = world.state().tasks().iter().cloned().collect();
        for task in &stuck {
            let report = status_report(task, TaskState::Starting, None, world.cluster.now);
            world.cluster.act(report).unwrap();
        }

        world.update(repair).unwrap();
        world.cluster.agents.timing = timing;
        world.run();

        let is_left = |task: &Arc<Task>| world.state().tasks().get(task.id).unwrap().is_runnable();
        assert_eq!(stuck.len(), 3);
        assert!(!stuck.iter().any(is_left), "repair {index}");
    }
}

#[test]
fn a_repair_waits_for_a_member_whose_predecessor_has_held_its_port() {
    let port = PortConfig {
        target_port: 80,
        published_port: 80,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
    let mut world = World::with([ServiceSpec { endpoint, ..spec("db", 3, "true") }]);

    running(world.state()).iter().for_each(|task| world.make_unhealthy(task));
    world.update(|spec| spec.task.force_update += 1).unwrap();
    assert_eq!(world.run(), 2);
}

#[test]
fn a_version_that_fails_late_does_not_reach_the_last_member() {
    for mut world in both_forms() {
        world.upgrade("db:2");
        let upgraded = |state: &State| {
            let mut tasks = running(state);
            tasks.retain(|task| task.spec().container().unwrap().image == "db:2");
            tasks
        };
        world.cluster.run_until(|state| upgraded(state).len() == 2).unwrap();

        upgraded(world.state()).iter().for_each(|task| world.make_unhealthy(task));
        assert_eq!((world.run(), world.count("db:1")), (3, 1));
    }
}
