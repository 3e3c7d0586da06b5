//! A task keeps its protection for as long as it serves, and stays reachable behind it.

use super::*;

const OPEN: &str = "a.test:80";
const LOGIN: &str = "a.test:80,forward-auth=http://auth/";

fn serving(routes: &[&str]) -> (World, TaskId) {
    let mut world = World::running([plain("auth")]);
    let mut web = plain("web");
    set_routes(&mut web, routes);
    let task = world.launch(web);
    (world, task)
}

fn deploy_new_version(world: &mut World, routes: &[&str]) {
    let edit = |spec: &mut ServiceSpec| {
        spec.task.force_update += 1;
        set_routes(spec, routes);
    };
    world.update(&ADMIN, "web", edit).unwrap();
}

#[test]
fn a_login_that_was_added_later_outlasts_several_failed_updates() {
    let (mut world, old_task) = serving(&[OPEN]);
    world.update(&ADMIN, "web", |spec| set_routes(spec, &[LOGIN])).unwrap();

    for _ in 0..3 {
        deploy_new_version(&mut world, &[OPEN]);
        assert_eq!(world.asked_by("a"), "auth");
        assert_eq!(world.visit("a.test", "/").tasks, [old_task]);
    }

    world.end_task(old_task);
    assert!(!world.visit("a.test", "/").passes("forward-auth"));
}

#[test]
fn an_open_route_with_a_new_host_leads_only_to_new_tasks() {
    let (mut world, _) = serving(&[LOGIN]);
    deploy_new_version(&mut world, &["b.test:80"]);
    let new_task = world.run_current_spec("web");
    assert_eq!(world.visit("b.test", "/").tasks, [new_task]);
}

#[test]
fn old_tasks_serve_new_routes_that_keep_their_protection() {
    let (mut world, old_task) = serving(&[OPEN, "a.test/admin:80,allow=10.0.0.1"]);
    deploy_new_version(
        &mut world,
        &["b.test:80", "b.test/api:80", "b.test/admin:80,allow=10.0.0.2"],
    );
    for path in ["/", "/api", "/admin"] {
        assert_eq!(world.visit("b.test", path).tasks, [old_task], "{path}");
    }
}

#[test]
fn a_wildcard_does_not_inherit_the_tasks_of_a_protected_host() {
    let (mut world, _) = serving(&["*.test:80", LOGIN]);
    deploy_new_version(&mut world, &["*.test:80"]);
    assert_eq!(world.visit("a.test", "/").tasks, []);
}

#[test]
fn an_old_task_follows_a_shared_middleware_and_keeps_it_after_its_removal() {
    let users = format!("middlewares.m.basicauth.users={USER}");
    let mut world =
        World::running([member("sso_labels", "", &[&users]), site_using("wiki", "", "m")]);
    world.update(&ADMIN, "wiki_web", |spec| *spec = site_using("wiki", "", "")).unwrap();

    let renamed = member("sso_labels", "", &[&users.replace("ann", "bob")]);
    world.update(&ADMIN, "sso_labels", |spec| *spec = renamed).unwrap();
    world.remove_service("sso_labels");

    let table = format!("{:?}", ingress_rules::table::of_node(&world.state, NodeId::MIN));
    assert!(table.contains("bob:") && !table.contains("ann:"), "{table}");
}

#[test]
fn a_route_that_becomes_an_open_url_leads_there_behind_its_old_login() {
    let (mut world, old_task) = serving(&[LOGIN]);
    deploy_new_version(&mut world, &["a.test,url=http://198.18.0.9"]);
    assert_eq!(world.visit("a.test", "/").middlewares, ["forward-auth", "url"]);

    world.end_task(old_task);
    assert_eq!(world.visit("a.test", "/").middlewares, ["url"]);
}

#[test]
fn a_protected_url_is_not_kept_with_its_protection() {
    let (mut world, _) = serving(&["a.test,allow=10.0.0.1,url=http://198.18.0.9"]);
    deploy_new_version(&mut world, &[OPEN]);
    assert_eq!(world.visit("a.test", "/").middlewares, ["allow"]);
}
