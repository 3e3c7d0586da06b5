//! The user learns which login service a route asks, and where that is in doubt.

use super::logins::{on_network, protected, remove, store, store_with_guess, with_portal};
use super::*;
use crate::auth_service::{Resolver, Scope};

/// All that is said about the only route of a service.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Report {
    pub(super) problem: Option<String>,
    pub(super) doubt: Option<String>,
    pub(super) guess: Option<String>,
    pub(super) warnings: Vec<String>,
    pub(super) needs_confirmation: bool,
}

pub(super) fn report(world: &World, name: &str) -> Report {
    let service = world.service(name);
    let route = service.spec.options.routes.values().next().unwrap();
    let (resolver, scope) = (Resolver::new(&world.state), Scope::of(&service));

    Report {
        problem: resolver.problem(scope, route),
        doubt: resolver.doubt(scope, route),
        guess: resolver.guess(scope, route),
        warnings: resolver.warnings(scope).into_iter().collect(),
        needs_confirmation: resolver.needs_confirmation(scope, route),
    }
}

#[test]
fn a_login_service_of_the_same_stack_is_reported_only_while_it_is_missing() {
    let mut world = with_ingress();
    store(&mut world, protected("shop_web", "auth"));
    assert!(
        report(&world, "shop_web").problem.unwrap().starts_with("there is no service \"auth\"")
    );

    store(&mut world, service("shop_auth"));
    assert_eq!(report(&world, "shop_web"), Report::default());

    remove(&mut world, "shop_auth");
    let missing = report(&world, "shop_web");
    assert!(missing.problem.unwrap().starts_with("there is no service \"shop_auth\""));
    assert!(!missing.needs_confirmation);
}

#[test]
fn a_guess_is_named_with_the_way_to_confirm_it() {
    let (mut world, network) = with_portal();

    store_with_guess(&mut world, on_network(protected("shop_web", "auth"), network, "web"));

    let guess = "for forward authentication, \"auth\" means service sso_portal outside the \
                 stack; to confirm or change that, write the full name of the right service in \
                 the URL";
    let expected = Report {
        guess: Some(guess.to_owned()),
        warnings: vec![guess.to_owned()],
        ..Report::default()
    };
    assert_eq!(report(&world, "shop_web"), expected);
}

#[test]
fn a_route_that_waits_names_its_candidates() {
    let (mut world, network) = with_portal();
    store(&mut world, on_network(protected("shop_web", "auth"), network, "web"));
    let one = report(&world, "shop_web");
    assert!(one.problem.unwrap().contains("could mean service sso_portal, but nobody has"));
    assert!(one.needs_confirmation);

    store(&mut world, service("auth"));
    let two = report(&world, "shop_web").problem.unwrap();
    assert!(two.contains("can mean several services (auth or sso_portal)"), "{two}");
    assert!(two.contains("name the right service in the label"), "{two}");
}

#[test]
fn a_later_namesake_is_a_doubt_but_gets_no_logins() {
    let (mut world, network) = with_portal();
    store_with_guess(&mut world, on_network(protected("shop_web", "auth"), network, "web"));

    store(&mut world, on_network(service("blog_login"), network, "auth"));

    let doubted = report(&world, "shop_web");
    assert!(doubted.doubt.unwrap().contains("still means service sso_portal, not blog_login"));
    assert!(doubted.needs_confirmation && doubted.problem.is_none());
}
