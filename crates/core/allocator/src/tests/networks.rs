//! Tests of subnets, virtual IPs and task addresses.

use std::sync::Arc;

use cluster_state::{Action, Key, Object};
use types::network::{IpamConfig, IpamOptions, NetworkAttachmentConfig};
use types::node::{EngineDescription, NodeDescription};
use types::service::ResolutionMode;
use types::{
    Annotations, Capability, Network, NetworkSpec, Node, NodeId, NodeSpec, ServiceId, ServiceSpec,
    TaskId, TaskState,
};

use super::{Harness, spec};
use crate::{SubnetError, allocate_network};

fn wanted(name: &str, subnet: &str) -> NetworkSpec {
    let config = IpamConfig { subnet: subnet.to_owned(), ..IpamConfig::default() };
    NetworkSpec {
        annotations: Annotations::named(name),
        ipam: (!subnet.is_empty()).then(|| IpamOptions { driver: None, configs: vec![config] }),
        ..NetworkSpec::default()
    }
}

fn on(name: &str, networks: &[&str]) -> ServiceSpec {
    let attached = networks.iter().map(|target| NetworkAttachmentConfig {
        target: (*target).to_owned(),
        aliases: vec!["www".to_owned()],
        ..NetworkAttachmentConfig::default()
    });
    let mut spec = spec(name, Vec::new());
    spec.task.networks = attached.collect();
    spec
}

impl Harness {
    fn network(&mut self, name: &str, subnet: &str) -> Result<Network, SubnetError> {
        let spec = wanted(name, subnet);
        let network = allocate_network(&self.state, spec, &mut self.entropy)?;
        self.apply(vec![Action::Create(Object::from(network.clone()))]);
        Ok(network)
    }

    fn virtual_ips(&self, id: ServiceId) -> Vec<String> {
        let service = self.state.services().get(id).unwrap();
        let endpoint = service.endpoint.iter().flat_map(|e| &e.virtual_ips);
        endpoint.map(|ip| ip.addr.clone()).collect()
    }

    fn addresses(&self, id: TaskId) -> Vec<String> {
        let networks = self.get(id).networks.iter();
        networks.flat_map(|n| n.addresses.clone()).collect()
    }

    fn redeclare(&mut self, id: ServiceId, spec: ServiceSpec) {
        let mut service = types::Service::clone(self.state.services().get(id).unwrap());
        service.spec = spec.into();
        service.spec_version = service.meta.version;
        self.apply(vec![Action::Update(Object::from(service))]);
    }

    fn end(&mut self, id: TaskId) {
        let mut status = self.get(id).status.clone();
        status.state = TaskState::Failed;
        let status = Box::new(status);
        self.apply(vec![Action::Report { task: id, status }]);
    }
}

#[test]
fn allocates_virtual_ip_and_task_addresses() {
    let mut harness = Harness::new();
    let front = harness.network("front", "").unwrap();
    let service = harness.declare(on("web", &["front", "host"]));
    let (one, two) = (harness.task(service), harness.task(service));
    harness.settle();
    assert_eq!(harness.virtual_ips(service), ["10.0.0.2/24"]);
    let mut given = [harness.addresses(one), harness.addresses(two)].concat();
    given.sort();
    assert_eq!(given, ["10.0.0.3/24", "10.0.0.4/24"]);
    let task = harness.get(one);
    assert_eq!(task.status.state, TaskState::Pending);
    assert_eq!(task.networks[0].aliases, ["www"]);
    assert_eq!(task.networks[0].network.vni(), front.vni());
    let shared = harness.state.networks().get(front.id).unwrap();
    assert!(Arc::ptr_eq(shared, &task.networks[0].network));
}

#[test]
fn a_task_on_a_network_that_was_removed_waits_and_says_so() {
    let mut harness = Harness::new();
    harness.network("front", "").unwrap();
    let service = harness.declare(on("web", &["front", "lost"]));
    let one = harness.task(service);
    harness.settle();
    let task = harness.get(one);
    assert_eq!(task.status.state, TaskState::New);
    assert_eq!(&*task.status.err, "network lost was removed from the cluster");
    // The partial allocation was released.
    let other = harness.declare(on("db", &["front"]));
    let two = harness.task(other);
    harness.settle();
    assert_eq!(harness.addresses(two), ["10.0.0.4/24"]);
}

#[test]
fn virtual_ips_follow_spec_and_stay_stable() {
    let mut harness = Harness::new();
    harness.network("front", "").unwrap();
    harness.network("back", "").unwrap();
    let service = harness.declare(on("web", &["front"]));
    harness.settle();
    let other = harness.declare(on("db", &["front"]));
    harness.settle();
    assert_eq!(harness.virtual_ips(other), ["10.0.0.3/24"]);
    harness.redeclare(service, on("web", &["back", "front"]));
    harness.settle();
    assert_eq!(harness.virtual_ips(service), ["10.0.1.2/24", "10.0.0.2/24"]);
    let mut by_name = on("web", &["front"]);
    by_name.endpoint.as_mut().unwrap().mode = ResolutionMode::DnsRoundRobin;
    harness.redeclare(service, by_name);
    harness.settle();
    assert_eq!(harness.virtual_ips(service), [""; 0]);
}

#[test]
fn task_waits_until_an_address_is_free() {
    let mut harness = Harness::new();
    // The gateway and the virtual IP leave four addresses.
    harness.network("small", "192.0.2.0/29").unwrap();
    let service = harness.declare(on("web", &["small"]));
    let tasks: Vec<_> = (0..5).map(|_| harness.task(service)).collect();
    harness.settle();
    let waits = |harness: &Harness| -> Vec<_> {
        let states = tasks.iter().map(|id| (*id, harness.get(*id).clone()));
        states.filter(|(_, t)| t.status.state == TaskState::New).collect()
    };
    let waiting = waits(&harness);
    assert_eq!(waiting.len(), 1);
    let why = &waiting[0].1.status.err;
    assert!(why.starts_with("no address is left in 192.0.2.0/29 of network small"), "{why}");
    let ended = *tasks.iter().find(|id| **id != waiting[0].0).unwrap();
    harness.end(ended);
    harness.apply(vec![Action::Remove(Key::Task(ended))]);
    harness.now = harness.now.plus(std::time::Duration::from_secs(60));
    harness.settle();
    assert_eq!(harness.get(waiting[0].0).status.state, TaskState::Pending);
}

#[test]
fn networks_get_subnets_that_overlap_with_no_other_and_hold_no_node() {
    let mut harness = Harness::new();
    let subnet = |network: &Network| network.subnet().unwrap().subnet.clone();
    let mut node = Node::new(NodeId::from_u128(1).unwrap(), NodeSpec::default());
    node.status.addr = "10.0.1.7:2377".into();
    harness.apply(vec![Action::Create(Object::from(node))]);
    let (one, two) = (harness.network("a", "").unwrap(), harness.network("b", "").unwrap());
    assert_eq!((&*subnet(&one), &*subnet(&two)), ("10.0.0.0/24", "10.0.2.0/24"));
    assert_ne!(one.vni(), two.vni());
    let refused = harness.network("c", "10.0.2.128/25").unwrap_err().to_string();
    assert_eq!(
        refused,
        "subnet 10.0.2.128/25 overlaps with 10.0.2.0/24 of network b, choose another"
    );
    harness.apply(vec![Action::Remove(Key::Network(two.id))]);
    assert_eq!(subnet(&harness.network("c", "10.0.2.128/25").unwrap()), "10.0.2.128/25");
}

#[test]
fn ingress_port_creates_network_and_node_addresses() {
    let mut harness = Harness::new();
    let node = |n: u128, capabilities: Vec<Capability>| {
        let mut node = Node::new(NodeId::from_u128(n).unwrap(), NodeSpec::default());
        let plugins = capabilities.into_iter().collect();
        let engine = EngineDescription { plugins, ..EngineDescription::default() };
        node.description = Some(Arc::new(NodeDescription { engine, ..NodeDescription::default() }));
        Action::Create(Object::from(node))
    };
    let able = || vec![Capability::OverlayNetworks];
    harness.apply(vec![node(1, able()), node(2, Vec::new())]);
    harness.service("inner", vec![super::host_port(80, 0)]);
    harness.settle();
    assert!(harness.state.networks().is_empty(), "nobody asks for it");
    harness.service("web", vec![super::port(80, 8080)]);
    harness.settle();
    harness.apply(vec![node(3, able())]);
    harness.settle();
    let mesh = harness.state.networks().iter().next().unwrap();
    assert!(mesh.spec.ingress && mesh.vni().is_some());
    let places = harness.state.nodes().iter().map(|node| {
        let places = node.attachments.iter().flat_map(|a| &a.addresses);
        places.map(String::as_str).collect::<Vec<_>>()
    });
    let places: Vec<_> = places.collect();
    let none: Vec<&str> = Vec::new();
    assert_eq!(places, [vec!["169.254.64.2/18"], none, vec!["169.254.64.3/18"]]);
}

#[test]
fn prefers_subnets_outside_node_routes() {
    for (routes, chosen) in [
        ("10.0.0.0/16 10.0.3.0/24 10.1.0.250/32", "10.1.1.0/24"),
        ("10.0.0.0/8 10.0.0.0/24 nonsense", "10.0.1.0/24"),
        ("10.0.0.0/9 10.128.0.0/9", "10.0.0.0/24"),
    ] {
        let mut description = NodeDescription::default();
        let label = types::EngineLabel::Routes.key();
        description.engine.labels.insert(label.into(), routes.into());
        let mut node = Node::new(NodeId::from_u128(1).unwrap(), NodeSpec::default());
        node.description = Some(Arc::new(description));
        let mut harness = Harness::new();
        harness.apply(vec![Action::Create(Object::from(node))]);
        let network = harness.network("a", "").unwrap();
        assert_eq!(network.subnet().unwrap().subnet, chosen);
    }
}

#[test]
fn refuses_the_subnet_of_a_gateway_bridge_but_not_that_of_another_bridge() {
    let mut description = NodeDescription::default();
    let labels = &mut description.engine.labels;
    types::EngineLabel::Routes.set(labels, "172.18.0.0/16 172.19.0.0/16");
    types::EngineLabel::GatewaySubnet.set(labels, "172.18.0.0/16");
    types::EngineLabel::SealedSubnet.set(labels, "172.31.224.0/20");
    let mut node = Node::new(NodeId::from_u128(1).unwrap(), NodeSpec::default());
    node.description = Some(Arc::new(description));
    let mut harness = Harness::new();
    harness.apply(vec![Action::Create(Object::from(node))]);

    for subnet in ["172.18.0.0/16", "172.18.5.0/24", "172.16.0.0/12"] {
        let refused = harness.network("a", subnet).unwrap_err().to_string();
        assert!(refused.contains("has 172.18.0.0/16 on docker_gwbridge"), "{refused}");
    }
    let refused = harness.network("a", "172.31.0.0/16").unwrap_err().to_string();
    assert!(refused.contains("has 172.31.224.0/20 on docker_sealed"), "{refused}");

    harness.network("a", "172.19.0.0/16").unwrap();
    let internal = NetworkSpec { internal: true, ..wanted("b", "172.18.0.0/16") };
    allocate_network(&harness.state, internal, &mut harness.entropy).unwrap();
}

#[test]
fn the_mtu_of_a_new_network_fits_the_smallest_link() {
    let mtu_option = types::network::MTU_OPTION;
    for (links, option, ipv6_enabled, expected) in [
        (["1500", "9000"], None, false, 1450),
        (["1500", "1450"], None, false, 1400),
        (["nonsense", "1280"], None, false, 1230),
        (["1500", "1280"], None, true, 1280),
        (["1500", "0"], None, false, 576),
        (["9000", "9000"], Some(("encrypted", "")), false, 1370),
        (["1500", "1450"], Some(("encrypted", "")), false, 1320),
        (["1280", "1280"], Some((mtu_option, "1440")), false, 1440),
    ] {
        let mut harness = Harness::new();
        for (n, link) in (1..).zip(links) {
            let mut description = NodeDescription::default();
            let label = types::EngineLabel::LinkMtu.key();
            description.engine.labels.insert(label.into(), link.into());
            let mut node = Node::new(NodeId::from_u128(n).unwrap(), NodeSpec::default());
            node.description = Some(Arc::new(description));
            harness.apply(vec![Action::Create(Object::from(node))]);
        }
        let driver = option.map(|(key, value)| types::Driver {
            name: String::new(),
            options: [(key.to_owned(), value.to_owned())].into(),
        });
        let spec = NetworkSpec { driver, ipv6_enabled, ..wanted("a", "") };
        let network = allocate_network(&harness.state, spec, &mut harness.entropy).unwrap();
        assert_eq!(network.mtu(), expected, "{links:?} {option:?}");
    }
}

impl Harness {
    /// Creates the attachment task of a standalone container.
    fn attach(&mut self, network: &Network, address: &str) -> TaskId {
        let id = TaskId::random(&mut self.entropy);
        let mut task = types::Task::new(id, ServiceSpec::default());
        task.node_id = Some(NodeId::MIN);
        let wanted = types::Attachment {
            address: address.parse().ok(),
            ..types::Attachment::new(network.id, "c1", "e1", "name")
        };
        wanted.write(&mut task);
        self.apply(vec![Action::Create(Object::from(task))]);
        id
    }
}

#[test]
fn a_container_gets_the_address_that_it_asks_for_unless_that_is_held_or_outside() {
    let mut harness = Harness::new();
    let mut spec = wanted("front", "10.9.0.0/24");
    spec.ipam.as_mut().unwrap().configs[0].range = "10.9.0.128/25".to_owned();
    let network = allocate_network(&harness.state, spec, &mut harness.entropy).unwrap();
    harness.apply(vec![Action::Create(Object::from(network.clone()))]);
    let service = harness.declare(on("web", &["front"]));
    harness.settle();
    let virtual_ip = harness.virtual_ips(service)[0].replace("/24", "");
    let gateway = network.subnet().unwrap().gateway.clone();
    let asked = ["10.9.0.7", "10.9.0.7", "", &virtual_ip, &gateway, "10.8.0.7", "10.9.0.255"];
    let ids = asked.map(|address| harness.attach(&network, address));
    harness.settle();
    let mut rivals =
        [ids[0], ids[1]].map(|id| (harness.get(id).status.state, harness.addresses(id)));
    rivals.sort();
    let won = (TaskState::Running, vec!["10.9.0.7/24".to_owned()]);
    assert_eq!(rivals, [won, (TaskState::Rejected, Vec::new())]);
    let free = types::network::ipv4_without_prefix(&harness.addresses(ids[2])[0]).unwrap();
    assert!(free.octets()[3] > 128, "{free} is not from the range");
    for (id, why) in
        ids[3..].iter().zip(["in use", "in use", "not a host address", "not a host address"])
    {
        let err = &harness.get(*id).status.err;
        assert!(err.contains(why), "{err}");
    }
}

#[test]
fn a_static_address_goes_only_to_its_service_and_to_one_task_at_a_time() {
    let mut harness = Harness::new();
    harness.network("front", "10.0.0.0/24").unwrap();
    let mut spec = on("db", &["front"]);
    spec.task.networks[0].addresses = vec!["10.0.0.2".to_owned()];
    let db = harness.declare(spec);
    harness.settle();
    assert_eq!(harness.virtual_ips(db), ["10.0.0.3/24"]);

    let first = harness.task(db);
    harness.settle();
    let second = harness.task(db);
    harness.settle();
    assert_eq!(harness.addresses(first), ["10.0.0.2/24"]);
    assert!(harness.get(second).status.err.contains("already in use"));

    harness.end(first);
    harness.settle();
    assert_eq!(harness.addresses(second), ["10.0.0.2/24"]);
}
