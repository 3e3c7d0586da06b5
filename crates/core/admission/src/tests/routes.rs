//! The routes and ports that the ingress cannot serve.

use test_state::World;
use test_state::specs::{EditSpec, service};
use types::ServiceSpec;
use types::network::NetworkAttachmentConfig;
use types::service::{EndpointSpec, PortConfig, Protocol, PublishMode};

use crate::routes::{self, contested_port};

const LOGIN: &str = "forward-auth=http://auth:80/";

fn with_ingress() -> World {
    let mut world = World::with_nodes(2);
    world.edit_ingress(|_| {});
    world
}

fn routed(name: &str, routes: &[&str]) -> ServiceSpec {
    routes.iter().fold(service(name), |spec, route| spec.with_route(route))
}

/// Returns why a spec is refused, or an empty text.
fn refusal(world: &World, spec: &ServiceSpec) -> String {
    let id = world.state.services().by_name(&spec.annotations.name).next().map(|old| old.id);
    routes::check(&world.state, id, spec).err().map(|error| error.to_string()).unwrap_or_default()
}

fn publishing(published_port: u32, protocol: Protocol, publish_mode: PublishMode) -> ServiceSpec {
    let ports = vec![PortConfig { published_port, protocol, publish_mode, ..Default::default() }];
    service("web").with(|spec| spec.endpoint = Some(EndpointSpec { ports, ..Default::default() }))
}

#[test]
fn an_address_belongs_to_one_service_unless_both_routes_have_a_weight() {
    let mut world = with_ingress();
    world.deploy(routed("blue", &["a.test:80", "shared.test:80,weight=1"]));

    assert_eq!(refusal(&world, &routed("blue", &["a.test:81"])), "");
    assert_eq!(
        refusal(&world, &routed("green", &["a.test/api:80", "shared.test:80,weight=9"])),
        ""
    );
    for route in ["a.test:80", "a.test:80,weight=1", "shared.test:80"] {
        assert!(
            refusal(&world, &routed("green", &[route])).contains("belongs to service \"blue\"")
        );
    }
    assert!(refusal(&world, &routed("green", &["b.test:80", "b.test:81"])).contains("given twice"));
}

#[test]
fn a_router_does_not_silently_take_the_requests_of_a_plain_route() {
    let mut world = with_ingress();
    world.deploy(routed("blue", &["a.test:80"]));
    let router = |address| {
        routed("green", &[address]).with(|spec| {
            let route = spec.options.routes.values_mut().next().unwrap();
            route.router = Some("green".to_owned());
            route.priority = Some(20);
        })
    };

    assert!(refusal(&world, &router("a.test:80")).contains("belongs to service \"blue\""));
    assert_eq!(refusal(&world, &router("a.test/api:80")), "");
}

#[test]
fn a_service_has_at_most_a_hundred_routes() {
    let with_routes = |count| {
        (0..count)
            .fold(service("web"), |spec, number| spec.with_route(&format!("h{number}.test:80")))
    };

    assert_eq!(refusal(&with_ingress(), &with_routes(100)), "");
    assert!(refusal(&with_ingress(), &with_routes(101)).contains("100 routes"));
}

#[test]
fn a_routed_service_needs_a_network_that_the_proxy_can_reach() {
    let mut world = with_ingress();
    let internal = world.add_network("back", |spec| spec.internal = true);
    let open = world.add_network("front", |_| {});
    let attached = |networks: &[types::NetworkId]| {
        let attachments = networks
            .iter()
            .map(|id| NetworkAttachmentConfig { target: id.to_string(), ..Default::default() });
        routed("web", &["a.test:80"]).with(|spec| spec.task.networks.extend(attachments))
    };

    assert!(refusal(&world, &attached(&[internal])).contains("not internal"));
    assert_eq!(refusal(&world, &attached(&[internal, open])), "");
}

#[test]
fn the_ports_of_the_ingress_are_free_only_for_udp_and_on_other_nodes() {
    use {Protocol::*, PublishMode::*};
    let mut world = with_ingress();
    let contested = |world: &World, spec: ServiceSpec| {
        contested_port(&world.state, &world.state.ingress().unwrap().settings, &spec)
    };
    let on = |node: &str, mode| {
        publishing(443, Tcp, mode).with_constraint(&format!("node.hostname=={node}"))
    };

    assert!(refusal(&world, &publishing(80, Tcp, Ingress)).contains("port 80 belongs"));
    assert_eq!(contested(&world, publishing(443, Udp, Ingress)), None);
    assert_eq!(contested(&world, publishing(8443, Tcp, Ingress)), None);
    assert_eq!(contested(&world, on("n2", Host)), Some(443));

    world.edit_ingress(|ingress| ingress.settings.constraints.push("node.hostname==n1".into()));
    assert_eq!(contested(&world, on("n2", Host)), None);
    assert_eq!(contested(&world, on("n1", Host)), Some(443));
    assert_eq!(contested(&world, on("n2", Ingress)), Some(443));
    assert_eq!(contested(&world, publishing(443, Tcp, Host)), Some(443));
}

#[test]
fn routes_that_lead_around_a_login_or_do_nothing_get_a_warning() {
    let mut world = with_ingress();
    let warnings = |world: &World, spec: &ServiceSpec| routes::warnings(&world.state, None, spec);
    let plain = routed("web", &["a.test:80,weight=1"]);
    assert_eq!(warnings(&world, &plain), [""; 0]);
    assert!(warnings(&World::with_nodes(1), &plain)[0].contains("ingress enable"));
    assert_eq!(warnings(&World::with_nodes(1), &service("web")), [""; 0]);

    let bypass = routed("web", &[&format!("a.test/admin:80,{LOGIN}"), "b.test:80"]);
    assert!(
        warnings(&world, &bypass)[0].contains("same port as a.test/admin without its protection")
    );
    assert!(routes::missing(&world.state, None, &bypass)[0].starts_with("route a.test/admin:"));

    world.deploy(routed("blue", &["a.test:80,weight=1", &format!("c.test:80,weight=1,{LOGIN}")]));
    assert_eq!(warnings(&world, &plain), [""; 0]);
    let unprotected = routed("web", &["c.test:80,weight=1"]);
    assert!(
        warnings(&world, &unprotected)[0].contains("shares route c.test with other middleware")
    );
}

#[test]
fn a_route_beside_a_login_is_not_reported_as_closed() {
    let problem = |open: &str| {
        let spec = routed("web", &[open, &format!("a.test/admin:80,{LOGIN}")]);
        routes::bypass_problem(&spec, &open.parse().unwrap())
    };

    assert!(problem("a.test/admin/api:8080").is_none());
    assert!(problem("a.test:80").is_none());
}
