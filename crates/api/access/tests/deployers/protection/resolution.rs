//! A login service is resolved where its middleware is defined, and keeps its place.

use types::one_off::{self, OneOff};

use super::*;

#[test]
fn a_namesake_in_the_stack_that_uses_a_middleware_is_not_asked() {
    let mut world = World::with_entry_node();
    world.launch(member("sso_server", "proxy", &[SSO]));
    world.launch(member("wiki_server", "private", &[]));
    world.launch(site_using("wiki", "private", "sso@docker"));
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn the_members_of_a_chain_are_found_where_the_chain_is_defined() {
    let world = World::running([
        member("sso_server", "", &[SSO, "middlewares.secured.chain.middlewares=sso"]),
        member("wiki_other", "", &["middlewares.sso.compress=true"]),
        site_using("wiki", "", "secured"),
    ]);
    assert_eq!(world.asked_by("wiki"), "sso_server");
}

#[test]
fn equal_definitions_that_mean_different_services_close_the_route() {
    let world = World::running([
        member("sso_server", "", &[SSO]),
        member("staging_server", "", &[SSO]),
        site_using("wiki", "", "sso"),
    ]);
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn a_host_may_name_a_network_or_be_on_one_of_traefik() {
    let mut proxy = traefik("edge", "--ping");
    proxy.task.networks = member("edge_traefik", "proxy", &[]).task.networks;
    let world = World::running([
        member("sso_server", "proxy", &[]),
        proxy,
        member("wiki_labels", "private", &[SSO]),
    ]);

    for site in [site_asking("docs", "proxy", "server.proxy"), site_using("wiki", "private", "sso")]
    {
        assert!(refusals_of_deploy(&world, &[site]).contains("to mean service sso_server"));
    }
}

#[test]
fn a_login_service_without_a_stored_binding_keeps_its_place() {
    let wiki = site_asking("wiki", "proxy", "server");
    let mut world = World::without_bindings([member("sso_server", "proxy", &[]), wiki.clone()]);

    world.launch(member("wiki_server", "private", &[]));
    assert_eq!(world.asked_by("wiki"), "sso_server");
    let warnings = dry_run(Checker::new(&world.state, Timestamp::ZERO), &wiki).warnings.concat();
    assert!(warnings.contains("still means service sso_server, not wiki_server"), "{warnings}");

    let explicit = site_asking("wiki", "proxy", "wiki_server");
    world.update(&ADMIN, "wiki_web", |spec| *spec = explicit).unwrap();
    assert_eq!(world.asked_by("wiki"), "wiki_server");
}

#[test]
fn the_login_service_of_the_same_file_may_be_created_after_its_site() {
    let mut world = World::running([member("staging_server", "proxy", &[])]);
    world.create(&ADMIN, site_asking("wiki", "proxy", "server")).unwrap();
    world.create(&ADMIN, member("wiki_server", "proxy", &[])).unwrap();
    assert_eq!(world.asked_by("wiki"), "wiki_server");
}

#[test]
fn a_one_off_command_with_the_alias_of_a_login_service_is_ignored() {
    let mut job = member("run_server", "proxy", &[]);
    job.mode = types::ServiceMode::GlobalJob;
    container_mut(&mut job).labels.insert(one_off::LABEL.into(), OneOff::Attached.as_str().into());

    let world = World::running([job, member("sso_server", "proxy", &[])]);
    let refusal = refusals_of_deploy(&world, &[site_asking("wiki", "proxy", "server")]);
    assert!(refusal.contains("to mean service sso_server;"), "{refusal}");
}

#[test]
fn the_removal_of_a_second_service_with_the_alias_updates_the_routing_table() {
    let world = World::without_bindings([
        member("sso_server", "proxy", &[]),
        member("other_server", "proxy", &[]),
        site_asking("wiki", "proxy", "server"),
    ]);
    assert_eq!(world.asked_by("wiki"), "nobody");

    let routed = ingress_rules::table::routed(&world.state);
    let mut draft = Draft::new(&world.state, Timestamp::ZERO);
    service::remove(&mut draft, &world.service("other_server").id.to_string()).unwrap();
    assert!(
        draft.changes().iter().any(|change| ingress_rules::table::is_affected_by(change, &routed))
    );
}

#[test]
fn a_deployer_can_create_the_login_service_that_an_admins_route_names() {
    let mut world = World::running([site_asking("wiki", "", "shop_auth")]);
    world.create(&deployer("shop"), plain("shop_auth")).unwrap();
    assert_eq!(world.asked_by("wiki"), "shop_auth");
}

pub(super) fn refusals_of_deploy(world: &World, specs: &[ServiceSpec]) -> String {
    let mut checker = Checker::new(&world.state, Timestamp::ZERO);
    for spec in specs {
        let change = pb::proposed_change::Change::Service(spec.into());
        checker.check(pb::ProposedChange { change: Some(change) }).unwrap();
    }
    checker.finish().refusals.concat()
}

fn problems(world: &World) -> String {
    let routes = ingress::status::routes(&world.state, Timestamp::ZERO, |_, _| Default::default());
    routes.into_iter().map(|route| route.problem).collect()
}

#[test]
fn a_site_that_alone_finds_its_login_service_stays_and_is_reported() {
    let wiki = site_using("wiki", "proxy", "sso");
    let mut world = World::without_bindings([
        member("sso_server", "proxy", &[]),
        member("edge_labels", "", &[SSO]),
        wiki.clone(),
    ]);
    assert_eq!(world.asked_by("wiki"), "sso_server");
    assert!(problems(&world).contains("assumed to mean service sso_server"));
    assert_eq!(refusals_of_deploy(&world, &[wiki]), "");
    assert!(refusals_of_deploy(&world, &[site_using("docs", "proxy", "sso")]).contains("assumed"));

    world.launch(member("wiki_server", "private", &[]));
    assert_eq!(world.asked_by("wiki"), "sso_server");

    world.remove_service("wiki_server");
    world.remove_service("sso_server");
    world.launch(member("other_server", "proxy", &[]));
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn a_site_keeps_the_one_of_two_login_services_that_is_on_its_network() {
    let mut world = World::without_bindings([
        member("sso_server", "proxy", &[SSO]),
        member("staging_server", "private", &[SSO]),
        site_using("wiki", "proxy", "sso"),
    ]);
    assert_eq!(world.asked_by("wiki"), "sso_server");

    world.launch(site_using("docs", "proxy", "sso"));
    assert_eq!(world.asked_by("docs"), "nobody", "a new site has two candidates");
    assert_eq!(world.asked_by("wiki"), "sso_server");

    world.remove_service("sso_server");
    assert_eq!(world.asked_by("wiki"), "nobody");
}

#[test]
fn a_private_namesake_beside_the_labels_is_not_asked_in_any_order() {
    let labels = [SSO, "routers.r.rule=Host(`wiki.test`)", "routers.r.middlewares=sso"];
    let file = [member("wiki_web", "proxy", &labels), member("wiki_server", "private", &[])];

    for order in [[0, 1], [1, 0]] {
        let mut world = World::with_entry_node();
        world.launch(member("sso_server", "proxy", &[]));
        assert!(refusals_of_deploy(&world, &file).contains("can mean service wiki_server"));

        for index in order {
            world.create(&ADMIN, file[index].clone()).unwrap();
        }
        assert_eq!(world.asked_by("wiki"), "nobody", "order {order:?}");
        assert!(problems(&world).contains("can mean several services"));
    }
}

#[test]
fn a_file_cannot_gain_a_namesake_of_its_login_service() {
    let mut world = World::with_entry_node();
    world.launch(member("sso_server", "proxy", &[]));
    world.launch(site_asking("wiki", "proxy", "server"));
    world.store_binding("wiki_web", "sso_server");

    let file = |host| [member("wiki_server", "private", &[]), site_asking("wiki", "proxy", host)];
    assert!(refusals_of_deploy(&world, &file("server")).contains("write the full name"));
    assert_eq!(refusals_of_deploy(&world, &file("sso_server")), "");
}

#[test]
fn an_unrelated_network_does_not_capture_an_outside_server() {
    let world = World::running([
        site_asking("wiki", "proxy", "auth.private"),
        member("other_auth", "private", &[]),
    ]);
    let table = format!("{:?}", ingress_rules::table::of_node(&world.state, NodeId::MIN));
    assert!(table.contains("http://auth.private:8000/"), "{table}");
}
