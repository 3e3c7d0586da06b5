//! The requests, logins and files that the routes of a stack may use.

use types::route::Route;

use super::*;
use crate::hosts::{check_deployer, has_host, may_route};

fn granted(hosts: &[&str]) -> World {
    let mut world = two_stacks();
    world.edit_stack("shop", |stack| stack.hosts.extend(hosts.iter().map(ToString::to_string)));
    world
}

fn route(text: &str) -> Route {
    text.parse().unwrap()
}

#[test]
fn a_wildcard_grants_the_hosts_below_it_that_no_other_stack_serves() {
    let mut world = granted(&["*.a.test", "both.a.test"]);
    world.deploy_in(
        "blog",
        service("blog_web").with_route("blog.a.test:80").with_route("both.a.test:80"),
    );
    world.deploy_in("shop", service("shop_api").with_route("api.a.test:80"));
    let routed = |text| check(&world, &web().with_route(text));

    assert_eq!(routed("new.a.test:80"), Ok(()));
    assert_eq!(routed("api.a.test/v2:80"), Ok(()));
    assert_eq!(routed("both.a.test/shop:80"), Ok(()));
    assert_refused(routed("blog.a.test/admin:80"), "does not belong");
    assert_refused(routed("notatest.test:80"), "--host notatest.test");
    assert!(has_host(&world.stack("shop"), "new.a.test"));
    assert!(!has_host(&world.stack("shop"), "a.test"));
}

#[test]
fn a_new_host_takes_requests_from_a_foreign_wildcard_only_with_a_narrower_grant() {
    let mut world = granted(&["*.a.test", "*.shop.a.test", "*.other.test"]);
    let gain = |world: &World, host: &str| {
        let spec = web().with_route(&format!("{host}:80"));
        let old = world.state.services().by_name("shop_web").next();
        check_deployer(&world.state, &world.stack("shop"), old.map(AsRef::as_ref), &spec)
    };
    world.deploy_in("shop", web().with_route("old.a.test:80").with_route("*.other.test:80"));
    world.deploy(service("portal").with_route("*.a.test:80"));

    assert_refused(gain(&world, "new.a.test"), "served by the route *.a.test");
    assert_eq!(gain(&world, "old.a.test"), Ok(()));
    assert_eq!(gain(&world, "www.shop.a.test"), Ok(()));
    assert_eq!(gain(&world, "www.other.test"), Ok(()));

    let shop = world.stack("shop");
    assert_refused(may_route(&world.state, Some(&shop), &route("new.a.test:80")), "*.a.test");
    assert_eq!(may_route(&world.state, Some(&shop), &route("old.a.test/x:80")), Ok(()));
}

#[test]
fn labels_outside_a_stack_cannot_route_its_hosts() {
    let mut world = granted(&["shop.test"]);
    world.deploy_in("shop", web().with_route("shop.test:80"));

    assert_refused(may_route(&world.state, None, &route("shop.test/x:80")), "stack shop serves");
    assert_eq!(may_route(&world.state, None, &route("other.test:80")), Ok(()));
}

#[test]
fn a_route_asks_only_the_stacks_own_or_a_granted_login_service() {
    let mut world = granted(&["shop.test"]);
    world.deploy_in("shop", service("shop_auth"));
    world.deploy_in("blog", service("blog_auth"));
    world.deploy(service("sso"));
    let asking = |world: &World, host: &str| {
        check(world, &web().with_route(&format!("shop.test:80,forward-auth=http://{host}:80/")))
    };

    assert_eq!(asking(&world, "auth"), Ok(()));
    assert_refused(asking(&world, "sso"), "--login");
    assert_refused(asking(&world, "login.example.com"), "not a service of the stack");

    world.edit_stack("shop", |stack| stack.logins.extend(["sso".into(), "blog_auth".into()]));
    assert_eq!(asking(&world, "sso"), Ok(()));
    assert_refused(asking(&world, "blog_auth"), "is not in stack shop");
}

#[test]
fn a_route_serves_only_a_certificate_of_its_stack() {
    let mut world = granted(&["shop.test"]);
    world.add_secret("shop_tls", "");
    world.add_secret("blog_tls", "");
    let serving =
        |name| check(&world, &web().with_route(&format!("shop.test:80,certificate={name}")));

    assert_eq!(serving("shop_tls"), Ok(()));
    assert_refused(serving("blog_tls"), "does not belong");
}
