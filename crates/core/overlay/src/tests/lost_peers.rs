//! Tests of when a node checks its connections to the tasks of other nodes.

use std::time::Duration;

use types::service::PortConfig;

use super::*;
use crate::lost_peers::Check::{End, Probe, Reset};
use crate::lost_peers::{Check, LostPeers, RemoteEnd};
use crate::{Backend, DirectoryEntry, Mesh, MeshNode};

const PEER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 11);
const TUNNEL: Ipv4Addr = Ipv4Addr::new(169, 254, 64, 2);

/// A node whose task shares a network with task 2 of another node, which also publishes port 80.
struct Watcher {
    peers: LostPeers,
    networks: NodeNetworks,
    front: NetworkId,
    template: DirectoryEntry,
    secs: u64,
}

impl Watcher {
    fn new() -> Self {
        let mut harness = Harness::new();
        harness.run(1, "worker", HERE, &[0], None);
        harness.run(2, "queue", THERE, &[0], None);
        let front = harness.networks[0].id;
        let mut networks = harness.known(HERE);
        let template = networks.networks[&front].entries()[&PEER].clone();

        let mut mesh = Mesh::new(network(3, "ingress"), 4_789);
        let ports = vec![PortConfig { published_port: 80, ..PortConfig::default() }];
        let backend = Backend {
            node: node(THERE),
            endpoint: Arc::new(Endpoint { ports, ..Endpoint::default() }),
            serves: true,
            has_ipv6: false,
            matching: [].into(),
        };
        mesh.backends.insert(template.task, backend);
        networks.mesh = Some(Arc::new(mesh));

        let mut watcher = Self { peers: LostPeers::default(), networks, front, template, secs: 0 };
        watcher.mark(true);
        watcher.observe();
        assert!(watcher.peers.is_idle());
        watcher
    }

    /// Marks the other node as up or down.
    fn mark(&mut self, is_up: bool) {
        self.own(Some(DirectoryEntry { answers_probes: is_up, ..self.template.clone() }));
        let there = MeshNode {
            address: TUNNEL,
            host: None,
            ipv6_addresses: Vec::new(),
            answers_probes: is_up,
        };
        self.mesh().nodes.insert(node(THERE), there);
    }

    fn hand_over(&mut self, serves: bool) {
        let (task, node) = (TaskId::from_u128(9).unwrap(), node(9));
        let entry = self.template.clone();
        self.own(Some(DirectoryEntry { task, node, serves, answers_probes: true, ..entry }));
    }

    fn own(&mut self, entry: Option<DirectoryEntry>) {
        let directory = Arc::make_mut(self.networks.networks.get_mut(&self.front).unwrap());
        match entry {
            Some(entry) => directory.insert(PEER, entry),
            None => directory.remove(PEER),
        }
    }

    fn mesh(&mut self) -> &mut Mesh {
        Arc::make_mut(self.networks.mesh.as_mut().unwrap())
    }

    fn observe(&mut self) {
        self.peers.observe(&self.networks, Duration::from_secs(self.secs));
    }

    /// Sends the update, and returns the checks of the task and of its port in the next seconds.
    fn checks_during(&mut self, secs: u64) -> (Vec<Check>, Vec<Check>) {
        self.observe();
        let (mut of_task, mut of_port) = (Vec::new(), Vec::new());
        for _ in 0..secs {
            let round = self.peers.round(Duration::from_secs(self.secs));
            of_task.extend(round.check_of(self.front, PEER));
            of_port.extend(round.checks.get(&RemoteEnd::Published(TUNNEL, 80)));
            self.secs += 1;
        }
        (of_task, of_port)
    }
}

#[test]
fn connections_outlast_a_node_for_30_seconds() {
    let mut watcher = Watcher::new();
    watcher.mark(false);
    assert_eq!(watcher.checks_during(30), (vec![], vec![]));
    assert_eq!(watcher.checks_during(1), (vec![End], vec![End]));
    assert_eq!(watcher.checks_during(20), (vec![End; 2], vec![End; 2]));
}

#[test]
fn a_node_that_returns_after_20_seconds_gets_only_probes() {
    let mut watcher = Watcher::new();
    watcher.mark(false);
    watcher.checks_during(1);
    watcher.hand_over(false);
    assert_eq!(watcher.checks_during(19), (vec![Probe; 19], vec![]));

    watcher.mark(true);
    assert_eq!(watcher.checks_during(60), (vec![Probe; 3], vec![]));
    assert!(watcher.peers.is_idle());
}

#[test]
fn a_replaced_task_is_found_although_the_loss_of_its_node_comes_in_the_same_update() {
    let mut watcher = Watcher::new();
    watcher.mark(false);
    watcher.hand_over(true);
    watcher.mesh().backends.clear();

    assert_eq!(watcher.checks_during(60), (vec![Probe; 3], vec![Reset; 3]));
    assert!(watcher.peers.is_idle());
}

#[test]
fn a_successor_that_does_not_start_is_awaited_for_30_seconds() {
    let mut watcher = Watcher::new();
    watcher.mark(false);
    watcher.hand_over(false);

    assert_eq!(watcher.checks_during(30).0, [Probe; 30]);
    assert_eq!(watcher.checks_during(30).0, [End; 3]);
}

#[test]
fn a_task_that_ends_is_suspect_only_if_its_node_has_just_returned() {
    for has_rebooted in [false, true] {
        let mut watcher = Watcher::new();
        watcher.mark(!has_rebooted);
        watcher.checks_during(600);
        watcher.mark(true);
        watcher.checks_during(10);

        watcher.own(None);
        watcher.mesh().backends.clear();
        let count = if has_rebooted { 3 } else { 0 };
        assert_eq!(watcher.checks_during(60), (vec![End; count], vec![Reset; count]));
    }
}

#[test]
fn a_new_session_checks_every_connection() {
    let mut watcher = Watcher::new();
    watcher.networks.session += 1;
    watcher.observe();

    let round = watcher.peers.round(Duration::ZERO);
    assert_eq!(round.check_of(watcher.front, PEER), Some(Probe));
    assert_eq!(round.check_of(watcher.front, ip("10.0.0.77")), Some(End));
    assert_eq!(watcher.checks_during(60), (vec![Probe; 2], vec![]));
}

#[test]
fn a_task_that_is_given_up_without_a_successor_is_not_awaited() {
    let mut harness = Harness::new();
    harness.run(1, "worker", HERE, &[0], None);
    harness.run(2, "queue", THERE, &[0], None);
    let mut subscription = NodeSubscription::new(node(HERE));
    let mut known = NodeNetworks::new(node(HERE));
    let mut peers = LostPeers::default();
    let mut check = |harness: &Harness| {
        sync(&mut subscription, &harness.registry, &mut known);
        peers.observe(&known, Duration::ZERO);
        peers.round(Duration::ZERO).check_of(harness.networks[0].id, PEER)
    };

    harness.set_node(THERE, NodeState::Down, "192.0.2.2");
    assert_eq!(check(&harness), None);

    let task = TaskId::from_u128(2).unwrap();
    harness.apply(Action::Desire { task, state: TaskState::Shutdown });
    assert_eq!(check(&harness), Some(End));
}
