//! A login that one service's labels define means the same for every service that uses it.

use super::login_reports::{Report, report};
use super::logins::{asked, on_network, remove, store, with_portal};
use super::*;
use crate::auth_service::Resolver;
use crate::auth_service::check::Deploy;

const URL: &str = "http://auth:9091/";

fn serve_labels(world: &mut World) {
    world.edit_ingress(|ingress| ingress.settings.has_traefik_labels = true);
}

/// Returns a service whose labels define the middleware `sso`.
fn definer(name: &str) -> ServiceSpec {
    service(name)
        .with_label("traefik.enable", "true")
        .with_label("traefik.http.middlewares.sso.forwardauth.address", URL)
}

/// Returns a service with a router that uses `sso`, and the route that admission derives from it.
fn user(name: &str) -> ServiceSpec {
    routed(name, &[&format!("a.test:80,forward-auth={URL}")])
        .with(|spec| {
            for route in spec.options.routes.values_mut() {
                route.router = Some("web".to_owned());
            }
        })
        .with_label("traefik.enable", "true")
        .with_label("traefik.http.routers.web.rule", "Host(`a.test`)")
        .with_label("traefik.http.routers.web.middlewares", "sso")
}

#[test]
fn a_user_cannot_replace_the_login_service_of_the_definer() {
    let mut world = with_ingress();
    serve_labels(&mut world);
    store(&mut world, service("sso_auth"));
    store(&mut world, definer("sso_guard"));

    store(&mut world, service("shop_auth"));
    store(&mut world, user("shop_web"));

    assert_eq!(asked(&world).as_deref(), Some("sso_auth"));
    assert_eq!(report(&world, "shop_web"), Report::default());
    assert!(world.service("shop_web").guards.bindings.is_empty());
    let providers = Resolver::new(&world.state).providers(&world.service("shop_web"));
    assert_eq!(providers, ["sso_guard".to_owned()].into());

    remove(&mut world, "sso_auth");
    assert_eq!(asked(&world), None);
}

#[test]
fn definers_that_disagree_serve_nobody_until_one_remains() {
    let mut world = with_ingress();
    serve_labels(&mut world);
    for stack in ["one", "two"] {
        store(&mut world, service(&format!("{stack}_auth")));
        store(&mut world, definer(&format!("{stack}_guard")));
    }

    store(&mut world, user("shop_web"));
    assert_eq!(asked(&world), None);
    assert!(report(&world, "shop_web").problem.unwrap().contains("(one_auth or two_auth)"));

    remove(&mut world, "two_guard");
    assert_eq!(asked(&world).as_deref(), Some("one_auth"));
}

#[test]
fn a_new_route_is_not_served_by_a_service_that_only_its_user_finds() {
    let (mut world, network) = with_portal();
    serve_labels(&mut world);
    store(&mut world, definer("edge_guard"));
    let before = world.state.clone();

    store(&mut world, on_network(user("shop_web"), network, "web"));

    assert_eq!(asked(&world), None);
    let refusals = Deploy::new(&before, &world.state).refusals(&world.service("shop_web"));
    assert!(refusals[0].contains("cannot be assumed to mean service sso_portal"), "{refusals:?}");
}

#[test]
fn a_route_that_an_earlier_release_served_that_way_stays_up_and_cannot_move() {
    let (mut world, network) = with_portal();
    serve_labels(&mut world);
    world.deploy(definer("edge_guard"));
    world.deploy(on_network(user("shop_web"), network, "web"));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));

    store(&mut world, on_network(service("blog_login"), network, "auth"));
    assert_eq!(asked(&world).as_deref(), Some("sso_portal"));
    let doubt = report(&world, "shop_web").doubt.unwrap();
    assert!(doubt.contains("is assumed to mean service sso_portal"), "{doubt}");

    remove(&mut world, "sso_portal");
    assert_eq!(asked(&world), None);

    // The definer now means a different service from the one that the route has always asked.
    store(&mut world, service("edge_auth"));
    store(&mut world, definer("edge_guard"));
    assert_eq!(asked(&world), None);
}

#[test]
fn a_sibling_that_traefik_could_not_reach_makes_a_host_ambiguous() {
    let (mut world, network) = with_portal();
    serve_labels(&mut world);
    let traefik = service("edge_traefik").with_image("traefik:v3");
    store(&mut world, on_network(traefik, network, "traefik"));
    let refusals = |sibling: ServiceSpec| {
        let mut after = world.clone();
        store(&mut after, sibling);
        store(&mut after, definer("shop_guard"));
        Deploy::new(&world.state, &after.state).refusals(&after.service("shop_guard"))
    };

    let unreached = refusals(service("shop_auth"));
    assert!(unreached[0].contains("can mean service shop_auth or a different one"));
    assert_eq!(refusals(on_network(service("shop_auth"), network, "login")), [""; 0]);
}
