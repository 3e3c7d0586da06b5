//! Tests that a slot keeps its address when its tasks are replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use store::{Action, Key, Object, State, Transaction};
use types::entropy::SeededEntropy;
use types::network::{IpamConfig, IpamOptions, NetworkAttachment};
use types::service::{Endpoint, VirtualIp};
use types::{
    Annotations, Cluster, ClusterId, ClusterSpec, Meta, Network, NetworkId, NetworkSpec, Service,
    ServiceId, ServiceMode, ServiceSpec, SlotKey, Task, TaskId, TaskState, Timestamp,
};

use super::{AddressError, Held, Holder};
use crate::claims::{Claims, parse};

impl Held {
    fn read(view: &State, network: &Network) -> Result<Self, AddressError> {
        Self::new(view, &Arc::new(Claims::of(view)), network)
    }

    fn holder(&self, address: &str) -> Option<Holder> {
        self.holder_of(self.number(parse(address)?)?)
    }
}

struct Bench {
    state: State,
    /// Updated incrementally, and compared with a fresh index after each change.
    claims: Claims,
    entropy: SeededEntropy,
    network: Network,
    service: ServiceId,
    now: u64,
}

fn network(subnet: &str, entropy: &mut SeededEntropy) -> Network {
    let mut config = IpamConfig {
        subnet: subnet.into(),
        gateway: "10.0.1.1".into(),
        ..IpamConfig::default()
    };
    config.reserved.insert("printer".into(), "10.0.1.3".into());
    Network {
        id: NetworkId::random(entropy),
        meta: Meta::default(),
        spec: NetworkSpec {
            annotations: Annotations::named("blue"),
            ..NetworkSpec::default()
        },
        driver_state: None,
        ipam: Some(IpamOptions {
            driver: None,
            configs: vec![config],
        }),
        pending_delete: false,
    }
}

impl Bench {
    fn new(subnet: &str) -> Self {
        let mut entropy = SeededEntropy::new(3);
        let network = network(subnet, &mut entropy);
        let service = ServiceId::random(&mut entropy);
        let mut bench = Self {
            state: State::default(),
            claims: Claims::default(),
            entropy,
            network,
            service,
            now: 0,
        };
        bench.declare(service, "10.0.1.2/24");
        bench
    }

    fn declare(&mut self, id: ServiceId, vip: &str) {
        let endpoint = Endpoint {
            virtual_ips: vec![VirtualIp {
                network_id: self.network.id,
                addr: vip.into(),
            }],
            ..Endpoint::default()
        };
        let spec = ServiceSpec {
            annotations: Annotations::named("web"),
            mode: ServiceMode::Replicated { replicas: 3 },
            ..ServiceSpec::default()
        };
        self.apply(Action::Create(Object::from(Service {
            endpoint: Some(Arc::new(endpoint)),
            ..Service::new(id, spec)
        })));
    }

    fn apply(&mut self, action: Action) {
        self.now += 1;
        let tx = Transaction {
            digest: None,
            version: self.state.version() + 1,
            at: Timestamp::from_secs(self.now),
            actions: vec![action],
        };
        let commit = self.state.apply(&tx).unwrap();
        commit.changes.iter().for_each(|c| self.claims.observe(c));
        assert_eq!(self.claims, Claims::of(&self.state));
    }

    /// Creates a task in a slot, and allocates its address.
    fn start(&mut self, slot: u64) -> Result<(TaskId, String), AddressError> {
        self.create(slot, |_| {})
    }

    fn create(&mut self, slot: u64, fill: fn(&mut Task)) -> Result<(TaskId, String), AddressError> {
        let service = self.state.services().get(self.service).unwrap();
        let mut task = Task {
            spec_version: Some(0),
            service_id: Some(self.service),
            slot,
            ..Task::new(TaskId::random(&mut self.entropy), service.spec.clone())
        };
        fill(&mut task);
        let address = Held::read(&self.state, &self.network)?.choose(&task)?;
        task.networks = Arc::new([NetworkAttachment {
            network: Arc::new(self.network.clone()),
            addresses: vec![address.clone()],
            aliases: Vec::new(),
            driver_attachment_opts: Default::default(),
        }]);
        let id = task.id;
        self.apply(Action::Create(Object::from(task)));
        Ok((id, address))
    }

    fn end(&mut self, id: TaskId) {
        let mut status = self.state.tasks().get(id).unwrap().status.clone();
        status.state = TaskState::Failed;
        self.apply(Action::Report {
            task: id,
            status: Box::new(status),
        });
    }

    fn remove(&mut self, id: TaskId) {
        self.apply(Action::Remove(Key::Task(id)));
    }

    fn give_up(&mut self, id: TaskId) {
        self.apply(Action::Desire {
            task: id,
            state: TaskState::Remove,
        });
    }
}

#[test]
fn a_slot_keeps_its_address_when_its_task_is_replaced() {
    let mut bench = Bench::new("10.0.1.0/24");
    let (one, first) = bench.start(1).unwrap();
    let (_, other) = bench.start(2).unwrap();
    assert_eq!((&*first, &*other), ("10.0.1.4/24", "10.0.1.5/24"));
    bench.end(one);
    let (two, again) = bench.start(1).unwrap();
    assert_eq!(again, first);
    bench.remove(one);
    bench.end(two);
    assert_eq!(
        bench.start(1).unwrap().1,
        first,
        "the newest record is enough"
    );
}

#[test]
fn a_task_that_starts_beside_another_gets_one_more_address_and_the_next_one_the_first_again() {
    let mut bench = Bench::new("10.0.1.0/24");
    let (old, first) = bench.start(1).unwrap();
    let (new, second) = bench.start(1).unwrap();
    assert_ne!(first, second);
    bench.end(old);
    assert_eq!(bench.start(1).unwrap().1, first);
    let held = Held::read(&bench.state, &bench.network).unwrap();
    let slot = Some(Holder::Slot(bench.service, SlotKey::Number(1)));
    assert_eq!((held.holder(&first), held.holder(&second)), (slot, slot));
    assert!(bench.state.tasks().get(new).is_some());
}

#[test]
fn a_task_that_stops_passes_its_address_to_a_successor_that_waits_or_need_not() {
    let held: fn(&mut Task) = |task| task.desired_state = TaskState::Ready;
    let lost: fn(&mut Task) = |task| task.node_id = types::NodeId::from_u128(9);
    let plain: fn(&mut Task) = |_| {};
    for (feature_level, old, stops, slot, next, passes) in [
        (1, plain, true, 1, held, false),
        (2, plain, true, 1, held, true),
        (2, lost, true, 1, plain, true),
        (2, plain, true, 1, plain, false),
        (2, lost, false, 1, held, false),
        (2, lost, true, 2, held, false),
    ] {
        let mut bench = Bench::new("10.0.1.0/24");
        let cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        bench.apply(Action::Create(Object::from(Cluster {
            feature_level,
            ..cluster
        })));
        let (task, first) = bench.create(1, old).unwrap();
        if stops {
            let state = TaskState::Shutdown;
            bench.apply(Action::Desire { task, state });
        }
        let (_, second) = bench.create(slot, next).unwrap();
        assert_eq!(second == first, passes);
        assert_ne!(
            bench.create(slot, held).unwrap().1,
            second,
            "it passes once"
        );
    }
}

#[test]
fn an_address_is_given_to_another_slot_when_none_else_is_left_and_nothing_uses_it() {
    let mut bench = Bench::new("10.0.1.0/29");
    let (one, first) = bench.start(1).unwrap();
    let (two, second) = bench.start(2).unwrap();
    let (three, _) = bench.start(3).unwrap();
    assert!(bench.start(4).is_err(), "all of them run");
    bench.end(two);
    assert_eq!(bench.start(4).unwrap().1, second);
    assert!(bench.start(2).is_err(), "another has its address now");
    bench.give_up(one);
    assert!(bench.start(5).is_err(), "the task may still run");
    bench.end(one);
    assert_eq!(bench.start(5).unwrap().1, first);
    bench.remove(three);
    let error = bench.start(6).map(|_| bench.start(7));
    let text = error.unwrap().unwrap_err().to_string();
    assert_eq!(
        text,
        "no address is left in 10.0.1.0/29 of network blue, remove tasks or make it larger"
    );
}

#[test]
fn a_task_does_not_take_back_what_a_service_was_given_meanwhile() {
    let mut bench = Bench::new("10.0.1.0/29");
    let ended = [1, 2, 3].map(|slot| bench.start(slot).unwrap());
    ended.iter().for_each(|(task, _)| bench.end(*task));
    let mut held = Held::read(&bench.state, &bench.network).unwrap();
    let other = Holder::Service(types::ServiceId::from_u128(99).unwrap());
    let given = held.choose_for(other).unwrap();
    assert_eq!(given, ended[0].1);
    let task = bench.state.tasks().get(ended[0].0).unwrap().clone();
    assert_ne!(held.choose(&task).unwrap(), given);
}

#[test]
fn addresses_of_the_network_itself_and_of_services_are_never_given_out() {
    let mut bench = Bench::new("10.0.1.0/24");
    let held = Held::read(&bench.state, &bench.network).unwrap();
    assert_eq!(held.holder("10.0.1.1"), Some(Holder::Network));
    assert_eq!(held.holder("10.0.1.3/24"), Some(Holder::Network));
    assert_eq!(
        held.holder("10.0.1.2/24"),
        Some(Holder::Service(bench.service))
    );
    assert_eq!(held.holder("10.0.1.0"), None, "not the address of a host");
    assert_eq!(bench.start(1).unwrap().1, "10.0.1.4/24");
}

#[test]
fn subnets_of_ipv6_work_and_those_without_hosts_are_refused() {
    let mut bench = Bench::new("fd00:7::/64");
    assert_eq!(bench.start(1).unwrap().1, "fd00:7::1/64");
    for subnet in [
        "",
        "10.0.1.0",
        "10.0.1.0/33",
        "10.0.1.0/31",
        "10.0.1.0/x",
        "blue/24",
    ] {
        let network = network(subnet, &mut bench.entropy);
        let error = Held::read(&bench.state, &network).unwrap_err();
        assert!(error.to_string().contains("has no subnet"), "{subnet}");
    }
}

#[derive(Debug, Clone)]
enum Event {
    Start(u64),
    End(usize),
    GiveUp(u64),
    Reap(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (1..6u64).prop_map(Event::Start),
        4 => (0..20usize).prop_map(Event::End),
        1 => (1..6u64).prop_map(Event::GiveUp),
        2 => (0..20usize).prop_map(Event::Reap),
    ]
}

proptest! {
    #[test]
    fn no_address_is_ever_in_use_twice_and_a_slot_keeps_one_of_its_own(
        events in prop::collection::vec(event(), 1..60),
    ) {
        let mut bench = Bench::new("10.0.1.0/26");
        for event in events {
            let slot_of = |t: &Task| t.slot;
            let tasks: Vec<_> = bench.state.tasks().iter().cloned().collect();
            match event {
                Event::Start(slot) => {
                    let records = tasks.iter().filter(|t| slot_of(t) == slot);
                    let records: Vec<_> = records
                        .filter(|t| t.desired_state < TaskState::Remove)
                        .collect();
                    let quiet = records.iter().all(|t| t.status.state.is_terminal());
let had = records.iter().map(|t| t.networks[0].addresses[0].clone());
let had = had.min_by_key(|address| types::network::plain_address(address));
                    let (_, address) = bench.start(slot).unwrap();
                    if let (true, Some(had)) = (quiet, had) {
                        prop_assert_eq!(had, address);
                    }
                }
                Event::End(n) if !tasks.is_empty() => bench.end(tasks[n % tasks.len()].id),
                Event::GiveUp(slot) => {
                    tasks.iter().filter(|t| slot_of(t) == slot).for_each(|t| bench.give_up(t.id));
                }
                Event::Reap(n) if !tasks.is_empty() => {
                    let task = &tasks[n % tasks.len()];
                    if task.status.state.is_terminal() {
                        bench.remove(task.id);
                    }
                }
                _ => {}
            }
            let mut users: BTreeMap<String, TaskId> = BTreeMap::new();
            for task in bench.state.tasks().iter().filter(|t| !t.status.state.is_terminal()) {
                let address = task.networks[0].addresses[0].clone();
                prop_assert!(users.insert(address, task.id).is_none());
            }
        }
    }
}
