//! Drills, and what they leave alone.

use std::time::Duration;

use access::Principal;
use cluster_state::Action;
use test_cluster::{Behaviour, Timing};
use types::clock::ClockLead;
use types::container::{Healthcheck, Mount};
use types::copies::{
    DRILL_COMMAND_LABEL, DRILL_LABEL, NO_DRILL_LABEL, NO_ROOM, drill_probes, is_copy,
};
use types::message::{STARTED_WITH_PROOF, UNHEALTHY, WAITS_FOR_PORT};
use types::task::{RestartCondition, RestartPolicy};
use types::{Cluster, NodeState, ServiceSpec, TaskState, TaskStatus, backup, image_volume};
use wire::swarm::v1 as pb;

use super::{World, reserving, spec};

/// Returns a service of `shop` without a volume, with this restart condition.
fn restarting(name: &str, condition: RestartCondition) -> ServiceSpec {
    let mut spec = spec("shop", name, "");
    spec.task.restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
    spec
}

impl World {
    /// Reports that the task of a service has exited with 0.
    fn exit_with_success(&mut self, service: &str) {
        assert!(self.is_running(service));
        let id = self.cluster.service(service).unwrap().id;
        let task = self.state().tasks().of_service(id).next().unwrap().clone();
        let report =
            test_cluster::status_report(&task, TaskState::Complete, None, self.cluster.now);
        self.cluster.act(report).unwrap();
        self.run(1);
    }

    /// Reports a change of the status of a service's task.
    fn report(&mut self, service: &str, change: impl FnOnce(&mut TaskStatus)) {
        let id = self.cluster.service(service).unwrap().id;
        let task = self.state().tasks().of_service(id).next().unwrap().clone();
        let mut status = Box::new(task.status.clone());
        change(&mut status);
        self.cluster.act(Action::Report { task: task.id, status }).unwrap();
    }

    fn start_drill(&mut self) -> Result<pb::DrillStatus, String> {
        let admin = &Principal::Unrestricted;
        let started =
            self.cluster.write(|draft, entropy| crate::start_drill(draft, "shop", admin, entropy));
        started.map_err(|error| error.to_string())
    }

    fn drill(&self) -> pb::DrillStatus {
        crate::drills(self.state()).pop().unwrap()
    }

    fn run_until_phase(&mut self, phase: &str) -> pb::DrillStatus {
        for _ in 0..300 {
            if self.drill().phase == phase {
                return self.drill();
            }
            self.run(1);
        }
        panic!("the drill is not {phase}: {:?}", self.drill());
    }

    fn whole_drill(&mut self) -> pb::DrillStatus {
        self.start_drill().unwrap();
        self.run_until_phase("ended")
    }
}

#[test]
fn a_drill_runs_an_isolated_copy_and_leaves_only_its_result() {
    let mut world = World::new();
    let mut web = spec("shop", "web", "");
    web.options.depends_on = vec!["shop_db".parse().unwrap()];
    world.create(web);
    let before = world.cluster.service("shop_db").unwrap().clone();

    world.start_drill().unwrap();
    world.run_until_phase("starting");
    for name in ["drill-shop_1-db", "drill-shop_1-web"] {
        let copy = &world.cluster.service(name).unwrap().spec;
        let [attachment] = copy.attachments() else { panic!("{name} is on the engine's bridge") };
        assert!(world.state().attached_network(&attachment.target).unwrap().spec.internal);
        assert!(volume_claims::named_volumes(copy).all(|m| m.source == "drill-shop_1-data"));
    }

    let drill = world.run_until_phase("ended");
    assert_eq!((drill.verdict.as_str(), drill.failure.as_str()), ("passed", ""));
    assert!(drill.last_pass_ns > 0 && drill.restore_millis > 0, "{drill:?}");
    assert_eq!(
        (world.services(), world.volumes()),
        (vec!["shop_db", "shop_web"], vec!["shop_data"])
    );
    assert!(world.state().networks().is_empty() && world.state().claims().len() == 1);
    assert_eq!(*world.cluster.service("shop_db").unwrap(), before);
}

#[test]
fn the_command_decides_and_a_later_pass_ends_the_failure() {
    let mut world = World::new();
    world.label(DRILL_COMMAND_LABEL, "test -s /data/orders");

    for (number, end, verdict) in
        [(1, TaskState::Failed, "failed"), (2, TaskState::Complete, "passed")]
    {
        world.start_drill().unwrap();
        world.run_until_phase("checking");
        world.run(5);
        assert_eq!(world.drill().verdict, "", "the command still runs");

        let job = world.cluster.service(&format!("drill-shop_{number}-x_command")).unwrap().id;
        let task = world.state().tasks().of_service(job).next().unwrap().clone();
        let report = test_cluster::status_report(&task, end, None, world.cluster.now);
        world.cluster.act(report).unwrap();

        let drill = world.run_until_phase("ended");
        assert_eq!(drill.verdict, verdict);
        assert_eq!(drill.failure.contains("the command"), verdict == "failed", "{drill:?}");
    }
}

#[test]
fn a_command_that_the_project_has_dropped_does_not_run() {
    let mut world = World::new();
    world.label(DRILL_LABEL, "service=db");
    world.label(DRILL_COMMAND_LABEL, "false");
    world.run(1);

    // A later deploy has named only this service.
    let mut web = spec("shop", "web", "");
    web.annotations.labels.insert(DRILL_LABEL.into(), "timeout=600".into());
    world.create(web);

    assert_eq!(world.whole_drill().verdict, "passed");
}

#[test]
fn a_service_that_keeps_exiting_fails_the_drill() {
    let mut world = World::new();
    world.cluster.agents.set_behaviour("db:1", Behaviour::Crashes);

    let drill = world.whole_drill();
    assert!(drill.failure.starts_with("service db has "), "{drill:?}");
    assert_eq!(drill.last_pass_ns, 0);
}

#[test]
fn a_volume_without_a_backup_is_refused_unless_it_declines_one() {
    let mut world = World::new();
    world.create(spec("shop", "cache", "shop_cache"));
    assert!(world.start_drill().unwrap_err().contains("volume \"shop_cache\" has no backup"));

    let mut world = World::new();
    let mut cache = spec("shop", "cache", "shop_cache");
    let mount = &mut cache.task.container_mut().unwrap().mounts[0];
    mount.volume.as_mut().unwrap().labels.insert(backup::label::TARGET.into(), String::new());
    world.create(cache);
    assert_eq!(world.whole_drill().verdict, "passed");
    assert_eq!(world.volumes(), ["shop_cache", "shop_data"]);
}

#[test]
fn an_image_volume_inside_a_volume_is_restored_too() {
    let mut world = World::new();
    let mut postgres = spec("shop", "pg", "shop_pg");
    let labels = &mut postgres.task.container_mut().unwrap().labels;
    labels.insert(image_volume::LABEL.into(), "true".into());
    world.create(postgres);
    let inner = image_volume::name("shop_pg", 1, "/data/pgdata");
    let home = world.home("shop_pg");
    world.disks.get_mut(&home).unwrap().insert(inner.clone());
    world.run(3);

    world.back_up("shop_pg");
    assert!(world.start_drill().unwrap_err().contains("/data/pgdata of service \"shop_pg\""));

    world.back_up(&inner);
    world.start_drill().unwrap();
    world.run_until_phase("starting");
    let copy = image_volume::name("drill-shop_1-pg", 1, "/data/pgdata");
    assert!(world.volumes().contains(&copy.as_str()), "{:?}", world.volumes());

    assert_eq!(world.run_until_phase("ended").verdict, "passed");
    assert_eq!(world.volumes(), ["shop_data", "shop_pg", inner.as_str()]);
}

#[test]
fn a_service_that_reaches_its_node_is_refused_unless_it_is_left_out() {
    for is_left_out in [false, true] {
        let mut world = World::new();
        let mut agent = spec("shop", "agent", "");
        let source = "/var/run/docker.sock".to_owned();
        let socket = Mount { target: source.clone(), source, ..Mount::default() };
        agent.task.container_mut().unwrap().mounts.push(socket);
        if is_left_out {
            agent.annotations.labels.insert(NO_DRILL_LABEL.into(), "true".into());
        }
        world.create(agent);

        match world.start_drill() {
            Ok(_) => assert!(is_left_out),
            Err(why) => assert!(!is_left_out && why.contains("\"shop_agent\""), "{why}"),
        }
    }
}

#[test]
fn a_failed_restore_fails_the_drill_but_a_full_disk_skips_it() {
    for (error, verdict) in [("s3:http://secret.example is gone", "failed"), (NO_ROOM, "skipped")] {
        let mut world = World::new();
        world.restore_error = Some(error);

        let drill = world.whole_drill();
        assert_eq!(drill.verdict, verdict);
        assert!(!drill.message.contains("secret.example"), "{drill:?}");
        assert_eq!(world.services(), ["shop_db"]);
    }
}

#[test]
fn a_drill_whose_node_dies_fails_and_is_not_in_the_way_of_the_next() {
    let mut world = World::new();
    world.start_drill().unwrap();
    world.run_until_phase("starting");

    let node = world.home("drill-shop_1-data");
    world.set_node_state(node, NodeState::Down);
    assert!(world.run_until_phase("ended").failure.contains("is down"));
    let to_recover = volume_operations::Copies::of(world.state()).on(node);
    assert!(to_recover.iter().map(|copy| &copy.volume).eq(["shop_data"]), "{to_recover:?}");
    assert_eq!(world.whole_drill().verdict, "passed");
    assert_eq!(world.volumes(), ["drill-shop_1-data", "shop_data"]);

    world.set_node_state(node, NodeState::Ready);
    world.run(5);
    assert_eq!(world.volumes(), ["shop_data"]);
    assert_eq!(world.state().claims().len(), 1);
}

#[test]
fn no_copy_goes_to_a_node_of_an_earlier_release() {
    let mut world = World::new();
    world.create(spec("shop", "web", ""));
    let old = world.home("shop_data");
    world.bar_copies(old);

    world.start_drill().unwrap();
    world.run_until_phase("checking");
    assert!(!world.state().tasks().on_node(old).any(|task| is_copy(&task.service_spec)));
    let other = world.home("drill-shop_1-data");
    assert_ne!(other, old);
    assert_eq!(world.run_until_phase("ended").verdict, "passed");

    world.bar_copies(other);
    let drill = world.whole_drill();
    assert_eq!(drill.verdict, "skipped");
    assert_eq!(world.volumes(), ["shop_data"]);
}

#[test]
fn the_schedule_starts_a_drill_and_reports_one_that_cannot_start() {
    let mut world = World::new();
    world.label(DRILL_LABEL, "cron=2 8 * * *");
    world.run(60);
    assert_eq!(world.drill().number, 0);
    world.run(120);
    assert_eq!((world.drill().number, world.drill().verdict.as_str()), (1, "passed"));

    let mut world = World::new();
    world.create(spec("drill-shop", "real", ""));
    world.label(DRILL_LABEL, "cron=2 8 * * *");
    world.run(180);
    assert!(world.drill().failure.contains("is taken by service"), "{:?}", world.drill());
    assert_eq!(world.services(), ["drill-shop_real", "shop_db"]);
}

#[test]
fn a_drill_does_not_pass_without_a_service_that_was_removed() {
    let mut world = World::new();
    world.create(spec("shop", "web", ""));
    world.start_drill().unwrap();
    world.run_until_phase("starting");

    let id = world.cluster.service("drill-shop_1-db").unwrap().id;
    world.cluster.act(Action::Remove(cluster_state::Key::Service(id))).unwrap();
    assert_eq!(world.run_until_phase("ended").verdict, "skipped");
}

#[test]
fn a_drill_passes_although_every_step_has_another_leader() {
    let mut world = World::new();
    world.start_drill().unwrap();
    for _ in 0..60 {
        world.change_leader();
        world.run(1);
    }

    let drill = world.drill();
    assert_eq!((drill.number, drill.phase.as_str()), (1, "ended"));
    assert_eq!(drill.verdict, "passed");
    assert_eq!((world.services(), world.volumes()), (vec!["shop_db"], vec!["shop_data"]));
}

#[test]
fn a_project_that_was_removed_and_deployed_again_can_be_drilled() {
    let mut world = World::new();
    world.whole_drill();
    world.whole_drill();

    let id = world.cluster.service("shop_db").unwrap().id;
    world.cluster.act(Action::Remove(cluster_state::Key::Service(id))).unwrap();
    world.run(5);
    assert!(world.state().stack("drill-shop").is_none());

    world.create(spec("shop", "db", "shop_data"));
    for number in 1..=2 {
        let drill = world.whole_drill();
        assert_eq!((drill.number, drill.verdict.as_str()), (number, "passed"));
    }
}

#[test]
fn an_unhealthy_task_does_not_pass() {
    let mut world = World::new();
    world.label(DRILL_LABEL, "timeout=20");
    world.start_drill().unwrap();
    world.run_until_phase("starting");
    world.run(2);

    // Its replacement would be healthy, and must not decide the drill.
    world.cluster.agents.set_behaviour("db:1", Behaviour::Slow);
    let error = format!("{UNHEALTHY}: password hunter2");
    world.report("drill-shop_1-db", |status| status.err = error.into());
    world.run(12);
    assert!(world.is_running("drill-shop_1-db"), "the leader has kept the unhealthy task");

    let drill = world.run_until_phase("ended");
    assert_eq!(drill.verdict, "failed", "{drill:?}");
    assert!(drill.failure.contains(UNHEALTHY) && !drill.failure.contains("hunter2"), "{drill:?}");
}

#[test]
fn a_copy_must_answer_the_routes_of_its_original_without_having_them() {
    let mut world = World::new();
    world.label(DRILL_LABEL, "timeout=20");
    let mut web = spec("shop", "web", "");
    let route = "shop.example.com:3000,check=/ready".parse().unwrap();
    web.options.routes.insert("site".to_owned(), route);
    web.annotations.labels.insert(DRILL_COMMAND_LABEL.into(), "true".into());
    world.create(web);

    world.start_drill().unwrap();
    world.run_until_phase("checking");
    let copy = &world.cluster.service("drill-shop_1-web").unwrap().spec;
    let [probe] = &drill_probes(copy)[..] else { panic!("{copy:?}") };
    assert_eq!((probe.port, probe.check.as_deref()), (3000, Some("/ready")));
    assert!(copy.options.routes.is_empty());
    assert_eq!(drill_probes(&world.cluster.service("drill-shop_1-x_command").unwrap().spec), []);
    world.run_until_phase("ended");

    let never_starts = Timing { start: Duration::from_secs(3_600), ..Timing::default() };
    world.cluster.agents.set_timing("web:1", never_starts);
    world.start_drill().unwrap();
    world.run_until_phase("starting");
    world.run(2);
    world.report("drill-shop_2-web", |status| {
        status.state = TaskState::Starting;
        status.err = format!("{WAITS_FOR_PORT}3000").into();
    });

    let failure = world.run_until_phase("ended").failure;
    let expected = "after 20 s, service web does not answer (waiting for port 3000)";
    assert!(failure.starts_with(expected), "{failure}");
}

#[test]
fn a_pass_names_the_services_that_have_only_kept_running() {
    let mut world = World::new();
    let mut checked = spec("shop", "checked", "");
    let test = vec!["CMD".to_owned(), "true".to_owned()];
    checked.task.container_mut().unwrap().healthcheck =
        Some(Healthcheck { test, ..Healthcheck::default() });
    world.create(checked);
    world.create(spec("shop", "probed", ""));
    world.create(spec("shop", "worker", ""));

    world.start_drill().unwrap();
    world.run_until_phase("starting");
    world.run(2);
    world.report("drill-shop_1-probed", |status| status.message = STARTED_WITH_PROOF.into());

    let drill = world.run_until_phase("ended");
    assert_eq!((drill.verdict.as_str(), drill.failure.as_str()), ("passed", ""));
    assert!(drill.unproven.starts_with("services db, worker are unproven"), "{drill:?}");
}

#[test]
fn schedules_and_dates_follow_the_wall_clock_while_cluster_time_is_ahead() {
    let mut world = World::new();
    let lead = Duration::from_secs(50 * 3_600);
    let now = world.cluster.now;
    let period = ClockLead { since: super::NOW.minus(lead), measured_at: now, lead };
    let cluster = Cluster::clone(world.state().cluster().unwrap());
    world.cluster.update(Cluster { clock_leads: vec![period], ..cluster }).unwrap();

    // The wall clock shows 06:00.
    let target = types::Target::clone(world.state().target("offsite").unwrap());
    let cron = "1 6 * * *".to_owned();
    world.cluster.update(types::Target { cron, ..target }).unwrap();
    let mut cache = spec("shop", "cache", "shop_cache");
    let options = cache.task.container_mut().unwrap().mounts[0].volume.as_mut().unwrap();
    options.labels.insert(backup::label::TARGET.into(), "offsite".into());
    world.create(cache);
    world.label(DRILL_LABEL, "cron=2 6 * * *");
    world.run(180);

    let minute_of = |nanos| types::Timestamp(nanos).to_string()[..16].to_owned();
    assert_eq!(minute_of(world.drill().last_pass_ns), "2027-01-13T06:02");
    assert_eq!(minute_of(world.drill().backup_time_ns), "2027-01-13T06:01");
    let backups = control::volume::backup::health(world.state(), world.cluster.now.minus(lead));
    let scheduled = backups.iter().find(|backup| backup.volume == "shop_cache").unwrap();
    assert_eq!(minute_of(scheduled.last_success_ns), "2027-01-13T06:01");
}

#[test]
fn the_exit_code_0_passes_only_if_the_original_has_ended_too() {
    for condition in [RestartCondition::OnFailure, RestartCondition::None] {
        for (has_original_ended, verdict) in [(false, "failed"), (true, "passed")] {
            let mut world = World::new();
            world.create(restarting("app", condition));
            if has_original_ended {
                world.exit_with_success("shop_app");
            }

            world.start_drill().unwrap();
            world.run_until_phase("starting");
            world.run(2);
            world.exit_with_success("drill-shop_1-app");

            let drill = world.run_until_phase("ended");
            assert_eq!(drill.verdict, verdict, "{drill:?}");
            let is_blamed = drill.failure.starts_with("service app has exited with code 0");
            assert_eq!(is_blamed, !has_original_ended, "{drill:?}");
        }
    }
}

#[test]
fn a_drill_gives_its_room_to_production_and_is_skipped() {
    let mut world = World::new();
    world.give_cpus(7);
    world.create(reserving(3, spec("shop", "web", "")));
    world.start_drill().unwrap();
    world.run_until_phase("starting");
    world.run(2);
    assert!(world.is_running("drill-shop_1-web"));

    world.create(reserving(3, spec("blog", "web", "")));
    let drill = world.run_until_phase("ended");
    assert_eq!((drill.verdict.as_str(), drill.failure.as_str()), ("skipped", ""));
    assert!(drill.message.contains("needed the room"), "{drill:?}");
    assert!(world.is_running("shop_web") && world.is_running("blog_web"));
}

#[test]
fn a_drill_that_finds_no_room_is_skipped() {
    let mut world = World::new();
    world.give_cpus(4);
    world.create(reserving(3, spec("shop", "web", "")));
    world.label(DRILL_LABEL, "timeout=20");

    let drill = world.whole_drill();
    assert_eq!((drill.verdict.as_str(), drill.failure.as_str()), ("skipped", ""));
    assert_eq!(drill.message, "after 20 s, no node has taken service web");
    assert!(world.is_running("shop_web"));
}

#[test]
fn a_drill_that_is_ended_for_memory_or_disk_is_skipped() {
    use types::message::{NODE_OUT_OF_MEMORY, PROCESS_KILLED, REFUSED_FOR_DISK, STOPPED_FOR_DISK};

    let child_killed = format!("{}: {PROCESS_KILLED}", types::message::non_zero_exit(1));
    for (state, error, verdict) in [
        (TaskState::Failed, NODE_OUT_OF_MEMORY, "skipped"),
        (TaskState::Failed, child_killed.as_str(), "skipped"),
        (TaskState::Failed, STOPPED_FOR_DISK, "skipped"),
        (TaskState::Rejected, REFUSED_FOR_DISK, "skipped"),
        (TaskState::Rejected, types::message::REFUSED_AFTER_FULL_DISK, "skipped"),
        (TaskState::Failed, "task: non-zero exit (137)", "failed"),
    ] {
        let mut world = World::new();
        world.create(restarting("web", RestartCondition::None));
        world.start_drill().unwrap();
        world.run_until_phase("starting");
        world.run(2);

        world.report("drill-shop_1-web", |status| {
            status.state = state;
            status.err = error.into();
        });
        assert_eq!(world.run_until_phase("ended").verdict, verdict, "{error}");
    }
}

#[test]
fn a_copy_leaves_the_node_of_its_source_only_for_one_that_is_known_to_fit() {
    use std::sync::Arc;

    for obstacle in ["none", "directory", "room", "unknown room", "memory", "constraint", "image"] {
        let mut world = World::new();
        let home = world.home("shop_data");
        let other = *world.disks.keys().find(|node| **node != home).unwrap();

        let mut target = types::Target::clone(world.state().target("offsite").unwrap());
        if obstacle != "directory" {
            target.location = "s3:https://s3.example.com/backups".to_owned();
            world.cluster.update(target).unwrap();
        }
        world.change_node(home, |node| {
            Arc::make_mut(node.description.as_mut().unwrap()).resources.memory_bytes = 100;
        });
        world.change_node(other, |node| {
            let description = Arc::make_mut(node.description.as_mut().unwrap());
            description.resources.memory_bytes = if obstacle == "memory" { 49 } else { 50 };
            let room = if obstacle == "room" { "512" } else { "1024" };
            if obstacle != "unknown room" {
                types::EngineLabel::RoomForCopies.set(&mut description.engine.labels, room);
            }
        });

        let mut db = types::Service::clone(world.cluster.service("shop_db").unwrap());
        let task = &mut Arc::make_mut(&mut db.spec).task;
        if obstacle != "image" {
            task.container_mut().unwrap().image = format!("db:1@sha256:{}", "a".repeat(64));
        }
        if obstacle == "constraint" {
            task.placement.get_or_insert_default().constraints.push(format!("node.id=={home}"));
        }
        db.spec_version = db.next_spec_version();
        world.cluster.update(db).unwrap();
        world.run(10);

        world.start_drill().unwrap();
        world.run_until_phase("starting");
        let expected = if obstacle == "none" { other } else { home };
        assert_eq!(world.home("drill-shop_1-data"), expected, "{obstacle}");
    }
}

#[test]
fn the_copy_of_an_encrypted_network_is_encrypted() {
    use types::network::{ENCRYPTED_OPTION, NetworkAttachmentConfig, OVERLAY};

    let mut world = World::new();
    let options = [(ENCRYPTED_OPTION.to_owned(), String::new())].into();
    let driver = Some(types::Driver { name: OVERLAY.to_owned(), options });
    let network =
        types::NetworkSpec { annotations: super::named("shop", "back"), driver, ..<_>::default() };
    let created =
        world.cluster.write(|draft, entropy| control::network::create(draft, network, entropy));
    let target = created.unwrap().id.to_string();
    let mut web = spec("shop", "web", "");
    web.task.networks.push(NetworkAttachmentConfig { target, ..<_>::default() });
    world.create(web);

    world.start_drill().unwrap();
    world.run_until_phase("starting");
    let twin = world.state().networks().by_name("drill-shop_1-back").next().unwrap();
    assert!(twin.spec.is_encrypted() && twin.spec.internal);
}

#[test]
fn only_the_ended_restores_into_deleted_volumes_of_one_drill_are_forgotten() {
    let mut world = World::new();
    let forgotten = |world: &mut World, prefix: &str| {
        let before = world.state().operations().len();
        world.cluster.write(|draft, _| crate::removal::forget_restores(draft, prefix)).unwrap();
        before - world.state().operations().len()
    };

    world.start_drill().unwrap();
    assert_eq!(forgotten(&mut world, "drill-shop_1-"), 0, "the restore is under way");

    world.run_until_phase("starting");
    assert_eq!(forgotten(&mut world, "drill-shop_1-"), 0, "the volume exists");

    world.run_until_phase("ended");
    assert_eq!(forgotten(&mut world, "drill-shop_2-"), 0);
    assert_eq!(forgotten(&mut world, "shop_"), 0);
    assert_eq!(forgotten(&mut world, "drill-shop_1-"), 1);
}

#[test]
fn a_copy_keeps_the_labels_of_its_containers_except_those_that_attract_requests() {
    let mut world = World::new();
    let mut web = spec("shop", "web", "");
    let labels = &mut web.task.container_mut().unwrap().labels;
    labels.extend(["Traefik.enable", "team"].map(|key| (key.to_owned(), "false".to_owned())));
    world.create(web);

    world.start_drill().unwrap();
    world.run_until_phase("starting");

    let copy = &world.cluster.service("drill-shop_1-web").unwrap().spec;
    let labels = &copy.task.container().unwrap().labels;
    assert!(labels.contains_key("team") && !labels.contains_key("Traefik.enable"), "{labels:?}");
}
