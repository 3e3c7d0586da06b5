//! Tests that a slot keeps its address when its tasks are replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Action, Key, Object, State, Transaction};
use proptest::prelude::*;
use types::entropy::SeededEntropy;
use types::network::{IpamConfig, IpamOptions, NetworkAttachment};
use types::service::{Endpoint, VirtualIp};
use types::{
    Annotations, Meta, Network, NetworkId, NetworkSpec, Service, ServiceId, ServiceMode,
    ServiceSpec, SlotKey, Task, TaskId, TaskState, Timestamp,
};

use super::{AddressError, AddressPool, Holder};
use crate::claims::{Claims, parse_address};

impl AddressPool {
    fn read(view: &State, network: &Network) -> Result<Self, AddressError> {
        Self::new(view, &Arc::new(Claims::of(view)), network)
    }

    fn holder(&self, address: &str) -> Option<Holder> {
        self.holder_of(self.number_in_range(parse_address(address)?)?)
    }
}

struct Harness {
    state: State,
    /// Updated incrementally, and compared with a fresh index after each change.
    claims: Claims,
    entropy: SeededEntropy,
    network: Network,
    service: ServiceId,
    now: u64,
}

fn network(subnet: &str, entropy: &mut SeededEntropy) -> Network {
    let mut config =
        IpamConfig { subnet: subnet.into(), gateway: "10.0.1.1".into(), ..IpamConfig::default() };
    config.reserved.insert("printer".into(), "10.0.1.3".into());
    Network {
        id: NetworkId::random(entropy),
        meta: Meta::default(),
        spec: NetworkSpec { annotations: Annotations::named("blue"), ..NetworkSpec::default() },
        driver_state: None,
        ipam: Some(IpamOptions { driver: None, configs: vec![config] }),
        pending_delete: false,
    }
}

impl Harness {
    fn new(subnet: &str) -> Self {
        let mut entropy = SeededEntropy::new(3);
        let network = network(subnet, &mut entropy);
        let service = ServiceId::random(&mut entropy);
        let mut harness = Self {
            state: State::default(),
            claims: Claims::default(),
            entropy,
            network,
            service,
            now: 0,
        };
        harness.declare(service, "10.0.1.2/24");
        harness
    }

    fn declare(&mut self, id: ServiceId, vip: &str) {
        let endpoint = Endpoint {
            virtual_ips: vec![VirtualIp { network_id: self.network.id, addr: vip.into() }],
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
        let address = AddressPool::read(&self.state, &self.network)?.choose(&task)?;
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
        self.apply(Action::Report { task: id, status: Box::new(status) });
    }

    fn remove(&mut self, id: TaskId) {
        self.apply(Action::Remove(Key::Task(id)));
    }

    fn give_up(&mut self, id: TaskId) {
        self.apply(Action::Desire { task: id, state: TaskState::Remove });
    }
}

#[test]
fn a_slot_keeps_its_address_when_its_task_is_replaced() {
    let mut harness = Harness::new("10.0.1.0/24");
    let (one, first) = harness.start(1).unwrap();
    let (_, other) = harness.start(2).unwrap();
    assert_eq!((&*first, &*other), ("10.0.1.4/24", "10.0.1.5/24"));
    harness.end(one);
    let (two, again) = harness.start(1).unwrap();
    assert_eq!(again, first);
    harness.remove(one);
    harness.end(two);
    assert_eq!(harness.start(1).unwrap().1, first, "the newest record is enough");
}

#[test]
fn start_first_alternates_between_two_addresses() {
    let mut harness = Harness::new("10.0.1.0/24");
    let (old, first) = harness.start(1).unwrap();
    let (new, second) = harness.start(1).unwrap();
    assert_ne!(first, second);
    harness.end(old);
    assert_eq!(harness.start(1).unwrap().1, first);
    let held = AddressPool::read(&harness.state, &harness.network).unwrap();
    let slot = Some(Holder::Slot(harness.service, SlotKey::Number(1)));
    assert_eq!((held.holder(&first), held.holder(&second)), (slot, slot));
    assert!(harness.state.tasks().get(new).is_some());
}

#[test]
fn hands_over_address_if_successor_waits_or_node_is_lost() {
    let held: fn(&mut Task) = |task| task.desired_state = TaskState::Ready;
    let lost: fn(&mut Task) = |task| task.node_id = types::NodeId::from_u128(9);
    let plain: fn(&mut Task) = |_| {};
    for (old, stops, slot, next, passes) in [
        (plain, true, 1, held, true),
        (lost, true, 1, plain, true),
        (plain, true, 1, plain, false),
        (lost, false, 1, held, false),
        (lost, true, 2, held, false),
    ] {
        let mut harness = Harness::new("10.0.1.0/24");
        let (task, first) = harness.create(1, old).unwrap();
        if stops {
            let state = TaskState::Shutdown;
            harness.apply(Action::Desire { task, state });
        }
        let (_, second) = harness.create(slot, next).unwrap();
        assert_eq!(second == first, passes);
        assert_ne!(harness.create(slot, held).unwrap().1, second, "it passes once");
    }
}

#[test]
fn a_replacement_gets_the_address_of_an_unconfirmed_task_only_while_its_node_is_down() {
    for (state, is_shared) in [(types::NodeState::Down, true), (types::NodeState::Ready, false)] {
        let mut harness = Harness::new("10.0.1.0/24");
        let mut node = types::Node::new(types::NodeId::MIN, types::NodeSpec::default());
        node.status.state = state;
        harness.apply(Action::Create(node.into()));

        let unconfirmed = |task: &mut Task| {
            task.node_id = Some(types::NodeId::MIN);
            task.status.state = TaskState::Running;
            task.status.err = types::task::UNCONFIRMED.into();
        };
        let (_, original) = harness.create(1, unconfirmed).unwrap();
        assert_ne!(harness.start(2).unwrap().1, original, "it stays in its slot");
        assert_eq!(harness.start(1).unwrap().1 == original, is_shared);
        assert_ne!(harness.start(1).unwrap().1, original, "it passes once");
    }
}

#[test]
fn a_task_on_a_stuck_engine_hands_over_its_address_unless_that_is_on_a_lan() {
    use types::EngineLabel::{ImpairedEngine, ImpairedMachine};

    for (label, driver, passes) in [
        (ImpairedEngine, "overlay", true),
        (ImpairedEngine, "macvlan", false),
        (ImpairedMachine, "overlay", false),
    ] {
        let mut harness = Harness::new("10.0.1.0/24");
        harness.network.spec.driver = Some(types::Driver { name: driver.into(), ..<_>::default() });

        let mut description = types::node::NodeDescription::default();
        label.set(&mut description.engine.labels, "it is sick");
        let mut node = types::Node::new(types::NodeId::MIN, types::NodeSpec::default());
        node.status.state = types::NodeState::Ready;
        node.description = Some(Arc::new(description));
        harness.apply(Action::Create(node.into()));

        let starting = |task: &mut Task| {
            task.node_id = Some(types::NodeId::MIN);
            task.status.state = TaskState::Starting;
        };
        let (task, original) = harness.create(1, starting).unwrap();
        harness.apply(Action::Evict { task, cause: types::task::Eviction::NodeUnfit });
        harness.apply(Action::Desire { task, state: TaskState::Shutdown });

        assert_eq!(harness.start(1).unwrap().1 == original, passes, "{label:?} {driver}");
        assert_ne!(harness.start(1).unwrap().1, original, "it passes once");
    }
}

#[test]
fn full_pool_reclaims_addresses_of_idle_slots() {
    let mut harness = Harness::new("10.0.1.0/29");
    let (one, first) = harness.start(1).unwrap();
    let (two, second) = harness.start(2).unwrap();
    let (three, _) = harness.start(3).unwrap();
    assert!(harness.start(4).is_err(), "all of them run");
    harness.end(two);
    assert_eq!(harness.start(4).unwrap().1, second);
    assert!(harness.start(2).is_err(), "another has its address now");
    harness.give_up(one);
    assert!(harness.start(5).is_err(), "the task may still run");
    harness.end(one);
    assert_eq!(harness.start(5).unwrap().1, first);
    harness.remove(three);
    let error = harness.start(6).map(|_| harness.start(7));
    let text = error.unwrap().unwrap_err().to_string();
    assert_eq!(
        text,
        "no address is left in 10.0.1.0/29 of network blue, remove tasks or make it larger"
    );
}

#[test]
fn slot_cannot_reuse_address_that_became_a_virtual_ip() {
    let mut harness = Harness::new("10.0.1.0/29");
    let ended = [1, 2, 3].map(|slot| harness.start(slot).unwrap());
    ended.iter().for_each(|(task, _)| harness.end(*task));
    let mut held = AddressPool::read(&harness.state, &harness.network).unwrap();
    let other = Holder::Service(types::ServiceId::from_u128(99).unwrap());
    let given = held.choose_for(other).unwrap();
    assert_eq!(given, ended[0].1);
    let task = harness.state.tasks().get(ended[0].0).unwrap().clone();
    assert_ne!(held.choose(&task).unwrap(), given);
}

#[test]
fn addresses_of_the_network_itself_and_of_services_are_never_given_out() {
    let mut harness = Harness::new("10.0.1.0/24");
    let held = AddressPool::read(&harness.state, &harness.network).unwrap();
    assert_eq!(held.holder("10.0.1.1"), Some(Holder::Network));
    assert_eq!(held.holder("10.0.1.3/24"), Some(Holder::Network));
    assert_eq!(held.holder("10.0.1.2/24"), Some(Holder::Service(harness.service)));
    assert_eq!(held.holder("10.0.1.0"), None, "not the address of a host");
    assert_eq!(harness.start(1).unwrap().1, "10.0.1.4/24");
}

#[test]
fn subnets_of_ipv6_work_and_those_without_hosts_are_refused() {
    let mut harness = Harness::new("fd00:7::/64");
    assert_eq!(harness.start(1).unwrap().1, "fd00:7::1/64");
    for subnet in ["", "10.0.1.0", "10.0.1.0/33", "10.0.1.0/31", "10.0.1.0/x", "blue/24"] {
        let network = network(subnet, &mut harness.entropy);
        let error = AddressPool::read(&harness.state, &network).unwrap_err();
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
        let mut harness = Harness::new("10.0.1.0/26");
        for event in events {
            let slot_of = |t: &Task| t.slot;
            let tasks: Vec<_> = harness.state.tasks().iter().cloned().collect();
            match event {
                Event::Start(slot) => {
                    let records = tasks.iter().filter(|t| slot_of(t) == slot);
                    let records: Vec<_> = records
                        .filter(|t| t.desired_state < TaskState::Remove)
                        .collect();
                    let quiet = records.iter().all(|t| t.status.state.is_terminal());
let had = records.iter().map(|t| t.networks[0].addresses[0].clone());
let had = had.min_by_key(|address| types::network::ipv4_without_prefix(address));
                    let (_, address) = harness.start(slot).unwrap();
                    if let (true, Some(had)) = (quiet, had) {
                        prop_assert_eq!(had, address);
                    }
                }
                Event::End(n) if !tasks.is_empty() => harness.end(tasks[n % tasks.len()].id),
                Event::GiveUp(slot) => {
                    tasks.iter().filter(|t| slot_of(t) == slot).for_each(|t| harness.give_up(t.id));
                }
                Event::Reap(n) if !tasks.is_empty() => {
                    let task = &tasks[n % tasks.len()];
                    if task.status.state.is_terminal() {
                        harness.remove(task.id);
                    }
                }
                _ => {}
            }
            let mut users: BTreeMap<String, TaskId> = BTreeMap::new();
            for task in harness.state.tasks().iter().filter(|t| !t.status.state.is_terminal()) {
                let address = task.networks[0].addresses[0].clone();
                prop_assert!(users.insert(address, task.id).is_none());
            }
        }
    }
}
