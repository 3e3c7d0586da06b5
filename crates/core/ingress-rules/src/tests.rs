//! Tests of each rule on its own. Those of `control` and `access` apply them to requests.

mod certificates;
mod console;
mod credentials;
mod login_reports;
mod logins;
mod own_certificates;
mod route_files;
mod shared_middleware;
mod tables;
mod traefik;

use test_state::specs::{EditSpec, service};
use test_state::{World, node_id};
use types::ServiceSpec;

/// Returns two nodes with proxies. The first one is the only entry node.
fn with_ingress() -> World {
    let mut world = World::with_nodes(2);
    world.edit_ingress(|ingress| ingress.settings.constraints.push("node.hostname==n1".into()));
    for node in 1..=2 {
        world.edit_node(node, |record| record.status.addr = format!("192.0.2.{node}"));
        world.add_proxy(node);
    }
    world
}

fn routed(name: &str, routes: &[&str]) -> ServiceSpec {
    routes.iter().fold(service(name), |spec, route| spec.with_route(route))
}

fn entry(world: &World) -> ingress_routes::Entry {
    crate::table::of_node(&world.state, node_id(1)).unwrap().entry.unwrap()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, impl ToString>, cause: &str) {
    let text = result.map_err(|error| error.to_string()).expect_err(cause);
    assert!(text.contains(cause), "{cause:?} is not in {text:?}");
}
