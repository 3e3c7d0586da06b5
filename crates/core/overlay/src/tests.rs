//! Tests of network updates and DNS resolution.

use std::net::Ipv4Addr;
use std::sync::Arc;

use proptest::prelude::*;
use store::{Action, Commit, Object, State, Transaction};
use types::naming::STACK_LABEL;
use types::network::NetworkAttachment;
use types::service::{Endpoint, VirtualIp};
use types::{
    Annotations, ContainerSpec, Meta, Network, NetworkId, NetworkSpec, Node, NodeId, NodeSpec,
    NodeState, Runtime, ServiceId, ServiceSpec, Task, TaskId, TaskState, Timestamp,
};

use crate::{Attached, Registry, Told};

const HERE: u128 = 1;
const THERE: u128 = 2;

struct Bench {
    state: State,
    registry: Registry,
    networks: Vec<Arc<Network>>,
}

fn network(n: u128, name: &str) -> Arc<Network> {
    Arc::new(Network {
        id: NetworkId::from_u128(n).unwrap(),
        meta: Meta::default(),
        spec: NetworkSpec {
            annotations: Annotations::named(name),
            ..NetworkSpec::default()
        },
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

impl Bench {
    fn new() -> Self {
        let state = State::default();
        let mut bench = Self {
            registry: Registry::new(&state),
            state,
            networks: vec![network(1, "front"), network(2, "back")],
        };
        for n in [HERE, THERE] {
            let mut there = Node::new(node(n), NodeSpec::default());
            there.status.state = NodeState::Ready;
            there.status.addr = format!("192.0.2.{n}");
            bench.apply(Action::Create(Object::from(there)));
        }
        bench
    }

    fn apply(&mut self, action: Action) {
        let tx = Transaction {
            digest: None,
            version: self.state.version() + 1,
            at: Timestamp::from_secs(1),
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
        let spec = ServiceSpec {
            annotations: Annotations::named(service),
            ..ServiceSpec::default()
        };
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

    fn find_node(&mut self, n: u128, state: NodeState, addr: &str) {
        let mut there = Node::clone(self.state.nodes().get(node(n)).unwrap());
        there.status.state = state;
        there.status.addr = addr.to_owned();
        self.apply(Action::Update(Object::from(there)));
    }

    /// Returns a node's state after a full synchronization.
    fn known(&self, n: u128) -> Attached {
        let mut attached = Attached::new(node(n));
        tell(&mut Told::new(node(n)), &self.registry, &mut attached);
        attached
    }

    fn resolve(&self, asker: &str, name: &str) -> Option<Vec<Ipv4Addr>> {
        let front = self.networks[0].id;
        self.known(HERE).resolve(front, ip(asker), name)
    }
}

fn tell(told: &mut Told, registry: &Registry, attached: &mut Attached) {
    let news = told.news(registry);
    news.into_iter().for_each(|news| attached.learn(news));
}

fn addresses(texts: &[&str]) -> Option<Vec<Ipv4Addr>> {
    Some(texts.iter().map(|text| ip(text)).collect())
}

#[test]
fn a_service_goes_by_its_virtual_address_and_its_tasks_by_their_own() {
    let mut bench = Bench::new();
    bench.run(1, "web", HERE, &[0], Some("10.0.0.2"));
    bench.run(2, "web", THERE, &[0], Some("10.0.0.2"));
    bench.run(3, "db", THERE, &[0], None);
    for name in ["web", "WEB.", "web.front", "web-alias"] {
        assert_eq!(
            bench.resolve("10.0.0.10", name),
            addresses(&["10.0.0.2"]),
            "{name}"
        );
    }
    let both = addresses(&["10.0.0.10", "10.0.0.11"]);
    assert_eq!(bench.resolve("10.0.0.10", "tasks.web"), both);
    assert_eq!(bench.resolve("10.0.0.10", "tasks.web-alias.front"), both);
    assert_eq!(
        bench.resolve("10.0.0.10", "web.2"),
        addresses(&["10.0.0.11"])
    );
    assert_eq!(bench.resolve("10.0.0.10", "db"), addresses(&["10.0.0.12"]));
    assert_eq!(bench.resolve("10.0.0.10", "example.com"), None);
}

#[test]
fn a_task_reaches_itself_by_the_name_of_its_service_while_no_task_serves() {
    let mut bench = Bench::new();
    for n in [1, 2] {
        let mut starting = bench.task(n, "web", HERE, &[0], Some("10.0.0.2"));
        starting.status.state = TaskState::Starting;
        bench.apply(Action::Create(Object::from(starting)));
    }
    bench.run(3, "client", HERE, &[0], None);
    for name in ["web", "web-alias"] {
        assert_eq!(bench.resolve("10.0.0.11", name), addresses(&["10.0.0.11"]));
        assert_eq!(bench.resolve("10.0.0.12", name), addresses(&[]));
    }
    assert_eq!(bench.resolve("10.0.0.11", "tasks.web"), addresses(&[]));
    bench.report(1, TaskState::Running);
    assert_eq!(bench.resolve("10.0.0.11", "web"), addresses(&["10.0.0.2"]));
}

#[test]
fn tasks_that_do_not_serve_are_found_by_their_own_names_only() {
    let mut bench = Bench::new();
    bench.run(1, "web", HERE, &[0], Some("10.0.0.2"));
    bench.run(2, "web", THERE, &[0], Some("10.0.0.2"));
    bench.find_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(
        bench.resolve("10.0.0.10", "tasks.web"),
        addresses(&["10.0.0.10"])
    );
    assert_eq!(
        bench.resolve("10.0.0.10", "web.2"),
        addresses(&["10.0.0.11"])
    );
    let front = &bench.known(HERE).networks[&bench.networks[0].id];
    let serving = &front.virtual_ips()[&ip("10.0.0.2")];
    assert_eq!(*serving, [ip("10.0.0.10")]);
    bench.report(1, TaskState::Failed);
    assert!(
        bench.known(HERE).networks.is_empty(),
        "nobody of it is here"
    );
}

#[test]
fn a_task_finds_who_is_on_any_of_its_networks_and_nobody_else() {
    let mut bench = Bench::new();
    bench.run(1, "proxy", HERE, &[0, 1], None);
    bench.run(2, "web", HERE, &[0], None);
    bench.run(3, "db", THERE, &[1], None);
    assert_eq!(bench.resolve("10.0.0.10", "db"), addresses(&["10.0.1.12"]));
    assert_eq!(
        bench.resolve("10.0.0.10", "db.back"),
        addresses(&["10.0.1.12"])
    );
    assert_eq!(bench.resolve("10.0.0.11", "db"), None);
    let known = bench.known(HERE);
    let name = |asker| known.name_of(bench.networks[0].id, ip(asker), ip("10.0.1.12"));
    let reverse = name("10.0.0.10").unwrap();
    assert!(reverse.starts_with("db.3.") && reverse.contains(".back."));
    assert_eq!(
        bench.resolve("10.0.0.10", &reverse),
        addresses(&["10.0.1.12"])
    );
    assert_eq!(name("10.0.0.11"), None);
}

#[test]
fn the_own_stack_comes_first_and_services_before_host_names() {
    let mut bench = Bench::new();
    bench.run_in(1, ("one", "db"), "db");
    bench.run_in(2, ("two", "db"), "");
    bench.run_in(3, ("two", "app"), "db");
    bench.run_in(4, ("", "mq"), "MQ{{.Task.Slot}}");
    for (asker, name, meant) in [
        ("10.0.0.10", "db", &["10.0.0.101"][..]),
        ("10.0.0.12", "db", &["10.0.0.102"]),
        ("10.0.0.12", "tasks.db-alias", &["10.0.0.11"]),
        ("10.0.0.13", "db", &["10.0.0.101", "10.0.0.102"]),
        ("10.0.0.10", "mq4", &["10.0.0.13"]),
    ] {
        assert_eq!(
            bench.resolve(asker, name),
            addresses(meant),
            "{asker} {name}"
        );
    }
}

impl Bench {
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
fn containers_share_aliases_take_no_name_from_tasks_and_are_told_of_when_renamed() {
    let mut bench = Bench::new();
    bench.run(1, "web", THERE, &[0], Some("10.0.0.2"));
    let mut first = bench.attach(2, "a", 0, &["db", "web"]);
    bench.attach(3, "b", 0, &["db"]);
    bench.attach(4, "a", 1, &[]);
    bench.attach(5, "c", 1, &[]);
    let (task, a, b) = ("10.0.0.10", "10.0.0.11", "10.0.0.12");
    assert_eq!(bench.resolve(task, "db"), addresses(&[a, b]));
    assert_eq!(bench.resolve(task, "aaaaaaaaaaaa"), addresses(&[a]));
    assert_eq!(bench.resolve(task, "web"), addresses(&["10.0.0.2"]));
    assert_eq!(bench.resolve(b, "web"), addresses(&[a]));
    assert_eq!(bench.resolve(a, "c"), addresses(&["10.0.1.14"]));
    assert_eq!(bench.resolve(b, "c"), None);

    let (mut told, mut known) = (Told::new(node(THERE)), Attached::new(node(THERE)));
    tell(&mut told, &bench.registry, &mut known);
    let mut record = Task::clone(
        bench
            .state
            .tasks()
            .get(TaskId::from_u128(2).unwrap())
            .unwrap(),
    );
    first.name = "new".to_owned();
    first.write(&mut record);
    bench.apply(Action::Update(Object::from(record)));
    tell(&mut told, &bench.registry, &mut known);
    let resolve = |name| known.resolve(bench.networks[0].id, ip(task), name);
    assert_eq!((resolve("new"), resolve("a")), (addresses(&[a]), None));
}

#[test]
fn an_address_leads_to_the_successor_once_that_may_start_or_the_old_node_is_down() {
    let mut bench = Bench::new();
    bench.run(2, "web", THERE, &[0], None);
    let [new, old] = [1, 2].map(|n| TaskId::from_u128(n).unwrap());
    let desire = |task, state| Action::Desire { task, state };
    bench.apply(desire(old, TaskState::Shutdown));
    let mut next = bench.task(2, "web", HERE, &[0], None);
    (next.id, next.desired_state, next.status.state) = (new, TaskState::Ready, TaskState::Ready);
    bench.apply(Action::Create(Object::from(next)));
    let leads_to = |bench: &Bench| {
        let mut afresh = Attached::new(node(HERE));
        tell(
            &mut Told::new(node(HERE)),
            &Registry::new(&bench.state),
            &mut afresh,
        );
        assert_eq!(afresh, bench.known(HERE));
        afresh.networks[&bench.networks[0].id].entries()[&ip("10.0.0.11")].task
    };
    assert_eq!(leads_to(&bench), old);
    bench.find_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(leads_to(&bench), new);
    bench.apply(desire(new, TaskState::Running));
    bench.find_node(THERE, NodeState::Ready, "192.0.2.2");
    bench.report(2, TaskState::Running);
    assert_eq!(leads_to(&bench), new);
    bench.report(2, TaskState::Shutdown);
    assert_eq!(leads_to(&bench), new);
}

#[derive(Debug, Clone)]
enum Event {
    Run(u128, usize),
    Report(u128, bool),
    Node(bool, u8),
    Tell,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (1..3u128, 0..3usize).prop_map(|(on, networks)| Event::Run(on, networks)),
        3 => (1..40u128, any::<bool>()).prop_map(|(n, ends)| Event::Report(n, ends)),
        1 => (any::<bool>(), 0..4u8).prop_map(|(up, addr)| Event::Node(up, addr)),
        3 => Just(Event::Tell),
    ]
}

proptest! {
    #[test]
    fn a_node_that_was_told_bit_by_bit_knows_what_the_tables_hold(
        events in prop::collection::vec(event(), 1..40),
    ) {
        let mut bench = Bench::new();
        let (mut told, mut attached) = (Told::new(node(HERE)), Attached::new(node(HERE)));
        let mut tasks = 0;
        for event in events {
            match event {
                Event::Run(on, networks) => {
                    tasks += 1;
                    let networks = [&[0][..], &[1], &[0, 1]][networks];
                    bench.run(tasks, "web", on, networks, None);
                }
                Event::Report(n, ends) if n <= tasks => {
                    let task = bench.state.tasks().get(TaskId::from_u128(n).unwrap()).unwrap();
                    if !task.status.state.is_terminal() {
                        let state = if ends { TaskState::Failed } else { TaskState::Running };
                        bench.report(n, state);
                    }
                }
                Event::Node(up, addr) => {
                    let state = if up { NodeState::Ready } else { NodeState::Down };
                    bench.find_node(THERE, state, &format!("192.0.2.{addr}"));
                }
                Event::Tell => tell(&mut told, &bench.registry, &mut attached),
                Event::Report(..) => {}
            }
        }
        tell(&mut told, &bench.registry, &mut attached);
        prop_assert_eq!(&attached, &bench.known(HERE));
        let afresh = Registry::new(&bench.state);
        let mut known = Attached::new(node(HERE));
        tell(&mut Told::new(node(HERE)), &afresh, &mut known);
        prop_assert_eq!(&attached, &known);
    }
}

#[test]
fn the_name_of_a_waiting_service_never_means_another_stacks_service() {
    let mut bench = Bench::new();
    let front = Network::clone(&bench.networks[0]);
    bench.apply(Action::Create(front.into()));
    bench.run_in(1, ("shop", "shop_web"), "");
    bench.run_in(2, ("blog", "db"), "");
    let (mut told, mut known) = (Told::new(node(HERE)), Attached::new(node(HERE)));
    let mut resolve = |bench: &Bench, asker: &str, name: &str| {
        tell(&mut told, &bench.registry, &mut known);
        known.resolve(bench.networks[0].id, ip(asker), name)
    };
    let foreign = addresses(&["10.0.0.102"]);
    assert_eq!(resolve(&bench, "10.0.0.10", "db"), foreign);

    let mut spec = ServiceSpec {
        annotations: Annotations::named("shop_db"),
        ..ServiceSpec::default()
    };
    spec.annotations.labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
    spec.task.networks = vec![types::network::NetworkAttachmentConfig {
        target: "front".to_owned(),
        aliases: vec!["DB".to_owned()],
        ..<_>::default()
    }];
    bench.apply(Action::Create(
        types::Service::new(ServiceId::MAX, spec).into(),
    ));
    for name in ["db", "tasks.db", "shop_db"] {
        assert_eq!(resolve(&bench, "10.0.0.10", name), addresses(&[]), "{name}");
    }
    assert_eq!(resolve(&bench, "10.0.0.11", "db"), foreign);

    bench.apply(Action::Remove(store::Key::Service(ServiceId::MAX)));
    assert_eq!(resolve(&bench, "10.0.0.10", "db"), foreign);
}

#[test]
fn a_draining_task_waits_for_the_nodes_of_its_networks_that_are_not_down() {
    let mut bench = Bench::new();
    bench.run(1, "web", HERE, &[0], None);
    bench.run(2, "web", HERE, &[0], None);
    bench.run(3, "client", THERE, &[0], None);
    let stop = |bench: &mut Bench, n| {
        let tasks = bench.state.tasks();
        let mut task = Task::clone(tasks.get(TaskId::from_u128(n).unwrap()).unwrap());
        task.desired_state = TaskState::Shutdown;
        bench.apply(Action::Update(Object::from(task.clone())));
        task
    };
    let before = bench.registry.clone();
    let task = stop(&mut bench, 1);
    assert!(crate::is_draining(&bench.state, &task));
    assert_eq!(before.senders(&bench.state, &task), None);
    assert!(bench.registry.version() > before.version());
    let senders = |bench: &Bench| bench.registry.senders(&bench.state, &task).unwrap();
    assert_eq!(senders(&bench), [node(HERE), node(THERE)].into());

    let mut there = Node::clone(bench.state.nodes().get(node(THERE)).unwrap());
    there.status.state = NodeState::Down;
    bench.apply(Action::Update(Object::from(there)));
    assert_eq!(senders(&bench), [node(HERE)].into());
    let last = stop(&mut bench, 2);
    assert!(!crate::is_draining(&bench.state, &last));
}
