//! Turning encryption on and rotating keys, one report at a time.

use std::sync::Arc;

use cluster_state::Action;
use overlay::{KeyStep, NodeNetworks, NodeSubscription, Registry};
use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use types::{Annotations, Capability, Driver, Entropy, NetworkSpec, NodeSpec};

use super::*;

struct World {
    world: test_state::World,
}

test_state::extends_world!(World);

fn id(n: u8) -> NodeId {
    NodeId::from_u128(n.into()).unwrap()
}

fn key(n: u8) -> PublicKey {
    PublicKey([n; 32])
}

impl World {
    /// Creates a cluster with nodes numbered from 1. `nodes` says whether each can encrypt.
    fn new(nodes: &[bool]) -> Self {
        let mut world = test_state::World::at_level(types::level::NEWEST, 0);
        for (n, can_encrypt) in (1..).zip(nodes) {
            let mut description = NodeDescription::default();
            let plugins = &mut description.engine.plugins;
            plugins.push(Capability::OverlayNetworks);
            plugins.extend(can_encrypt.then_some(Capability::Encryption));
            let mut node = Node::new(id(n), NodeSpec::default());
            (node.description, node.status.state) = (Some(Arc::new(description)), NodeState::Ready);
            world.create(node);
        }
        Self { world }
    }

    fn edit<T>(&mut self, edit: impl FnOnce(&mut Draft, Timestamp) -> Result<T>) -> Result<T> {
        self.wait(KEY_CHANGE_PAUSE);
        let now = self.now;
        self.try_commit(|draft, _| edit(draft, now))
    }

    fn set(&mut self, enabled: bool, force: bool) -> Result<bool> {
        self.edit(|draft, _| set_encryption(draft, &pb::SetEncryptionRequest { enabled, force }))
    }

    /// Sends a report from node `n`, and returns the key that is then published for it.
    fn report(&mut self, n: u8, own: u8, next: Option<u8>, answering: &[u8]) -> Result<PublicKey> {
        let tunnel = TunnelReport {
            key: key(own),
            next_key: next.map(key),
            is_userspace: false,
            answering: answering.iter().copied().map(id).collect(),
            is_pending: false,
        };
        let node_report = DataPathReport { tunnel: Some(tunnel), ..DataPathReport::default() };
        self.edit(|draft, now| report(draft, id(n), &node_report, now))?;
        Ok(self.peer(n).key)
    }

    fn peer(&self, n: u8) -> Peer {
        Peer::of(self.state.nodes().get(id(n)).unwrap(), &self.state).unwrap()
    }

    fn mark(&mut self, n: u8, state: NodeState) {
        let mut node = Node::clone(self.state.nodes().get(id(n)).unwrap());
        node.status.state = state;
        let update = |draft: &mut _, _| crud::run(draft, Action::Update(node.into()));
        self.edit(update).unwrap();
    }

    fn create_encrypted_network(&mut self) -> Result<Arc<types::Network>> {
        let spec = NetworkSpec {
            annotations: Annotations::named("safe"),
            driver: Some(Driver {
                name: String::new(),
                options: [("encrypted".to_owned(), String::new())].into(),
            }),
            ..NetworkSpec::default()
        };
        self.edit(|draft, _| crate::network::create(draft, spec, &mut SeededEntropy::new(1)))
    }
}

#[test]
fn encryption_starts_when_all_nodes_that_are_up_reach_each_other() {
    let mut world = World::new(&[true; 3]);
    assert!(world.set(true, false).unwrap());
    world.report(1, 1, None, &[2, 3]).unwrap();
    world.report(2, 2, None, &[1]).unwrap();
    world.report(3, 3, None, &[1, 2]).unwrap();
    assert!(!must_encrypt(&world.state));
    assert_ne!(world.peer(1).address, world.peer(2).address);
    world.mark(3, NodeState::Down);
    world.report(2, 2, None, &[1]).unwrap();
    assert!(must_encrypt(&world.state));
    for n in 1..=3 {
        world.report(n, n, None, &[]).unwrap();
    }
    assert!(world.state.nodes().iter().all(|n| n.data_path.must_encrypt));
    assert!(!world.set(true, false).unwrap());
    world.set(false, false).unwrap();
    assert!(world.state.nodes().iter().all(|n| !n.data_path.must_encrypt));
}

impl World {
    /// The kinds of the encryption problems, and the nodes that may send cleartext.
    fn doubts(&self) -> (Vec<String>, Vec<String>) {
        let all = monitoring::problems::list(&self.state, &<_>::default(), self.now);
        let kinds = all.into_iter().map(|problem| problem.kind);
        let nodes = status(&self.state).nodes.into_iter();
        let nodes = nodes.filter(|node| node.may_send_cleartext);
        (
            kinds.filter(|kind| kind.contains("encrypt")).collect(),
            nodes.map(|node| node.node_id).collect(),
        )
    }
}

#[test]
fn a_node_that_was_away_at_the_switch_may_send_cleartext_until_it_reports() {
    let third = (vec!["node-unencrypted".into()], vec![id(3).to_string()]);
    for (before, force) in [
        (NodeState::Down, false),
        (NodeState::Disconnected, true),
        // The node has failed, but the leader has not noticed yet.
        (NodeState::Ready, true),
    ] {
        let mut world = World::new(&[true; 3]);
        world.mark(3, before);
        world.set(true, force).unwrap();
        if !force {
            assert_eq!(world.doubts().0, ["encryption-pending"]);
        }
        for n in [1, 2, 1, 2] {
            world.report(n, n, None, &[1, 2]).unwrap();
        }
        world.mark(3, NodeState::Down);
        world.mark(2, NodeState::Down);
        assert_eq!(world.doubts(), third, "{before:?}");
        world.mark(3, NodeState::Ready);
        world.report(3, 3, None, &[]).unwrap();
        world.mark(3, NodeState::Down);
        assert_eq!(world.doubts(), <_>::default(), "{before:?}");
    }
}

#[test]
fn a_node_that_cannot_encrypt_is_excluded_at_once_and_in_doubt_while_it_is_down() {
    let mut world = World::new(&[true, false]);
    world.mark(2, NodeState::Down);
    assert_eq!(world.doubts(), <_>::default());
    world.set(true, true).unwrap();
    let node = world.state.nodes().get(id(2)).unwrap();
    assert!(node.data_path.must_encrypt);
    assert_eq!(world.doubts().1, [id(2).to_string()]);
}

#[test]
fn a_node_that_cannot_encrypt_is_refused() {
    let mut world = World::new(&[true, false]);
    let refusal = world.set(true, false).unwrap_err().to_string();
    assert!(refusal.contains("wireguard-tools"), "{refusal}");
    assert!(world.set(true, true).unwrap() && must_encrypt(&world.state));
}

#[test]
fn a_rotation_waits_for_stopped_daemons_but_a_lost_key_does_not() {
    let mut world = World::new(&[true; 2]);
    world.set(true, true).unwrap();
    world.report(1, 1, None, &[]).unwrap();
    assert!(world.report(2, 1, None, &[]).is_err());
    assert_eq!(world.report(1, 1, Some(11), &[]).unwrap(), key(1));
    world.edit(|draft, _| rotate_keys(draft)).unwrap();
    world.mark(2, NodeState::Disconnected);
    assert_eq!(world.report(1, 1, Some(11), &[]).unwrap(), key(1));
    world.mark(2, NodeState::Ready);
    for _repeated in 0..2 {
        assert_eq!(world.report(1, 1, Some(11), &[]).unwrap(), key(11));
    }
    assert!(!world.peer(1).is_key_due);
    world.mark(2, NodeState::Disconnected);
    assert_eq!(world.report(1, 1, None, &[]).unwrap(), key(1));
    assert!(world.peer(1).is_key_due, "the old key has come back");
    world.mark(2, NodeState::Ready);
    assert_eq!(world.report(1, 1, Some(21), &[]).unwrap(), key(21));
    assert!(!world.peer(1).is_key_due);

    let version = |world: &World| world.state.nodes().get(id(1)).unwrap().meta.version;
    let before = version(&world);
    world.report(1, 21, None, &[]).unwrap();
    assert_eq!(version(&world), before);
    world.now = world.now.plus(KEY_AGE_MAX);
    world.report(1, 21, None, &[]).unwrap();
    assert!(world.peer(1).is_key_due);
}

#[test]
fn a_node_that_a_restore_has_forgotten_continues_its_rotation() {
    let mut world = World::new(&[true; 2]);
    world.set(true, true).unwrap();
    world.edit(|draft, _| rotate_keys(draft)).unwrap();
    world.report(1, 1, None, &[]).unwrap();
    assert!(!world.peer(1).is_key_due);
    assert_eq!(world.report(2, 2, Some(12), &[]).unwrap(), key(2));
    assert!(world.peer(2).is_key_due);
    assert_eq!(world.report(2, 2, Some(12), &[]).unwrap(), key(12));
    assert!(!world.peer(2).is_key_due);
}

#[test]
fn a_rotation_in_a_restored_cluster_also_reaches_a_node_that_is_admitted_later() {
    let mut world = World::new(&[true]);
    let restored = Cluster { recoveries: 1, ..cluster(&world.state).unwrap() };
    world.edit(|draft, _| crud::update(draft, restored, State::clusters)).unwrap();
    world.set(true, true).unwrap();
    world.edit(|draft, _| rotate_keys(draft)).unwrap();

    world.report(1, 1, None, &[]).unwrap();
    assert!(world.peer(1).is_key_due);

    assert_eq!(world.report(1, 1, Some(11), &[]).unwrap(), key(11));
    assert!(!world.peer(1).is_key_due);
}

#[test]
fn an_encrypted_network_has_no_destination_without_a_key() {
    let mut world = World::new(&[true; 2]);
    let network = world.create_encrypted_network().unwrap();
    assert_eq!(network.mtu(), 1370);
    world.report(1, 1, None, &[]).unwrap();
    let registry = Registry::new(&world.state);
    let mut attached = NodeNetworks::new(id(2));
    for news in NodeSubscription::new(id(2)).updates(&registry) {
        let sent = wire::convert::network_news((&news).into());
        attached.apply(sent.unwrap().unwrap());
    }
    let (underlay, host) = (attached.underlay(&network), Some(Ipv4Addr::LOCALHOST.into()));
    assert_eq!(underlay.destination(id(1), host), Some(FIRST_ADDRESS.into()));
    assert_eq!(underlay.destination(id(2), host), None);
}

/// A node that follows network updates and rotates its key as the daemon does.
struct Machine {
    n: u8,
    key: u8,
    next: Option<u8>,
    sent: NodeSubscription,
    known: NodeNetworks,
}

impl Machine {
    fn boot(n: u8, key: u8) -> Self {
        Self {
            n,
            key,
            next: None,
            sent: NodeSubscription::new(id(n)),
            known: NodeNetworks::new(id(n)),
        }
    }

    fn reconnect(&mut self) {
        (self.sent, self.known) =
            (NodeSubscription::new(id(self.n)), NodeNetworks::new(id(self.n)));
    }

    fn published(&self, n: u8) -> Option<&Peer> {
        self.known.encryption.as_ref()?.peers.get(&id(n))
    }

    fn listen(&mut self, world: &World, fresh: &mut impl Iterator<Item = u8>) {
        let news = self.sent.updates(&Registry::new(&world.state));
        news.into_iter().for_each(|news| self.known.apply(news));
        match KeyStep::of(self.published(self.n), key(self.key), self.next.map(key)) {
            KeyStep::Keep => {}
            KeyStep::Propose => self.next = fresh.next(),
            KeyStep::Switch => self.key = self.next.take().unwrap(),
        }
    }
}

#[test]
fn rotations_converge_despite_lost_nodes_restarts_and_new_leaders() {
    for seed in 0..100 {
        let (mut rng, mut fresh) = (SeededEntropy::new(seed), 10..);
        let mut world = World::new(&[true; 3]);
        world.set(true, true).unwrap();
        let mut machines = [1, 2, 3].map(|n| Machine::boot(n, n));
        for _ in 0..150 {
            let machine = &mut machines[rng.below(3) as usize];
            let n = machine.n;
            match rng.below(16) {
                0 => world.edit(|draft, _| rotate_keys(draft)).unwrap(),
                1 => world.mark(n, NodeState::Down),
                2 => *machine = Machine::boot(n, fresh.next().unwrap()),
                // The daemon restarts; the interface keeps the key in use.
                3 => *machine = Machine::boot(n, machine.key),
                4 => machines.iter_mut().for_each(Machine::reconnect),
                5..=9 => machine.listen(&world, &mut fresh),
                _ => {
                    world.mark(n, NodeState::Ready);
                    let published = world.report(n, machine.key, machine.next, &[]).unwrap();
                    let held = [Some(machine.key), machine.next].map(|it| it.map(key));
                    assert!(held.contains(&Some(published)), "seed {seed}");
                }
            }
        }
        for _ in 0..6 {
            for machine in &mut machines {
                world.mark(machine.n, NodeState::Ready);
                world.report(machine.n, machine.key, machine.next, &[]).unwrap();
                machine.listen(&world, &mut fresh);
            }
        }
        for (one, other) in [(0, 1), (1, 2), (2, 0)].map(|(a, b)| (&machines[a], &machines[b])) {
            let peer = one.published(other.n).unwrap();
            assert_eq!((peer.key, peer.is_key_due), (key(other.key), false), "seed {seed}");
        }
    }
}

impl World {
    fn new_cluster(nodes: &[bool]) -> Self {
        let mut world = Self::new(nodes);
        world.edit_cluster(|cluster| cluster.wants_encryption = Some(true));
        world
    }

    fn install(&mut self, n: u8, capability: Capability) {
        self.edit_node(n.into(), |node| {
            Arc::make_mut(node.description.as_mut().unwrap()).engine.plugins.push(capability);
        });
    }

    fn join(&mut self, can_encrypt: bool) -> Result<()> {
        self.edit(|draft, _| by_default::check_join(draft, can_encrypt))
    }

    /// Returns the mode after node 1 has reported that it has no tunnel.
    fn mode_after_report(&mut self) -> TrafficEncryption {
        self.edit(|draft, now| report(draft, id(1), &DataPathReport::default(), now)).unwrap();
        self.state.cluster().unwrap().traffic_encryption
    }
}

#[test]
fn one_machine_needs_wireguard_only_when_a_second_joins() {
    let mut world = World::new_cluster(&[false]);
    assert_eq!(world.mode_after_report(), TrafficEncryption::Off);
    assert!(!by_default::is_overdue(&world.state));

    let refusal = world.join(true).unwrap_err().to_string();
    assert!(refusal.contains("hint: node ") && refusal.contains("wireguard-tools"), "{refusal}");

    world.install(1, Capability::Encryption);
    world.join(true).unwrap();
    assert!(must_encrypt(&world.state));

    let refusal = world.join(false).unwrap_err().to_string();
    assert!(refusal.contains("this machine needs"), "{refusal}");
}

#[test]
fn a_manager_without_networks_admits_one_machine_without_wireguard() {
    World::new_cluster(&[]).join(false).unwrap();

    // Two can get in if they join at the same moment, or with the last release.
    assert!(by_default::is_overdue(&World::new_cluster(&[false, true]).state));
}

#[test]
fn simulated_nodes_need_no_wireguard() {
    let mut world = World::new_cluster(&[false, false]);
    for n in [1, 2] {
        world.edit_node(n, |node| {
            Arc::make_mut(node.description.as_mut().unwrap()).engine.version = "sim-1".to_owned();
        });
    }

    assert!(!by_default::is_overdue(&world.state));
    assert_eq!(world.mode_after_report(), TrafficEncryption::Off);
}

#[test]
fn an_upgraded_cluster_encrypts_only_if_every_kernel_has_wireguard() {
    let mut world = World::new(&[true, true]);
    world.install(1, Capability::KernelWireGuard);
    assert_eq!(world.mode_after_report(), TrafficEncryption::Off);
    world.join(false).unwrap();

    world.mark(2, NodeState::Down);
    world.install(2, Capability::KernelWireGuard);
    assert_eq!(world.mode_after_report(), TrafficEncryption::Off);

    world.mark(2, NodeState::Ready);
    assert_eq!(world.mode_after_report(), TrafficEncryption::Preparing);
}

#[test]
fn encryption_stays_off_once_an_admin_has_said_so() {
    for mut world in [World::new(&[true]), World::new_cluster(&[true])] {
        world.set(false, false).unwrap();
        world.install(1, Capability::KernelWireGuard);

        assert_eq!(world.mode_after_report(), TrafficEncryption::Off);
        world.join(false).unwrap();
    }
}
