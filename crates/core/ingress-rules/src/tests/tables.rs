//! No request reaches a task without the protection that the task was deployed with.

use cluster_state::{Action, Key, Step};
use ingress_routes::Target;
use types::ingress::Maintenance;
use types::network::NetworkAttachmentConfig;
use types::{Claim, ClaimId, Service, ServiceId, TaskId, TaskState};

use super::*;
use crate::{route_files, rule_keys, server_urls, table, task_routes};

const LAN: &str = "allow=10.0.0.0/8";

/// Stores a spec, with the routes that its tasks have had so far.
fn deploy(world: &mut World, spec: ServiceSpec) {
    let before = world.state.clone();
    let id = world.deploy(spec);

    let mut service = Service::clone(world.state.services().get(id).unwrap());
    task_routes::remember(&before, &mut service);
    world.update(service);
}

/// Returns a cluster with one task of `web`, which has these routes.
fn running(routes: &[&str]) -> (World, TaskId) {
    let mut world = with_ingress();
    deploy(&mut world, routed("web", routes));
    let task = world.start_task("web", 1, 2);
    (world, task)
}

fn upgrade(world: &mut World, routes: &[&str]) {
    deploy(world, routed("web", routes).with_image("app:2"));
}

/// Describes each served route by its address, its kinds of middleware and its number of tasks.
fn served(world: &World) -> Vec<String> {
    let describe = |route: &ingress_routes::Route| {
        let kinds: Vec<_> = route.options.middlewares.iter().map(|(key, _)| key.as_str()).collect();
        let Target::Tasks { backends, .. } = &route.target else { panic!("it has no tasks") };
        format!("{}{} [{}] {}", route.host, route.path, kinds.join(" "), backends.len())
    };
    let mut routes: Vec<_> = entry(world).routes.iter().map(describe).collect();
    routes.sort();
    routes
}

#[test]
fn a_task_is_listed_as_lost_once_it_is_given_up_on_a_node_that_is_down() {
    let (mut world, task) = running(&["a.test:80"]);
    world.mark_node(2, types::NodeState::Down);
    assert!(entry(&world).lost_tasks.is_empty());

    world.edit_task(task, |task| task.desired_state = TaskState::Shutdown);
    assert_eq!(entry(&world).lost_tasks, [task.to_string()].into());
    world.mark_node(2, types::NodeState::Ready);
    assert!(entry(&world).lost_tasks.is_empty());
}

#[test]
fn only_entry_nodes_get_routes_and_keys_and_each_node_opens_only_its_own_tasks() {
    let (mut world, task) = running(&["a.test:8000,certificate=tls", "b.test:8000"]);
    world.add_secret("tls", "private key");
    let [first, second] = [1, 2].map(|node| table::of_node(&world.state, node_id(node)).unwrap());

    assert_eq!(Vec::from_iter(entry(&world).certificates.keys()), ["a.test"]);
    assert_eq!(served(&world), ["a.test [] 1", "b.test [] 1"]);
    assert!(first.tasks.is_empty() && second.entry.is_none());
    assert_eq!(second.tasks[&task.to_string()].ports, [8000].into());
    assert_eq!(second.peers.values().filter(|peer| peer.is_entry).count(), 1);

    world.edit_ingress(|ingress| ingress.is_enabled = false);
    assert!(table::of_node(&world.state, node_id(1)).is_none());
}

#[test]
fn a_dropped_protection_stays_for_as_long_as_a_task_that_had_it_serves() {
    let (mut world, old) = running(&[&format!("a.test:80,{LAN}")]);

    upgrade(&mut world, &["a.test:80"]);
    world.start_task("web", 2, 2);
    assert_eq!(served(&world), ["a.test [allow] 2"]);

    world.end_task(old, TaskState::Shutdown);
    assert_eq!(served(&world), ["a.test [] 1"]);
}

#[test]
fn a_change_of_routes_alone_takes_effect_at_once() {
    let (mut world, _) = running(&[&format!("a.test:80,{LAN}")]);

    deploy(&mut world, routed("web", &["a.test:80"]));

    assert_eq!(served(&world), ["a.test [] 1"]);
}

#[test]
fn a_protection_that_was_added_later_outlasts_two_updates() {
    let (mut world, _) = running(&["a.test:80"]);
    deploy(&mut world, routed("web", &[&format!("a.test:80,{LAN}")]));

    upgrade(&mut world, &["a.test:80"]);
    deploy(&mut world, routed("web", &["a.test:80"]).with_image("app:3"));

    assert_eq!(served(&world), ["a.test [allow] 1"]);
}

#[test]
fn a_dropped_route_is_restored_and_a_renamed_host_omits_the_old_task() {
    let (mut world, _) = running(&["a.test:80", &format!("a.test/admin:80,{LAN}")]);
    let mut renamed = world.clone();

    upgrade(&mut world, &["a.test:80,forward-auth=http://sso.example.com/"]);
    let restored = "a.test/admin [forward-auth allow] 1";
    assert_eq!(served(&world), ["a.test [forward-auth] 1", restored]);

    upgrade(&mut renamed, &["b.test:80"]);
    assert_eq!(served(&renamed), ["b.test [] 0"]);
}

#[test]
fn a_network_that_was_removed_from_a_list_stays_out_during_the_update() {
    let (mut world, _) =
        running(&[&format!("a.test:80,{LAN},forward-auth=http://sso.example.com/")]);

    upgrade(&mut world, &["a.test:80,allow=10.1.0.0/16"]);

    assert_eq!(served(&world), ["a.test [allow forward-auth] 1"]);
    assert_eq!(entry(&world).routes[0].options.middlewares[0].1, "10.1.0.0/16");
}

#[test]
fn routes_that_share_an_address_pass_one_protection_and_a_task_with_another_gets_nothing() {
    let (mut world, _) = running(&[&format!("a.test:80,weight=5,{LAN}")]);
    for (name, route) in [("open", "weight=9"), ("other", "weight=1,allow=192.0.2.0/24")] {
        deploy(&mut world, routed(name, &[&format!("a.test:80,{route}")]));
        world.start_task(name, 1, 2);
    }

    assert_eq!(served(&world), ["a.test [allow] 0", "a.test [allow] 1", "a.test [allow] 1"]);
}

#[test]
fn an_outdated_task_keeps_its_port() {
    let (mut world, old) = running(&["a.test:80"]);

    upgrade(&mut world, &["a.test:8000"]);
    let new = world.start_task("web", 2, 2);

    let Target::Tasks { backends, .. } = &entry(&world).routes[0].target else { panic!() };
    let own_port = |task: TaskId| {
        let backend = backends.iter().find(|backend| backend.task == task.to_string()).unwrap();
        backend.upstream.map(|upstream| upstream.port)
    };
    assert_eq!([own_port(old), own_port(new)], [Some(80), None]);
}

#[test]
fn a_route_whose_users_are_gone_refuses_everybody() {
    let (mut world, _) = running(&["a.test:80,basic-auth.secret=users,error-page=sorry"]);
    let spec = world.service("web").spec.clone();
    let check = |world: &World| {
        route_files::check(&world.state, &spec, spec.options.routes.values().next().unwrap())
    };
    assert_refused(check(&world), "config \"sorry\" does not exist");

    let secret = world.add_secret("users", "ann:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=");
    world.add_config("sorry", "<p>Sorry");
    assert_eq!(check(&world), Ok(()));
    assert_eq!(served(&world), ["a.test [basic-auth] 1"]);
    assert_eq!(Vec::from_iter(entry(&world).error_pages.values()), ["<p>Sorry"]);

    world.remove(Key::Secret(secret));
    assert_refused(check(&world), "secret \"users\" does not exist");
    assert_eq!(served(&world), ["a.test [deny] 1"]);
}

#[test]
fn a_stack_in_maintenance_shows_a_notice_or_leaves_its_share_to_another() {
    let mut world = with_ingress();
    deploy(&mut world, routed("shop_web", &["a.test:80", "shared.test:80,weight=1"]));
    deploy(&mut world, routed("blog_web", &["shared.test:80,weight=1"]));
    let begin = |world: &mut World, allowed: Vec<String>| {
        let notice = Maintenance { message: "Back soon".to_owned(), allowed };
        world.edit_ingress(|ingress| ingress.maintenance.extend([("shop".to_owned(), notice)]));
    };

    begin(&mut world, Vec::new());
    assert_eq!(served(&world), ["a.test [maintenance] 0", "shared.test [] 0"]);
    assert!(entry(&world).reserved_routes.is_empty());

    begin(&mut world, vec!["10.0.0.0/8".to_owned()]);
    assert_eq!(served(&world)[0], "a.test [maintenance maintenance.allow] 0");
    assert_eq!(entry(&world).reserved_routes.len(), 1);
}

#[test]
fn requests_wait_for_a_service_without_replicas_only_during_a_release_of_its_stack() {
    let mut world = with_ingress();
    let is_stopped = |world: &World| entry(world).routes[0].owner.is_stopped;
    deploy(&mut world, routed("shop_web", &["a.test:80"]));
    assert!(!is_stopped(&world));

    deploy(&mut world, routed("shop_web", &["a.test:80"]).with_replicas(0));
    world.add_release("blog", &[]);
    assert!(is_stopped(&world));

    world.add_release("shop", &[]);
    assert!(!is_stopped(&world));
}

#[test]
fn a_url_leads_neither_to_a_port_of_the_cluster_nor_to_a_link_local_address() {
    let world = with_ingress();
    let check = |url: &str| {
        server_urls::check(&world.state, &format!("host=a.test,url={url}").parse().unwrap())
    };

    assert!(check("http://192.0.2.1:8080").is_ok());
    assert!(check("http://192.0.2.9:2377").is_ok());
    for port in [80, 2375, 2377, 2378] {
        assert_refused(check(&format!("http://192.0.2.1:{port}")), "a port of the cluster");
    }
    assert_refused(check("http://169.254.1.1:8080"), "link-local");
}

#[test]
fn tables_are_rebuilt_for_every_change_that_could_open_or_close_a_route() {
    let (world, task) = running(&["a.test:80"]);
    let routed = table::routed(&world.state);
    let is_noticed = |action: Action| {
        let mut state = world.state.clone();
        let commit = test_state::commit(&mut state, world.now, [Step::unguarded(action)]);
        commit.changes.iter().any(|change| table::is_affected_by(change, &routed))
    };

    assert!(is_noticed(Action::Remove(Key::Task(task))));
    assert!(is_noticed(Action::Remove(Key::Proxy(node_id(2)))));
    assert!(is_noticed(Action::Create(Service::new(ServiceId::MIN, service("auth")).into())));
    assert!(is_noticed(Action::Remove(Key::Service(world.service("web").id))));
    assert!(!is_noticed(Action::Create(Claim::new(ClaimId::MIN, "data", 1, node_id(1)).into())));
}

#[test]
fn others_see_a_rule_without_its_keys_and_nothing_of_an_invalid_one() {
    let shown = rule_keys::hide_in_label("Host(`a.test`) && Header(`X-Key`, `hunter2`)");

    assert!(shown.contains("a.test") && !shown.contains("hunter2"), "{shown}");
    assert_eq!(rule_keys::hide_in_label("Header(`X-Key`, `hunter2`"), "<hidden>");
    assert!(!rule_keys::hide_in_problem("its rule is invalid: near hunter2").contains("hunter2"));
}

#[test]
fn a_deploy_warns_of_each_entry_node_that_a_new_protection_cannot_reach() {
    let mut world = with_ingress();
    let protected = routed("web", &[&format!("a.test:80,{LAN}")]);
    let warnings = |world: &World, spec: &ServiceSpec, disconnected: &[u128]| {
        let disconnected = disconnected.iter().copied().map(node_id).collect();
        crate::delivery::warnings(&world.state, spec, &disconnected)
    };

    assert_eq!(warnings(&world, &protected, &[2]), [""; 0], "node 2 is no entry node");
    assert_eq!(warnings(&world, &routed("web", &["a.test:80"]), &[1]), [""; 0]);
    assert!(warnings(&world, &protected, &[1])[0].starts_with("entry node n1 is not connected"));

    world.mark_node(1, types::NodeState::Down);
    assert_eq!(warnings(&world, &protected, &[]).len(), 1);
}

#[test]
fn a_protection_that_was_added_to_a_running_task_outlasts_updates_without_any_route() {
    let (mut world, _) = running(&["a.test:80"]);
    deploy(&mut world, routed("web", &[&format!("a.test:80,{LAN}")]));

    for image in ["app:2", "app:3", "app:4"] {
        deploy(&mut world, routed("web", &[]).with_image(image));
    }
    deploy(&mut world, routed("web", &["a.test:80"]).with_image("app:5"));

    assert_eq!(served(&world), ["a.test [allow] 1"]);
}

#[test]
fn the_routes_of_a_task_are_forgotten_with_it_although_the_service_has_none_left() {
    let (mut world, task) = running(&[&format!("a.test:80,{LAN}")]);
    let remembered = |world: &World| {
        world.state.services().iter().map(|service| service.guards.task_routes.len()).sum::<usize>()
    };
    upgrade(&mut world, &[]);
    assert_eq!(remembered(&world), 1);

    world.end_task(task, TaskState::Shutdown);
    deploy(&mut world, routed("web", &[]).with_image("app:3"));

    assert_eq!(remembered(&world), 0);
}

#[test]
fn a_change_of_another_service_rebuilds_the_tables_only_if_it_could_become_a_login() {
    let (mut world, _) = running(&["a.test:80"]);
    world.deploy(service("auth"));
    let is_noticed = |name: &str, routed: &[ServiceId], edit: fn(&mut ServiceSpec)| {
        let mut next = Service::clone(&world.service(name));
        edit(std::sync::Arc::make_mut(&mut next.spec));

        let mut state = world.state.clone();
        let step = Step::unguarded(Action::Update(next.into()));
        let commit = test_state::commit(&mut state, world.now, [step]);
        commit.changes.iter().any(|change| table::is_affected_by(change, routed))
    };
    let routed = table::routed(&world.state);
    let restart: fn(&mut ServiceSpec) = |spec| spec.task.force_update += 1;

    assert!(!is_noticed("auth", &routed, restart));
    assert!(is_noticed("auth", &routed, |spec| spec
        .task
        .networks
        .push(NetworkAttachmentConfig::default())));
    assert!(is_noticed("auth", &routed, |spec| {
        spec.annotations.labels.insert("owner".to_owned(), "blog".to_owned());
    }));

    // The first route of a cluster, and the last one.
    assert!(is_noticed("web", &[], restart));
    assert!(is_noticed("web", &routed, |spec| spec.options.routes.clear()));
}

#[test]
fn a_restored_route_gets_the_login_only_of_a_route_whose_requests_it_takes() {
    let login = "forward-auth=http://sso.example.com/";
    for other in ["b.test", "a.test/shop", "a.test/admin/users"] {
        let (mut world, _) = running(&["a.test:80", &format!("a.test/admin:80,{LAN}")]);

        upgrade(&mut world, &["a.test:80", &format!("{other}:80,{login}")]);

        let served = served(&world);
        assert!(served.contains(&"a.test/admin [allow] 1".to_owned()), "{served:?}");
    }
}
