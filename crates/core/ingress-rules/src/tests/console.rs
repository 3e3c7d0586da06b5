//! The console has a host of its own, so that no service gets its cookies.

use types::NodeRole;
use types::ingress::Console;

use super::*;
use crate::console;

fn publish(world: &mut World, host: &str) -> crate::Result<String> {
    let wanted = Console { host: host.to_owned(), certificate: None };
    world.write(|draft| console::publish(draft, Some(wanted)))
}

#[test]
fn the_console_shares_its_host_with_no_service() {
    let mut world = with_ingress();
    world.deploy(routed("web", &["a.test/shop:80"]));

    assert_refused(publish(&mut world, "A.test"), "needs a host of its own");
    for host in ["192.0.2.1", "app.localhost"] {
        assert_refused(publish(&mut world, host), "could receive the logins");
    }
    assert_refused(publish(&mut world, "*.b.test"), "not a host name");
    assert_refused(publish(&mut World::with_nodes(1), "b.test"), "needs the ingress");

    assert_eq!(publish(&mut world, "b.test").unwrap(), "https://b.test");
    let check = |route: &str| console::check_route(&world.state, &route.parse().unwrap());
    assert_refused(check("b.test/shop:80"), "belongs to the web console");
    assert!(check("c.test:80").is_ok());
}

#[test]
fn only_managers_that_are_up_serve_the_console() {
    let mut world = with_ingress();
    world.edit_node(2, |node| node.role = NodeRole::Manager);
    publish(&mut world, "console.test").unwrap();
    let local_tasks =
        |node| crate::table::of_node(&world.state, node_id(node)).unwrap().tasks.len();

    assert_eq!(entry(&world).routes[0].host, "console.test");
    assert_eq!([local_tasks(1), local_tasks(2)], [0, 1]);

    world.edit_node(2, |node| node.status.state = types::NodeState::Down);
    assert_eq!(console::servers(&world.state).count(), 0);
}

#[test]
fn the_secret_with_the_certificate_of_the_console_cannot_be_removed() {
    let mut world = with_ingress();
    let published = Console { host: "console.test".into(), certificate: Some("tls".into()) };
    world.edit_ingress(|ingress| ingress.console = Some(published));

    assert_refused(console::check_removal(&world.state, "TLS"), "certificate of the web console");
    assert!(console::check_removal(&world.state, "other").is_ok());
}
