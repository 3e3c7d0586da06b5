//! Tests of network updates and DNS resolution.

mod default_ports;
mod lost_peers;
mod silent_peers;

use std::net::Ipv4Addr;
use std::sync::Arc;

use cluster_state::{Action, Commit, Key, Object, State, Transaction};
use proptest::prelude::*;
use types::id::ReplicationGroupId;
use types::naming::STACK_LABEL;
use types::network::NetworkAttachment;
use types::replication::{CopyReport, GroupPhase, GroupSpec, ReplicationGroup};
use types::service::{Endpoint, VirtualIp};
use types::{
    Annotations, Cluster, ClusterId, ContainerSpec, Inventory, Meta, Network, NetworkId,
    NetworkSpec, Node, NodeId, NodeSpec, NodeState, Runtime, ServiceId, ServiceSpec, Task, TaskId,
    TaskState, Timestamp,
};

use crate::{NodeNetworks, NodeSubscription, Registry};

const HERE: u128 = 1;
const THERE: u128 = 2;

struct Harness {
    state: State,
    registry: Registry,
    networks: Vec<Arc<Network>>,
}

fn network(n: u128, name: &str) -> Arc<Network> {
    Arc::new(Network {
        id: NetworkId::from_u128(n).unwrap(),
        meta: Meta::default(),
        spec: NetworkSpec { annotations: Annotations::named(name), ..NetworkSpec::default() },
        driver_state: None,
        ipam: None,
        pending_delete: false,
    })
}

fn node(n: u128) -> NodeId {
    NodeId::from_u128(n).unwrap()
}

fn ip(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}

impl Harness {
    fn new() -> Self {
        let state = State::default();
        let mut harness = Self {
            registry: Registry::new(&state),
            state,
            networks: vec![network(1, "front"), network(2, "back")],
        };
        for n in [HERE, THERE] {
            let mut there = Node::new(node(n), NodeSpec::default());
            there.status.state = NodeState::Ready;
            there.status.addr = format!("192.0.2.{n}");
            harness.apply(Action::Create(Object::from(there)));
        }
        harness
    }

    fn apply(&mut self, action: Action) {
        let tx = Transaction {
            digest: None,
            version: self.state.version() + 1,
            at: Timestamp::from_secs(self.state.version() + 1),
            actions: vec![action],
        };
        let commit: Commit = self.state.apply(&tx).unwrap();
        for change in &commit.changes {
            self.registry.observe(change, &self.state);
        }
    }

    /// Runs a task of `service` on a node. `networks` are indexes into `self.networks`.
    fn run(&mut self, n: u128, service: &str, on: u128, networks: &[usize], vip: Option<&str>) {
        let task = self.task(n, service, on, networks, vip);
        self.apply(Action::Create(Object::from(task)));
    }

    /// A task of a stack's service on `front`, with a host name.
    fn run_in(&mut self, n: u128, (stack, service): (&str, &str), hostname: &str) {
        let vip = format!("10.0.0.{}", 100 + n);
        let mut task = self.task(n, service, HERE, &[0], Some(&vip));
        let spec = Arc::make_mut(&mut task.service_spec);
        spec.annotations.labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        spec.task.runtime = Runtime::Container(Box::new(ContainerSpec {
            hostname: hostname.to_owned(),
            ..ContainerSpec::default()
        }));
        self.apply(Action::Create(Object::from(task)));
    }

    fn task(
        &self,
        n: u128,
        service: &str,
        on: u128,
        networks: &[usize],
        vip: Option<&str>,
    ) -> Task {
        let attached = |at: &usize| NetworkAttachment {
            network: self.networks[*at].clone(),
            addresses: vec![format!("10.0.{at}.{}/24", n + 9)],
            aliases: vec![format!("{service}-alias")],
            driver_attachment_opts: Default::default(),
        };
        let spec =
            ServiceSpec { annotations: Annotations::named(service), ..ServiceSpec::default() };
        let virtual_ips = vip.iter().map(|addr| VirtualIp {
            network_id: self.networks[networks[0]].id,
            addr: format!("{addr}/24"),
        });
        let mut task = Task {
            service_id: ServiceId::from_u128(service.len() as u128),
            slot: u64::try_from(n).unwrap(),
            node_id: Some(node(on)),
            networks: networks.iter().map(attached).collect(),
            endpoint: Some(Arc::new(Endpoint {
                virtual_ips: virtual_ips.collect(),
                ..Endpoint::default()
            })),
            ..Task::new(TaskId::from_u128(n).unwrap(), spec)
        };
        task.status.state = TaskState::Running;
        task
    }

    fn report(&mut self, n: u128, state: TaskState) {
        let task = TaskId::from_u128(n).unwrap();
        let mut status = self.state.tasks().get(task).unwrap().status.clone();
        status.state = state;
        let status = Box::new(status);
        self.apply(Action::Report { task, status });
    }

    fn fail_check(&mut self, n: u128) {
        let task = TaskId::from_u128(n).unwrap();
        let mut status = Box::new(self.state.tasks().get(task).unwrap().status.clone());
        status.err = types::message::UNHEALTHY.into();
        self.apply(Action::Report { task, status });
    }

    fn set_node(&mut self, n: u128, state: NodeState, addr: &str) {
        let mut there = Node::clone(self.state.nodes().get(node(n)).unwrap());
        there.status.state = state;
        there.status.addr = addr.to_owned();
        self.apply(Action::Update(Object::from(there)));
    }

    /// Returns a node's state after a full synchronization.
    fn known(&self, n: u128) -> NodeNetworks {
        let mut attached = NodeNetworks::new(node(n));
        sync(&mut NodeSubscription::new(node(n)), &self.registry, &mut attached);
        attached
    }

    fn resolve(&self, client: &str, name: &str) -> Option<Vec<Ipv4Addr>> {
        let front = self.networks[0].id;
        self.known(HERE).resolve(front, ip(client), name)
    }
}

fn sync(subscription: &mut NodeSubscription, registry: &Registry, attached: &mut NodeNetworks) {
    let updates = subscription.updates(registry);
    updates.into_iter().for_each(|update| attached.apply(update));
}

fn addresses(texts: &[&str]) -> Option<Vec<Ipv4Addr>> {
    Some(texts.iter().map(|text| ip(text)).collect())
}

fn group_spec(primary: u128, standby: u128) -> GroupSpec {
    GroupSpec {
        term: 1,
        index: 0,
        phase: GroupPhase::Paired,
        primary: node(primary),
        standby: Some(node(standby)),
        size: 0,
        usable_size: 0,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes: <_>::default(),
    }
}

#[test]
fn srv_records_list_the_serving_tasks_of_the_clients_networks_with_their_ports() {
    let mut harness = Harness::new();
    harness.run(1, "client", HERE, &[0], None);
    harness.run(2, "hidden", HERE, &[1], None);
    for (slot, state) in [(3, TaskState::Running), (4, TaskState::Starting)] {
        let mut task = harness.task(slot, "web", THERE, &[0], Some("10.0.0.100"));
        task.status.state = state;
        let labels = &mut Arc::make_mut(&mut task.service_spec).annotations.labels;
        labels.insert("swarmctl.srv.Metrics".to_owned(), "9100".to_owned());
        labels.insert("swarmctl.srv.dns".to_owned(), "53/udp".to_owned());
        harness.apply(Action::Create(Object::from(task)));
    }
    let attached = harness.known(HERE);

    let front = harness.networks[0].id;
    let client = ip("10.0.0.10");
    let records = |name: &str| attached.resolve_srv(front, client, name);
    let ports = |name: &str| records(name).unwrap().iter().map(|r| r.port).collect::<Vec<_>>();
    assert_eq!(ports("web"), [53, 9100]);
    assert_eq!(ports("_metrics._TCP.tasks.web-alias.front."), [9100]);
    assert_eq!(ports("_80._tcp.web"), [80]);
    assert_eq!(ports("client"), [0]);
    assert!(ports("_dns._tcp.web").is_empty() && ports("_99999._tcp.web").is_empty());
    assert_eq!(records("hidden"), None);
    assert_eq!(records("_sip._udp.example.com"), None);

    let target = records("web").unwrap().pop_first().unwrap().target;
    assert_eq!(attached.resolve(front, client, &target), Some(vec![ip("10.0.0.12")]));
}

#[test]
fn only_nodes_that_a_replication_group_names_or_that_report_a_copy_run_wireguard() {
    let mut harness = Harness::new();
    let mut cluster = Cluster::new(ClusterId::MIN, <_>::default());
    cluster.feature_level = types::level::NEWEST;
    harness.apply(Action::Create(cluster.into()));
    let mut nodes = [1, 2, 3].map(|n| (NodeSubscription::new(node(n)), NodeNetworks::new(node(n))));
    let mut users = |harness: &Harness| {
        nodes.each_mut().map(|(subscription, attached)| {
            sync(subscription, &harness.registry, attached);
            attached.encryption.is_some()
        })
    };
    assert_eq!(users(&harness), [false; 3]);
    let id = ReplicationGroupId::MIN;
    let group = ReplicationGroup {
        id,
        meta: Meta::default(),
        spec: group_spec(1, 3),
        secret: <_>::default(),
        epoch: 0,
        since: Timestamp::ZERO,
        degraded_at: Timestamp::ZERO,
        destination: None,
        verified_at: Timestamp::ZERO,
        differing_bytes: 0,
    };
    harness.apply(Action::Create(group.into()));
    assert_eq!(users(&harness), [true, false, true]);
    let mut inventory = Inventory {
        id: node(2),
        meta: Meta::default(),
        local: <_>::default(),
        shared: <_>::default(),
        empty: std::collections::BTreeSet::new(),
        unnamed: std::collections::BTreeSet::new(),
        network_mounts: std::collections::BTreeSet::new(),
        paths: std::collections::BTreeMap::new(),
        is_disk_full: false,
        generations: <_>::default(),
        replication: <_>::default(),
    };
    let copy = CopyReport {
        spec: group_spec(1, 2),
        size: 0,
        device: None,
        may_resync: false,
        is_refused: false,
        sequence: 0,
        is_restored: false,
        is_damaged: false,
        is_mounted: false,
        finished: <_>::default(),
        differing_bytes: None,
        error: String::new(),
        usage: types::replication::Usage::default(),
    };
    inventory.replication.copies.insert(id, copy);
    harness.apply(Action::Create(inventory.into()));
    assert_eq!(users(&harness), [true; 3]);
    harness.apply(Action::Remove(Key::ReplicationGroup(id)));
    assert_eq!(users(&harness), [false, true, false]);
    harness.apply(Action::Remove(Key::Inventory(node(2))));
    assert_eq!(users(&harness), [false; 3]);
}

#[test]
fn resolves_service_to_virtual_ip_and_tasks_to_addresses() {
    let mut harness = Harness::new();
    harness.run(1, "web", HERE, &[0], Some("10.0.0.2"));
    harness.run(2, "web", THERE, &[0], Some("10.0.0.2"));
    harness.run(3, "db", THERE, &[0], None);
    for name in ["web", "WEB.", "web.front", "web-alias"] {
        assert_eq!(harness.resolve("10.0.0.10", name), addresses(&["10.0.0.2"]), "{name}");
    }
    let both = addresses(&["10.0.0.10", "10.0.0.11"]);
    assert_eq!(harness.resolve("10.0.0.10", "tasks.web"), both);
    assert_eq!(harness.resolve("10.0.0.10", "tasks.web-alias.front"), both);
    assert_eq!(harness.resolve("10.0.0.10", "web.2"), addresses(&["10.0.0.11"]));
    assert_eq!(harness.resolve("10.0.0.10", "db"), addresses(&["10.0.0.12"]));
    assert_eq!(harness.resolve("10.0.0.10", "example.com"), None);
}

#[test]
fn a_task_reaches_itself_by_the_name_of_its_service_while_no_task_serves() {
    let mut harness = Harness::new();
    for n in [1, 2] {
        let mut starting = harness.task(n, "web", HERE, &[0], Some("10.0.0.2"));
        starting.status.state = TaskState::Starting;
        harness.apply(Action::Create(Object::from(starting)));
    }
    harness.run(3, "client", HERE, &[0], None);
    for name in ["web", "web-alias"] {
        assert_eq!(harness.resolve("10.0.0.11", name), addresses(&["10.0.0.11"]));
        assert_eq!(harness.resolve("10.0.0.12", name), addresses(&[]));
    }
    assert_eq!(harness.resolve("10.0.0.11", "tasks.web"), addresses(&[]));
    harness.report(1, TaskState::Running);
    assert_eq!(harness.resolve("10.0.0.11", "web"), addresses(&["10.0.0.2"]));
}

#[test]
fn a_name_leads_to_starting_tasks_on_request_until_one_serves() {
    let mut harness = Harness::new();
    for n in [1, 2, 3] {
        let mut starting = harness.task(n, "db", THERE, &[0], Some("10.0.0.2"));
        starting.status.state = TaskState::Preparing;
        let labels = &mut Arc::make_mut(&mut starting.service_spec).annotations.labels;
        labels.insert(types::naming::RESOLVE_STARTING_LABEL.into(), "true".into());
        harness.apply(Action::Create(Object::from(starting)));
    }
    harness.run(4, "client", HERE, &[0], None);
    assert_eq!(harness.resolve("10.0.0.13", "db"), addresses(&[]));
    harness.report(1, TaskState::Starting);
    harness.report(2, TaskState::Starting);
    let starting = addresses(&["10.0.0.10", "10.0.0.11"]);
    assert_eq!(harness.resolve("10.0.0.13", "db"), starting);
    assert_eq!(harness.resolve("10.0.0.11", "tasks.db"), starting);
    assert_eq!(harness.resolve("10.0.0.11", "db"), addresses(&["10.0.0.11"]));
    harness.report(1, TaskState::Running);
    assert_eq!(harness.resolve("10.0.0.13", "db"), addresses(&["10.0.0.2"]));
}

#[test]
fn a_task_has_the_name_of_its_container_under_docker_compose() {
    let mut harness = Harness::new();
    harness.run_in(1, ("my_shop", "my_shop_web"), "");
    harness.run_in(2, ("my_shop", "my_shop_web"), "");
    let second = harness.resolve("10.0.0.10", "my_shop-web-2");
    assert_eq!(second, addresses(&["10.0.0.11"]));
    assert_eq!(harness.resolve("10.0.0.10", "my_shop-web-3"), None);
}

#[test]
fn tasks_that_do_not_serve_are_found_by_their_own_names_only() {
    let mut harness = Harness::new();
    harness.run(1, "web", HERE, &[0], Some("10.0.0.2"));
    harness.run(2, "web", THERE, &[0], Some("10.0.0.2"));
    harness.set_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(harness.resolve("10.0.0.10", "tasks.web"), addresses(&["10.0.0.10"]));
    assert_eq!(harness.resolve("10.0.0.10", "web.2"), addresses(&["10.0.0.11"]));
    let front = &harness.known(HERE).networks[&harness.networks[0].id];
    let serving = &front.virtual_ips()[&ip("10.0.0.2")];
    assert_eq!(*serving, [ip("10.0.0.10")]);
    harness.report(1, TaskState::Failed);
    assert!(harness.known(HERE).networks.is_empty(), "nobody of it is here");
}

#[test]
fn the_last_endpoints_keep_the_name_until_a_better_task_runs() {
    let mut harness = Harness::new();
    harness.run(1, "db", HERE, &[0], Some("10.0.0.2"));
    harness.run(2, "db", THERE, &[0], Some("10.0.0.2"));
    harness.run(3, "client", HERE, &[0], None);
    let endpoints = |harness: &Harness| harness.resolve("10.0.0.12", "tasks.db");

    harness.fail_check(1);
    assert_eq!(endpoints(&harness), addresses(&["10.0.0.11"]));
    harness.fail_check(2);
    assert_eq!(endpoints(&harness), addresses(&["10.0.0.10", "10.0.0.11"]));
    assert_eq!(harness.resolve("10.0.0.12", "db"), addresses(&["10.0.0.2"]));
    assert_eq!(harness.resolve("10.0.0.10", "db"), addresses(&["10.0.0.10"]), "its own check");

    harness.set_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(endpoints(&harness), addresses(&["10.0.0.10"]));
    harness.report(1, TaskState::Failed);
    assert_eq!(endpoints(&harness), addresses(&["10.0.0.11"]));

    harness.run(4, "db", HERE, &[0], Some("10.0.0.2"));
    assert_eq!(endpoints(&harness), addresses(&["10.0.0.13"]));

    // A task that was given up never gets traffic again.
    let task = TaskId::from_u128(2).unwrap();
    harness.apply(Action::Desire { task, state: TaskState::Shutdown });
    harness.report(4, TaskState::Failed);
    assert_eq!(endpoints(&harness), addresses(&[]));
}

#[test]
fn the_last_endpoints_keep_their_published_port() {
    let mut harness = Harness::new();
    let mut ingress = Network::clone(&network(3, "ingress"));
    ingress.spec.ingress = true;
    harness.apply(Action::Create(Object::from(ingress)));
    for (n, on) in [(1, HERE), (2, THERE)] {
        let mut task = harness.task(n, "web", on, &[0], None);
        let ports = vec![types::service::PortConfig { published_port: 80, ..<_>::default() }];
        task.endpoint = Some(Arc::new(Endpoint { ports, ..Endpoint::default() }));
        harness.apply(Action::Create(Object::from(task)));
    }
    let serving = |harness: &Harness| {
        let backends = &harness.registry.mesh.as_ref().unwrap().backends;
        [1, 2].map(|n| backends[&TaskId::from_u128(n).unwrap()].serves)
    };

    harness.fail_check(1);
    assert_eq!(serving(&harness), [false, true]);
    harness.set_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(serving(&harness), [true, false]);

    let stop =
        |n| Action::Desire { task: TaskId::from_u128(n).unwrap(), state: TaskState::Shutdown };
    harness.apply(stop(1));
    assert_eq!(serving(&harness), [false, true]);

    // A task that is given up leaves the mesh while its node is down.
    harness.apply(stop(2));
    assert_eq!(harness.registry.mesh.as_ref().unwrap().backends.len(), 1);
    harness.set_node(THERE, NodeState::Ready, "192.0.2.2");
    assert_eq!(serving(&harness), [false, false]);
}

#[test]
fn a_member_whose_check_fails_is_never_a_last_endpoint() {
    let mut harness = Harness::new();
    let mut member = harness.task(1, "db", HERE, &[0], None);
    let options = &mut Arc::make_mut(&mut member.service_spec).options;
    options.members = Some(types::members::Members::Named("pair".to_owned()));
    harness.apply(Action::Create(Object::from(member)));
    harness.run(2, "client", HERE, &[0], None);
    assert_eq!(harness.resolve("10.0.0.11", "tasks.db"), addresses(&["10.0.0.10"]));

    harness.fail_check(1);
    assert_eq!(harness.resolve("10.0.0.11", "tasks.db"), addresses(&[]));
}

#[test]
fn resolves_names_only_on_networks_of_the_client() {
    let mut harness = Harness::new();
    harness.run(1, "proxy", HERE, &[0, 1], None);
    harness.run(2, "web", HERE, &[0], None);
    harness.run(3, "db", THERE, &[1], None);
    assert_eq!(harness.resolve("10.0.0.10", "db"), addresses(&["10.0.1.12"]));
    assert_eq!(harness.resolve("10.0.0.10", "db.back"), addresses(&["10.0.1.12"]));
    assert_eq!(harness.resolve("10.0.0.11", "db"), None);
    let known = harness.known(HERE);
    let name = |client| known.name_of(harness.networks[0].id, ip(client), ip("10.0.1.12"));
    let reverse = name("10.0.0.10").unwrap();
    assert!(reverse.starts_with("db.3.") && reverse.contains(".back."));
    assert_eq!(harness.resolve("10.0.0.10", &reverse), addresses(&["10.0.1.12"]));
    assert_eq!(name("10.0.0.11"), None);
}

#[test]
fn dns_prefers_own_stack_then_services_over_host_names() {
    let mut harness = Harness::new();
    harness.run_in(1, ("one", "db"), "db");
    harness.run_in(2, ("two", "db"), "");
    harness.run_in(3, ("two", "app"), "db");
    harness.run_in(4, ("", "mq"), "MQ{{.Task.Slot}}");
    for (client, name, meant) in [
        ("10.0.0.10", "db", &["10.0.0.101"][..]),
        ("10.0.0.12", "db", &["10.0.0.102"]),
        ("10.0.0.12", "tasks.db-alias", &["10.0.0.11"]),
        ("10.0.0.13", "db", &["10.0.0.101", "10.0.0.102"]),
        ("10.0.0.10", "mq4", &["10.0.0.13"]),
    ] {
        assert_eq!(harness.resolve(client, name), addresses(meant), "{client} {name}");
    }
}

impl Harness {
    /// Attaches a standalone container to the network with index `at`.
    fn attach(&mut self, n: u128, name: &str, at: usize, aliases: &[&str]) -> types::Attachment {
        let mut task = self.task(n, "", HERE, &[at], None);
        let container = name.repeat(64);
        let wanted = types::Attachment {
            aliases: aliases.iter().map(ToString::to_string).collect(),
            ..types::Attachment::new(self.networks[at].id, &container[..64], &n.to_string(), name)
        };
        wanted.write(&mut task);
        task.service_id = None;
        self.apply(Action::Create(Object::from(task)));
        wanted
    }
}

#[test]
fn resolves_container_aliases_and_renames_without_shadowing_services() {
    let mut harness = Harness::new();
    harness.run(1, "web", THERE, &[0], Some("10.0.0.2"));
    let mut first = harness.attach(2, "a", 0, &["db", "web"]);
    harness.attach(3, "b", 0, &["db"]);
    harness.attach(4, "a", 1, &[]);
    harness.attach(5, "c", 1, &[]);
    let (task, a, b) = ("10.0.0.10", "10.0.0.11", "10.0.0.12");
    assert_eq!(harness.resolve(task, "db"), addresses(&[a, b]));
    assert_eq!(harness.resolve(task, "aaaaaaaaaaaa"), addresses(&[a]));
    assert_eq!(harness.resolve(task, "web"), addresses(&["10.0.0.2"]));
    assert_eq!(harness.resolve(b, "web"), addresses(&[a]));
    assert_eq!(harness.resolve(a, "c"), addresses(&["10.0.1.14"]));
    assert_eq!(harness.resolve(b, "c"), None);

    let (mut subscription, mut known) =
        (NodeSubscription::new(node(THERE)), NodeNetworks::new(node(THERE)));
    sync(&mut subscription, &harness.registry, &mut known);
    let mut record = Task::clone(harness.state.tasks().get(TaskId::from_u128(2).unwrap()).unwrap());
    first.name = "new".to_owned();
    first.write(&mut record);
    harness.apply(Action::Update(Object::from(record)));
    sync(&mut subscription, &harness.registry, &mut known);
    let resolve = |name| known.resolve(harness.networks[0].id, ip(task), name);
    assert_eq!((resolve("new"), resolve("a")), (addresses(&[a]), None));
}

#[test]
fn address_moves_to_successor_when_it_may_start_or_old_node_is_down() {
    let mut harness = Harness::new();
    harness.run(2, "web", THERE, &[0], None);
    let [new, old] = [1, 2].map(|n| TaskId::from_u128(n).unwrap());
    let desire = |task, state| Action::Desire { task, state };
    harness.apply(desire(old, TaskState::Shutdown));
    let mut next = harness.task(2, "web", HERE, &[0], None);
    (next.id, next.desired_state, next.status.state) = (new, TaskState::Ready, TaskState::Ready);
    harness.apply(Action::Create(Object::from(next)));
    let routes_to = |harness: &Harness| {
        let mut afresh = NodeNetworks::new(node(HERE));
        sync(&mut NodeSubscription::new(node(HERE)), &Registry::new(&harness.state), &mut afresh);
        assert_eq!(afresh, harness.known(HERE));
        afresh.networks[&harness.networks[0].id].entries()[&ip("10.0.0.11")].task
    };
    assert_eq!(routes_to(&harness), old);
    harness.set_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(routes_to(&harness), new);
    harness.apply(desire(new, TaskState::Running));
    harness.set_node(THERE, NodeState::Ready, "192.0.2.2");
    harness.report(2, TaskState::Running);
    assert_eq!(routes_to(&harness), new);
    harness.report(2, TaskState::Shutdown);
    assert_eq!(routes_to(&harness), new);
}

#[test]
fn an_address_is_lent_to_a_replacement_until_one_of_the_two_is_stopped() {
    let [original, replacement] = [2, 3].map(|n| TaskId::from_u128(n).unwrap());
    for (stopped, kept) in [(original, replacement), (replacement, original)] {
        let mut harness = Harness::new();
        harness.run(2, "web", THERE, &[0], None);
        let mut nodes =
            [HERE, THERE].map(|n| (NodeSubscription::new(node(n)), NodeNetworks::new(node(n))));
        let mut owners = |harness: &Harness| {
            nodes.each_mut().map(|(subscription, known)| {
                sync(subscription, &harness.registry, known);
                known.networks[&harness.networks[0].id].entries()[&ip("10.0.0.11")].task
            })
        };

        harness.set_node(THERE, NodeState::Down, "192.0.2.2");
        let mut next = harness.task(2, "web", HERE, &[0], None);
        next.id = replacement;
        next.status.state = TaskState::Preparing;
        harness.apply(Action::Create(Object::from(next)));

        // Neither node may learn that its task has lost the address, while that can be undone.
        assert_eq!(owners(&harness), [replacement, original]);
        harness.set_node(THERE, NodeState::Ready, "192.0.2.2");
        assert_eq!(owners(&harness), [replacement, original]);

        harness.apply(Action::Desire { task: stopped, state: TaskState::Shutdown });
        assert_eq!(owners(&harness), [kept, kept]);
    }
}

#[derive(Debug, Clone)]
enum Event {
    Run(u128, usize),
    Report(u128, bool),
    FailCheck(u128),
    Node(bool, u8),
    Sync,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (1..3u128, 0..3usize).prop_map(|(on, networks)| Event::Run(on, networks)),
        3 => (1..40u128, any::<bool>()).prop_map(|(n, ends)| Event::Report(n, ends)),
        4 => (1..6u128).prop_map(Event::FailCheck),
        1 => (any::<bool>(), 0..4u8).prop_map(|(up, addr)| Event::Node(up, addr)),
        3 => Just(Event::Sync),
    ]
}

proptest! {
    #[test]
    fn incremental_updates_equal_full_sync(
        events in prop::collection::vec(event(), 1..40),
    ) {
        let mut harness = Harness::new();
        let mut subscription = NodeSubscription::new(node(HERE));
        let mut attached = NodeNetworks::new(node(HERE));
        let mut tasks = 0;
        for event in events {
            match event {
                Event::Run(on, networks) => {
                    tasks += 1;
                    let networks = [&[0][..], &[1], &[0, 1]][networks];
                    harness.run(tasks, "web", on, networks, None);
                }
                Event::Report(n, ends) if n <= tasks => {
                    let task = harness.state.tasks().get(TaskId::from_u128(n).unwrap()).unwrap();
                    if !task.status.state.is_terminal() {
                        let state = if ends { TaskState::Failed } else { TaskState::Running };
                        harness.report(n, state);
                    }
                }
                Event::Node(up, addr) => {
                    let state = if up { NodeState::Ready } else { NodeState::Down };
                    harness.set_node(THERE, state, &format!("192.0.2.{addr}"));
                }
                Event::Sync => sync(&mut subscription, &harness.registry, &mut attached),
                Event::FailCheck(n) if n <= tasks => harness.fail_check(n),
                Event::Report(..) | Event::FailCheck(_) => {}
            }
        }
        sync(&mut subscription, &harness.registry, &mut attached);
        // A node remembers the addresses after it has left its last network.
        if attached.networks.is_empty() {
            attached.host = None;
            attached.senders = crate::Senders::default();
        }
        prop_assert_eq!(&attached, &harness.known(HERE));
        let afresh = Registry::new(&harness.state);
        let mut known = NodeNetworks::new(node(HERE));
        sync(&mut NodeSubscription::new(node(HERE)), &afresh, &mut known);
        prop_assert_eq!(&attached, &known);
    }
}

#[test]
fn the_name_of_a_waiting_service_never_means_another_stacks_service() {
    let mut harness = Harness::new();
    let front = Network::clone(&harness.networks[0]);
    harness.apply(Action::Create(front.into()));
    harness.run_in(1, ("shop", "shop_web"), "");
    harness.run_in(2, ("blog", "db"), "");
    let (mut subscription, mut known) =
        (NodeSubscription::new(node(HERE)), NodeNetworks::new(node(HERE)));
    let mut resolve = |harness: &Harness, client: &str, name: &str| {
        sync(&mut subscription, &harness.registry, &mut known);
        known.resolve(harness.networks[0].id, ip(client), name)
    };
    let foreign = addresses(&["10.0.0.102"]);
    assert_eq!(resolve(&harness, "10.0.0.10", "db"), foreign);

    let mut spec =
        ServiceSpec { annotations: Annotations::named("shop_db"), ..ServiceSpec::default() };
    spec.annotations.labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
    spec.task.networks = vec![types::network::NetworkAttachmentConfig {
        target: "front".to_owned(),
        aliases: vec!["DB".to_owned()],
        ..<_>::default()
    }];
    harness.apply(Action::Create(types::Service::new(ServiceId::MAX, spec).into()));
    for name in ["db", "tasks.db", "shop_db"] {
        assert_eq!(resolve(&harness, "10.0.0.10", name), addresses(&[]), "{name}");
    }
    assert_eq!(resolve(&harness, "10.0.0.11", "db"), foreign);

    harness.apply(Action::Remove(cluster_state::Key::Service(ServiceId::MAX)));
    assert_eq!(resolve(&harness, "10.0.0.10", "db"), foreign);
}

#[test]
fn a_member_that_does_not_serve_keeps_only_its_own_aliases() {
    let mut harness = Harness::new();
    let mut cluster = types::Cluster::new(types::ClusterId::MIN, <_>::default());
    cluster.feature_level = types::level::NEWEST;
    harness.apply(Action::Create(cluster.into()));
    let front = Network::clone(&harness.networks[0]);
    harness.apply(Action::Create(front.into()));
    harness.run_in(1, ("shop", "shop_web"), "");

    for (n, name) in [(2, "a"), (3, "bb")] {
        let aliases = vec![name.to_owned(), format!("{name}-host"), "any".to_owned()];
        let mut task = harness.task(n, &format!("shop_{name}"), HERE, &[0], None);
        task.slot = 1;
        task.status.state = TaskState::Starting;
        Arc::make_mut(&mut task.networks)[0].aliases.clone_from(&aliases);

        let spec = Arc::make_mut(&mut task.service_spec);
        spec.annotations.labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
        spec.options.members = Some(types::members::Members::Named("pair".to_owned()));
        spec.task.networks = vec![types::network::NetworkAttachmentConfig {
            target: "front".to_owned(),
            aliases,
            ..<_>::default()
        }];
        let service = types::Service::new(task.service_id.unwrap(), spec.clone());
        harness.apply(Action::Create(service.into()));
        harness.apply(Action::Create(task.into()));
    }

    let known = harness.known(HERE);
    let resolve = |name| known.resolve(harness.networks[0].id, ip("10.0.0.10"), name);
    for name in ["a", "a-host", "a-host.front", "shop_a"] {
        assert_eq!(resolve(name), addresses(&["10.0.0.11"]), "{name}");
    }
    for name in ["any", "tasks.a"] {
        assert_eq!(resolve(name), addresses(&[]), "{name}");
    }
}

#[test]
fn a_draining_task_waits_for_the_nodes_of_its_networks_that_are_not_down() {
    let mut harness = Harness::new();
    harness.run(1, "web", HERE, &[0], None);
    harness.run(2, "web", HERE, &[0], None);
    harness.run(3, "client", THERE, &[0], None);
    let stop = |harness: &mut Harness, n| {
        let tasks = harness.state.tasks();
        let mut task = Task::clone(tasks.get(TaskId::from_u128(n).unwrap()).unwrap());
        task.desired_state = TaskState::Shutdown;
        harness.apply(Action::Update(Object::from(task.clone())));
        task
    };
    let before = harness.registry.clone();
    let task = stop(&mut harness, 1);
    assert!(crate::is_draining(&harness.state, &task));
    assert_eq!(before.senders(&harness.state, &task), None);
    assert!(harness.registry.version() > before.version());
    let senders = |harness: &Harness| harness.registry.senders(&harness.state, &task).unwrap();
    assert_eq!(senders(&harness), [node(HERE), node(THERE)].into());

    let mut there = Node::clone(harness.state.nodes().get(node(THERE)).unwrap());
    there.status.state = NodeState::Down;
    harness.apply(Action::Update(Object::from(there)));
    assert_eq!(senders(&harness), [node(HERE)].into());
    let last = stop(&mut harness, 2);
    assert!(!crate::is_draining(&harness.state, &last));
}
