//! Tests of where the nodes open the ports that a compose file leaves to the defaults.

use std::sync::Arc;

use test_state::mounts::volume;
use test_state::specs::{EditSpec, service};
use test_state::{World, node_id};
use types::ingress::address::{FloatingAddress, Phase};
use types::port_set::{OF_DATABASES_LABEL, WITHOUT_ADDRESS_LABEL, WITHOUT_MODE_LABEL};
use types::service::{Endpoint, EndpointSpec, PortConfig};
use types::{EngineLabel, ServiceSpec, TaskId, TaskState};

use crate::Registry;

const LOCAL: &str = "127.0.0.1";

/// Three nodes, and a registry that follows their cluster.
struct Ports {
    world: World,
    registry: Registry,
}

test_state::extends_world!(Ports);

/// A service with `--publish 8080:80`.
fn published() -> ServiceSpec {
    let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
    let endpoint = EndpointSpec { ports: vec![port], ..EndpointSpec::default() };
    service("web").with(|spec| spec.endpoint = Some(endpoint))
}

/// With `ports: ["0.0.0.0:8080:80"]` under `compose up`.
fn with_address() -> ServiceSpec {
    published().with_label(WITHOUT_MODE_LABEL, "8080/tcp")
}

/// With `ports: ["8080:80"]` under `compose up`.
fn plain() -> ServiceSpec {
    with_address().with_label(WITHOUT_ADDRESS_LABEL, "8080/tcp")
}

/// With `mode: ingress` under `compose up`.
fn in_mesh() -> ServiceSpec {
    published().with_label(WITHOUT_ADDRESS_LABEL, "8080/tcp")
}

impl Ports {
    /// Deploys a spec, and starts its task on node 2.
    fn running(spec: ServiceSpec) -> (Self, TaskId) {
        let mut world = World::with_nodes(3);
        world.add_network("ingress", |network| network.ingress = true);
        world.take_changes();

        let mut ports = Self { registry: Registry::new(&world.state), world };
        ports.deploy(spec);
        let task = ports.start(1, 2);
        (ports, task)
    }

    fn start(&mut self, slot: u64, node: u128) -> TaskId {
        let spec = self.service("web").spec.endpoint.clone().unwrap();
        let endpoint = Endpoint { ports: spec.ports.clone(), spec, virtual_ips: Vec::new() };
        let task = self.start_task("web", slot, node);
        self.edit_task(task, |task| task.endpoint = Some(Arc::new(endpoint)));
        task
    }

    fn admit(&mut self, node: u128, ports: &str) {
        self.edit_node(node, |node| {
            let description = Arc::make_mut(node.description.as_mut().unwrap());
            EngineLabel::AdmittedPorts.set(&mut description.engine.labels, ports);
        });
    }

    fn float(&mut self, holder: u128) {
        let address = FloatingAddress {
            address: [192, 0, 2, 9].into(),
            provider: None,
            phase: Phase::Active,
            generation: 1,
            holder: Some(node_id(holder)),
            counter: 1,
            former_holders: Vec::new(),
            changed_at: self.now,
            reason: String::new(),
            routing: Default::default(),
        };
        self.edit_ingress(|ingress| ingress.addresses = vec![address]);
    }

    /// Returns where each node opens the port of a task.
    #[track_caller]
    fn binds(&mut self, task: TaskId) -> [String; 3] {
        for change in self.world.take_changes() {
            self.registry.observe(&change, &self.world.state);
        }
        assert_eq!(self.registry.mesh, Registry::new(&self.world.state).mesh);

        let backend = &self.registry.mesh.as_ref().unwrap().backends[&task];
        let port = backend.ports().next().unwrap();
        [1, 2, 3].map(|node| {
            backend.bind(port, node_id(node)).map_or("closed".to_owned(), |bind| bind.to_string())
        })
    }
}

#[test]
fn a_spec_decides_where_its_port_is_open() {
    let on_n2 = "node.hostname==n2";
    let protected = "shop.test:80,allow=10.0.0.0/8";
    let with_port_constraint = |spec: &mut ServiceSpec| {
        spec.endpoint.as_mut().unwrap().ports[0].name = format!("swarm.only:*;{on_n2}");
    };
    for (case, (spec, expected)) in [
        (plain(), ["*", "*", "*"]),
        (plain().with_constraint(on_n2), [LOCAL, "*", LOCAL]),
        (with_address().with_constraint(on_n2), [LOCAL, "*", LOCAL]),
        (in_mesh().with_constraint(on_n2), ["*", "*", "*"]),
        (published().with_constraint(on_n2).with_image("postgres:18"), ["*", "*", "*"]),
        (plain().with_image("postgres:18"), [LOCAL; 3]),
        (in_mesh().with_image("bitnami/redis"), [LOCAL; 3]),
        (with_address().with_image("postgres:18"), ["*", "*", "*"]),
        (plain().with_label(OF_DATABASES_LABEL, "8080/tcp"), [LOCAL; 3]),
        (plain().with_label(OF_DATABASES_LABEL, "5432/tcp"), ["*", "*", "*"]),
        (plain().with_image("mongo-express"), ["*", "*", "*"]),
        (plain().with_route(protected), [LOCAL; 3]),
        (plain().with_route("shop.test:80").with_route("shop.test/admin,deny"), [LOCAL; 3]),
        (plain().with_route("shop.test:80"), ["*", "*", "*"]),
        (plain().with_route("shop.test:3000,allow=10.0.0.0/8"), ["*", "*", "*"]),
        (with_address().with_route(protected), ["*", "*", "*"]),
        (in_mesh().with(with_port_constraint), ["closed", "*", "closed"]),
        (in_mesh().with(with_port_constraint).with_image("redis"), ["closed", LOCAL, "closed"]),
    ]
    .into_iter()
    .enumerate()
    {
        let (mut ports, task) = Ports::running(spec);
        assert_eq!(ports.binds(task), expected, "case {case}");
    }
}

#[test]
fn a_port_follows_the_data_of_its_service() {
    let (mut ports, task) = Ports::running(plain().with_mount(volume("data", &[])));
    assert_eq!(ports.binds(task), ["*", "*", "*"]);

    ports.add_claim("data", 1, 2);
    assert_eq!(ports.binds(task), [LOCAL, "*", LOCAL]);

    // A task that may run anywhere opens the port everywhere, until it has ended.
    ports.deploy(plain());
    let unpinned = ports.start(2, 3);
    assert_eq!(ports.binds(task), ["*", "*", "*"]);
    ports.end_task(unpinned, TaskState::Shutdown);
    assert_eq!(ports.binds(task), [LOCAL, "*", LOCAL]);
}

#[test]
fn a_firewall_closes_a_port_without_an_address_also_at_a_floating_one() {
    let (mut ports, task) = Ports::running(plain().with_constraint("node.hostname!=n1"));
    let floating = "127.0.0.1,192.0.2.9";
    ports.float(1);
    assert_eq!(ports.binds(task), [floating, "*", "*"]);

    ports.admit(2, "22/tcp,8080/udp");
    ports.admit(3, "8000-9000/tcp");
    assert_eq!(ports.binds(task), [floating, floating, "*"]);

    ports.float(2);
    assert_eq!(ports.binds(task), [LOCAL, LOCAL, "*"]);

    ports.deploy(with_address());
    assert_eq!(ports.binds(task), ["*", "*", "*"]);
}

#[test]
fn a_running_task_follows_its_service_and_a_dropped_port_stays_closed() {
    let (mut ports, task) = Ports::running(published().with_image("redis"));
    assert_eq!(ports.binds(task), ["*", "*", "*"]);

    ports.deploy(plain().with_image("redis"));
    assert_eq!(ports.binds(task), [LOCAL; 3]);

    ports.deploy(service("web").with_image("redis"));
    assert_eq!(ports.binds(task), [LOCAL; 3]);
}
