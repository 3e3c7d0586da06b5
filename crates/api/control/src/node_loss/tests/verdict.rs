//! Whether a project survives the loss of any one machine.

use types::options::Dependency;
use types::replication::GroupPhase;

use super::replication::{report_error, world as replicated};
use super::what_if::{managers, routed};
use super::*;
use crate::node_loss::what_if::predict;

const THREE: &[bool] = &[true; 3];

fn obstacles(world: &World, stack: &str, reachable: &[bool]) -> Vec<pb::SurvivalObstacle> {
    let request = pb::WhatIfRequest { stack: stack.to_owned(), worst_only: true, ..<_>::default() };
    let answer = predict(&world.state, &managers(reachable), &request, NOW).unwrap();
    answer.verdict.unwrap().obstacles
}

fn problems(world: &World, reachable: &[bool]) -> Vec<String> {
    obstacles(world, "", reachable).into_iter().map(|obstacle| obstacle.problem).collect()
}

#[test]
fn a_paired_volume_and_a_service_without_data_survive() {
    let mut world = replicated(GroupPhase::Paired, &["data"]);
    world.deploy_on(3, service("web", &[]));
    assert_eq!(obstacles(&world, "", THREE), []);
}

#[test]
fn one_writer_on_shared_storage_waits_and_the_remedy_names_the_key() {
    for is_allowed in [false, true] {
        let mut app = service("app", &["nas"]);
        let mount = &mut app.task.container_mut().unwrap().mounts[0];
        let labels = &mut mount.volume.get_or_insert_default().labels;
        labels.insert(types::claim::COPIES_LABEL.to_owned(), "shared".to_owned());
        if is_allowed {
            labels.insert(types::claim::EXCLUSIVE_LABEL.to_owned(), "false".to_owned());
        }
        let mut world = World::new();
        world.deploy_on(2, app);

        let found = obstacles(&world, "", THREE);
        assert_eq!(found.len(), usize::from(!is_allowed), "{found:?}");
        for obstacle in found {
            assert_eq!(obstacle.problem, "if n2 fails, service app waits for volume nas");
            assert!(obstacle.remedy.contains("`x-exclusive: false`"), "{}", obstacle.remedy);
        }
    }
}

#[test]
fn each_cause_is_listed_once_and_the_lack_of_a_quorum_hides_none() {
    let mut world = World::new();
    world.enable_ingress(&[]);
    world.deploy_on(2, service("db", &["data", "logs"]));
    world.back_up("logs", 1);
    world.deploy_on(3, routed(service("web", &[]), Some("db")));
    world.deploy(constrained(service("bound", &[]), "node.hostname==n1"));

    let found = problems(&world, &[true, true]);
    let expected = [
        "if n2 fails, volume data has no other copy and no backup",
        "if n2 fails, volume logs has no other copy",
        "if n1 or n2 fails, the cluster loses its quorum",
        "if n1 fails, service bound has no room",
        "name web.test fails with the node that it points at",
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    assert!(
        found.iter().zip(expected).all(|(found, start)| found.starts_with(start)),
        "{found:#?}"
    );
    assert!(obstacles(&world, "", &[true, true]).iter().all(|one| !one.remedy.is_empty()));
}

#[test]
fn a_project_is_not_blamed_for_its_neighbors() {
    let mut world = World::new();
    world.enable_ingress(&[]);
    world.deploy_on(2, routed(service("wiki", &["pages"]), None));
    let mut blog = service("blog_web", &[]);
    blog.annotations.labels.insert(types::naming::STACK_LABEL.to_owned(), "blog".to_owned());
    world.deploy_on(2, blog);

    assert_eq!(obstacles(&world, "blog", THREE), []);
    assert_eq!(problems(&world, THREE).len(), 2);
}

#[test]
fn replication_that_would_not_help_is_an_obstacle() {
    let mut lacks_image = replicated(GroupPhase::Paired, &["data"]);
    report_error(&mut lacks_image, 2, "cannot get the image of a task");

    for (world, cause) in [
        (replicated(GroupPhase::Syncing, &["data"]), "it has one current copy"),
        (replicated(GroupPhase::Creating, &["data"]), "still being created"),
        (replicated(GroupPhase::Paired, &["data", "logs"]), "also need volume \"logs\""),
        (lacks_image, "its standby n2 reports: cannot get the image"),
    ] {
        let first = obstacles(&world, "", THREE).remove(0);
        assert!(first.breaks_replication && first.problem.contains(cause), "{first:?}");
    }
}

#[test]
fn a_standby_without_room_is_an_obstacle() {
    let db = reserving(service("db", &["data"]), 2);
    let mut world = super::replication::world_with(GroupPhase::Paired, db);
    world.deploy_on(2, reserving(service("filler", &[]), 3));

    let found = problems(&world, THREE);
    assert!(
        found.len() == 1 && found[0].starts_with("if n1 fails, service db has no room"),
        "{found:?}"
    );
}

#[test]
fn an_image_that_is_never_pulled_must_run_on_a_second_node() {
    let local = |replicas| {
        let mut spec = service("web", &[]);
        spec.mode = ServiceMode::Replicated { replicas };
        let labels = &mut spec.task.container_mut().unwrap().labels;
        labels.insert(run_options::label("pull"), "never".to_owned());
        spec
    };

    for (replicas, count) in [(1, 1), (3, 0)] {
        let mut world = World::new();
        world.deploy(local(replicas));
        let found = problems(&world, THREE);
        assert_eq!(found.iter().filter(|one| one.contains("needs image app")).count(), count);
        assert_eq!(found.len(), count);
    }
}

#[test]
fn data_on_a_node_that_is_down_does_not_count_as_safe() {
    let mut world = World::new();
    world.deploy_on(3, service("db", &["data"]));
    world.set(3, NodeState::Down);
    assert_eq!(problems(&world, &[true; 5]), ["volume data is only on n3, which is down"]);
}

#[test]
fn a_manager_that_cannot_store_its_log_counts_as_missing() {
    let mut managers = managers(THREE);
    managers.not_storing.insert(id(2));

    let answer = predict(&World::new().state, &managers, &<_>::default(), NOW).unwrap();

    let found = answer.verdict.unwrap().obstacles;
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0].problem, "if n1 or n3 fails, the cluster loses its quorum");
    assert!(found[0].remedy.starts_with("manager n2 cannot store its log"), "{found:?}");
}

#[test]
fn a_full_disk_is_an_obstacle_on_the_standby_only() {
    for (node, count) in [(1, 0), (2, 1), (3, 0)] {
        let mut world = replicated(GroupPhase::Paired, &["data"]);
        world.change(node, |node| {
            let description = Arc::make_mut(node.description.as_mut().unwrap());
            types::EngineLabel::FullEngineDisks.set(&mut description.engine.labels, "/ is short");
        });

        let found = problems(&world, THREE);
        assert_eq!(found.len(), count, "{found:?}");
        assert!(found.iter().all(|one| one.ends_with("its standby n2 is almost full")));
    }
}

#[test]
fn a_project_has_the_obstacles_of_its_login_service_and_of_what_that_depends_on() {
    let in_stack = |stack: &str, mut spec: ServiceSpec| {
        spec.annotations.labels.insert(types::naming::STACK_LABEL.to_owned(), stack.to_owned());
        spec
    };
    let mut shop = service("shop_web", &[]);
    shop.options.routes.insert("main".to_owned(), "open.test:80".parse().unwrap());
    let guarded = "login.test:80,forward-auth=http://sso_auth:9091/".parse().unwrap();
    shop.options.routes.insert("guarded".to_owned(), guarded);
    let mut auth = service("sso_auth", &["keys"]);
    let users = Dependency { service: "sso_db".to_owned(), condition: Default::default() };
    auth.options.depends_on.push(users);

    let mut world = World::new();
    world.enable_ingress(&[]);
    world.deploy_on(1, in_stack("sso", service("sso_db", &["users"])));
    world.deploy_on(2, in_stack("sso", auth));
    world.deploy_on(3, in_stack("sso", service("sso_mailer", &["queue"])));
    world.deploy_on(3, in_stack("blog", service("blog_web", &[])));
    world
        .edit(|draft, rng| crate::service::create(draft, in_stack("shop", shop), NOW, rng))
        .unwrap();

    let found = obstacles(&world, "shop", THREE);
    let has = |text: &str| found.iter().any(|obstacle| obstacle.problem.contains(text));
    assert!(has("if n1 fails, volume users") && has("if n2 fails, volume keys"), "{found:#?}");
    assert!(!has("queue"), "{found:#?}");
    assert_eq!(obstacles(&world, "blog", THREE), []);

    for (node, failed) in [(1, "sso_db"), (2, "sso_auth")] {
        let routes = world.loss_of(node, &managers(THREE)).routes;
        let routes: Vec<_> =
            routes.iter().map(|one| (&*one.route, &*one.failed_dependency)).collect();
        assert_eq!(routes, [("login.test", failed)]);
    }
}
