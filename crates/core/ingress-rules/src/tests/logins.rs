//! Once the host of a login URL means a service, no other one can take its place.

use cluster_state::Key;
use types::ingress::guards::LOGIN_LABEL_PREFIX;
use types::network::NetworkAttachmentConfig;
use types::{NetworkId, ServiceId};

use super::*;
use crate::auth_service::check::{Deploy, check_new_service};
use crate::auth_service::{Resolver, bindings};

pub(super) fn protected(name: &str, login_host: &str) -> ServiceSpec {
    routed(name, &[&format!("a.test:80,forward-auth=http://{login_host}:9091/")])
}

pub(super) fn on_network(spec: ServiceSpec, network: NetworkId, alias: &str) -> ServiceSpec {
    let aliases = vec![alias.to_owned()];
    let attachment =
        NetworkAttachmentConfig { target: network.to_string(), aliases, ..Default::default() };
    spec.with(|spec| spec.task.networks.push(attachment))
}

pub(super) fn store(world: &mut World, spec: ServiceSpec) -> ServiceId {
    let before = world.state.clone();
    let id = world.deploy(spec);
    world.write(|draft| bindings::follow(draft, &before, id)).unwrap();
    id
}

/// Stored by 0.7.0, a short name that would now wait is bound to `sso_portal` on a guess.
fn guess(world: &mut World, id: ServiceId) {
    let mut service = types::Service::clone(world.state.services().get(id).unwrap());
    for binding in service.guards.bindings.values_mut().filter(|b| b.bound().is_none()) {
        binding.service = "sso_portal".to_owned();
        binding.is_guess = true;
    }
    let update = cluster_state::Action::Update(service.into());
    world.write(|draft| control_base::crud::run(draft, update)).unwrap();
}

pub(super) fn store_with_guess(world: &mut World, spec: ServiceSpec) {
    let id = store(world, spec);
    guess(world, id);
}

pub(super) fn remove(world: &mut World, name: &str) {
    let before = world.state.clone();
    let id = world.service(name).id;
    world.remove(Key::Service(id));
    world.write(|draft| bindings::follow(draft, &before, id)).unwrap();
}

/// Returns the service that the proxies ask for the only route.
pub(super) fn asked(world: &World) -> Option<String> {
    let entry = entry(world);
    let id = entry.routes[0].options.auth_services.values().next()?.id.parse().unwrap();
    Some(world.state.services().get(id).unwrap().spec.annotations.name.clone())
}

/// Returns a cluster with a shared network, on which `sso_portal` has the alias `auth`.
pub(super) fn with_portal() -> (World, NetworkId) {
    let mut world = with_ingress();
    let network = world.add_network("shared", |_| {});
    store(&mut world, on_network(service("sso_portal"), network, "auth"));
    (world, network)
}

#[test]
fn a_service_of_the_same_file_wins_and_its_node_opens_the_port_of_the_login() {
    let (mut world, network) = with_portal();
    store(&mut world, service("auth"));
    store(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    assert_eq!(asked(&world), None, "the rest of the file may still come");

    store(&mut world, service("shop_auth"));
    let task = world.start_task("shop_auth", 1, 2);

    assert_eq!(asked(&world).as_deref(), Some("shop_auth"));
    let table = crate::table::of_node(&world.state, node_id(2)).unwrap();
    assert_eq!(table.tasks[&task.to_string()].ports, [9091].into());
    assert!(crate::table::routed(&world.state).contains(&world.service("shop_auth").id));
}

#[test]
fn the_only_candidate_in_another_stack_is_not_asked_until_the_user_names_it() {
    let (world, network) = with_portal();
    let label = format!("{LOGIN_LABEL_PREFIX}auth");
    let outcome = |site: ServiceSpec| {
        let mut after = world.clone();
        let name = site.annotations.name.clone();
        store(&mut after, on_network(site, network, "web"));
        (asked(&after), Deploy::new(&world.state, &after.state).refusals(&after.service(&name)))
    };

    for (name, host) in [("shop_web", "auth"), ("shop_web", "auth.shared"), ("web", "auth")] {
        let (login, refusals) = outcome(protected(name, host));
        assert_eq!(login, None, "{name}, {host}");
        assert!(refusals[0].contains("cannot be assumed to mean service sso_portal"));
    }

    let stated = protected("shop_web", "auth").with_label(&label, "sso_portal");
    for site in [protected("shop_web", "sso_portal"), stated] {
        assert_eq!(outcome(site), (Some("sso_portal".to_owned()), Vec::new()));
    }
}

#[test]
fn a_binding_outlasts_both_services_and_only_a_label_changes_it() {
    let (mut world, network) = with_portal();
    let web = on_network(protected("shop_web", "auth"), network, "web");
    store_with_guess(&mut world, web.clone());

    remove(&mut world, "sso_portal");
    store(&mut world, on_network(service("blog_login"), network, "auth"));
    assert_eq!(asked(&world), None);

    remove(&mut world, "shop_web");
    store(&mut world, web.clone());
    assert_eq!(asked(&world), None);

    store(&mut world, service("sso_portal"));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));

    store(&mut world, web.with_label(&format!("{LOGIN_LABEL_PREFIX}auth"), "blog_login"));
    assert_eq!(asked(&world).as_deref(), Some("blog_login"));
}

#[test]
fn the_alias_of_a_deployer_never_gets_the_logins_of_an_admins_route() {
    let (mut world, network) = with_portal();
    let portal = world.service("sso_portal").id;
    world.edit_stack("sso", |stack| stack.owned.services.extend([portal]));

    store(&mut world, on_network(protected("web", "auth"), network, "web"));
    assert_eq!(asked(&world), None);

    store(&mut world, protected("web", "sso_portal"));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));
}

#[test]
fn a_deployers_route_asks_an_admins_service_only_while_it_is_granted() {
    let (mut world, _) = with_portal();
    world.edit_stack("shop", |stack| stack.logins.extend(["sso_portal".to_owned()]));
    let web = store(&mut world, protected("shop_web", "sso_portal"));
    world.edit_stack("shop", |stack| stack.owned.services.extend([web]));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));

    world.edit_stack("shop", |stack| stack.logins.clear());

    assert_eq!(asked(&world), None);
}

#[test]
fn a_network_in_the_host_counts_only_if_the_service_is_on_it() {
    let (mut world, network) = with_portal();

    store(&mut world, protected("web", "auth.shared"));
    assert_eq!(asked(&world), None);

    remove(&mut world, "web");
    store_with_guess(&mut world, on_network(protected("site", "auth.shared"), network, "site"));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));
    assert_eq!(entry(&world).routes[0].options.middlewares[0].1, "http://auth--shared:9091/");
}

#[test]
fn a_namesake_of_the_bound_service_cannot_join_the_stack() {
    let (mut world, network) = with_portal();
    store_with_guess(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    world.start_task("shop_web", 1, 2);
    let refusals = |name: &str| {
        let mut after = world.clone();
        store(&mut after, service(name));
        let of_deploy =
            Deploy::new(&world.state, &after.state).refusals(&after.service("shop_web"));
        (
            of_deploy.len(),
            check_new_service(&world.state, &after.state, &after.service(name)).is_err(),
        )
    };

    assert_eq!(refusals("shop_auth"), (1, true));
    assert_eq!(refusals("shop_db"), (0, false));
    assert_eq!(refusals("blog_auth"), (0, false));
}

fn needs_confirmation(world: &World, name: &str) -> bool {
    world.service(name).guards.bindings["auth"].is_guess
}

#[test]
fn the_rise_of_the_level_marks_the_guesses_of_early_releases() {
    let (mut world, network) = with_portal();
    let stated = protected("blog_web", "auth")
        .with_label(&format!("{LOGIN_LABEL_PREFIX}auth"), "sso_portal");
    store(&mut world, on_network(stated, network, "blog"));
    store_with_guess(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    let stored = world.service("shop_web");
    world.edit(&stored, |service| {
        service.guards.bindings.values_mut().for_each(|binding| binding.is_guess = false);
    });

    world.write(bindings::mark_guesses).unwrap();
    assert!(needs_confirmation(&world, "shop_web") && !needs_confirmation(&world, "blog_web"));
    let providers = Resolver::new(&world.state).providers(&world.service("shop_web"));
    assert_eq!(providers, ["sso_portal".to_owned()].into());
}

#[test]
fn a_guess_needs_one_confirmation_which_outlasts_a_removal() {
    let (mut world, network) = with_portal();
    let web = on_network(protected("shop_web", "auth"), network, "web");
    store_with_guess(&mut world, web.clone());
    remove(&mut world, "shop_web");
    store(&mut world, web.clone());
    assert!(needs_confirmation(&world, "shop_web"));
    let providers = Resolver::new(&world.state).providers(&world.service("shop_web"));
    assert_eq!(providers, ["sso_portal".to_owned()].into());

    store(&mut world, web.clone().with_label(&format!("{LOGIN_LABEL_PREFIX}auth"), "sso_portal"));
    assert!(!needs_confirmation(&world, "shop_web"));

    remove(&mut world, "shop_web");
    store(&mut world, web);
    assert!(!needs_confirmation(&world, "shop_web"));
}

#[test]
fn a_service_keeps_a_binding_for_as_long_as_it_can_roll_back_to_its_url() {
    let (mut world, network) = with_portal();
    let before = world.state.clone();
    store_with_guess(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    let is_bound = |world: &World| world.service("shop_web").guards.bindings.contains_key("auth");
    assert!(Deploy::new(&before, &world.state).refusals(&world.service("shop_web")).is_empty());

    store(&mut world, service("shop_web"));
    assert!(is_bound(&world));

    store(&mut world, service("shop_web").with_image("app:2"));
    assert!(!is_bound(&world));
}

/// A deployer's write may change the bindings of another stack's service, but nothing else of it.
#[test]
fn a_change_of_bindings_is_told_from_any_other_change() {
    let (mut world, network) = with_portal();
    let id = store(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    let waiting = world.service("shop_web");
    guess(&mut world, id);
    let bound = world.service("shop_web");
    world.deploy(service("shop_web"));

    assert!(bindings::is_only_change(&waiting, &bound));
    assert!(!bindings::is_only_change(&bound, &bound));
    assert!(!bindings::is_only_change(&waiting, &world.service("shop_web")));
}
