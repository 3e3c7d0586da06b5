//! The leader's decisions, committed to a cluster state.

use std::time::Duration;

use cluster_state::{Action, Key, Step};
use test_state::{World, node_id as id};
use types::ingress::Proxy;
use types::ingress::address::{AddressReport, ProviderKind, Routing};
use types::node::NodeDescription;
use types::reboot::{Run, Turn};
use types::{Availability, Cluster, EngineLabel, NodeState};

use super::*;

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

/// A cluster whose leader plans its floating addresses after every change.
struct Addresses {
    world: World,
}

test_state::extends_world!(Addresses);

impl Addresses {
    /// A cluster of three entry nodes without addresses.
    fn new() -> Self {
        let mut world = World::with_nodes(3);
        world.make_entry_nodes();
        Self { world }
    }

    /// A cluster with active addresses. The first is on node 1.
    fn serving(addresses: u8) -> Self {
        let mut world = Self::new();
        for last in 50..50 + addresses {
            world.add(last, None);
            world.report_all(AddressState::Standby);
            world.report(world.last_holder(), |r| r.state = AddressState::Holding);
            for node in 1..=3 {
                world.report(node, |r| r.is_reachable = Some(true));
            }
        }
        assert_eq!(world.address().phase, Phase::Active);
        world
    }

    fn commit(&mut self, action: Action) {
        self.world.commit([Step::unguarded(action)]);
    }

    /// Commits an action, and then what the leader plans.
    fn write(&mut self, action: Action) {
        self.commit(action);
        self.wait(0);
    }

    fn wait(&mut self, seconds: u64) {
        self.world.wait(Duration::from_secs(seconds));
        if let Some(ingress) = plan(&self.state, self.now) {
            self.write(Action::Update(ingress.into()));
        }
    }

    fn edit_ingress(&mut self, edit: impl FnOnce(&mut Ingress)) {
        self.world.edit_ingress(edit);
        self.wait(0);
    }

    fn edit_node(&mut self, node: u128, edit: impl FnOnce(&mut Node)) {
        self.world.edit_node(node, edit);
        self.wait(0);
    }

    fn edit_proxy(&mut self, node: u128, edit: impl FnOnce(&mut Proxy)) {
        let mut proxy = Proxy::clone(self.state.proxies().get(id(node)).unwrap());
        edit(&mut proxy);
        self.write(Action::Update(proxy.into()));
    }

    fn set(&mut self, node: u128, state: NodeState) {
        self.edit_node(node, |node| node.status.state = state);
    }

    /// Makes a node report the peers that do not answer its probes.
    fn miss(&mut self, node: u128, peers: &[u128]) {
        let peers: Vec<_> = peers.iter().map(|peer| id(*peer).to_string()).collect();
        let mut description = NodeDescription::default();
        EngineLabel::SilentPeers.set(&mut description.engine.labels, peers.join(" "));
        self.edit_node(node, |node| node.description = Some(description.into()));
    }

    fn add(&mut self, last: u8, kind: Option<ProviderKind>) {
        let provider =
            kind.map(|kind| Provider { kind, credentials: String::new(), url: String::new() });
        let address = probing(ip(last), provider, 1, self.now);
        self.edit_ingress(|ingress| ingress.addresses.push(address));
    }

    /// The address that was added last.
    fn address(&self) -> &FloatingAddress {
        self.state.ingress().unwrap().addresses.last().unwrap()
    }

    fn last_holder(&self) -> u128 {
        self.address().holder.map_or(0, NodeId::get)
    }

    fn holders(&self) -> Vec<u128> {
        let all = self.state.ingress().unwrap().addresses.iter();
        all.map(|a| a.holder.map_or(0, NodeId::get)).collect()
    }

    fn duty(&self, node: u128) -> Option<Duty> {
        let all = assignments(&self.state, id(node));
        all.last().map(|assignment| assignment.duty)
    }

    /// Changes a node's report on the last address.
    fn report(&mut self, node: u128, edit: impl FnOnce(&mut AddressReport)) {
        let old = report_of(&self.state, self.address(), id(node)).cloned();
        let mut report = old.unwrap_or_else(|| AddressReport {
            address: self.address().address,
            generation: self.address().generation,
            state: AddressState::Standby,
            error: String::new(),
            rival: String::new(),
            is_reachable: None,
            is_drained: false,
        });
        edit(&mut report);
        self.edit_proxy(node, |proxy| {
            proxy.addresses.retain(|r| r.address != report.address);
            proxy.addresses.push(report);
        });
    }

    /// Begins the reboot of node 1.
    fn hand_over(&mut self) {
        let step = types::reboot::Step::HandOver;
        let turn = Turn { step, ..Turn::new(id(1), self.now) };
        let mut cluster = Cluster::clone(self.state.cluster().unwrap());
        cluster.reboots.run = Some(Run { turn: Some(turn), ..Run::default() });
        self.write(Action::Update(cluster.into()));
        self.edit_node(1, |node| node.reboot.maintenance = Some(step));
    }

    fn report_all(&mut self, state: AddressState) {
        (1..=3).for_each(|node| self.report(node, |report| report.state = state));
    }

    fn route(&mut self, edit: impl FnOnce(&mut Routing, u64)) {
        let counter = self.address().counter;
        self.edit_ingress(|ingress| edit(&mut ingress.addresses[0].routing, counter));
    }

    fn assert_refused(&self, part: &str) {
        let address = self.address();
        assert_eq!((address.phase, address.holder), (Phase::Refused, None));
        assert!(address.reason.contains(part), "{}", address.reason);
        assert_eq!(self.duty(1), None);
    }
}

#[test]
fn the_address_moves_when_its_holder_is_no_longer_eligible_and_never_returns() {
    type Fault = fn(&mut Addresses);
    let faults: [(Fault, &str); 6] = [
        (|w| w.set(1, NodeState::Down), "is down"),
        (|w| w.edit_node(1, |n| n.spec.availability = Availability::Drain), "is drained"),
        (|w| w.edit_proxy(1, |p| p.problems = vec!["crashed".into()]), "failing proxy"),
        (|w| w.edit_proxy(1, |p| p.addresses.clear()), "has not reported on it"),
        (|w| w.report(1, |r| r.state = AddressState::OffLink), "no connected interface"),
        (|w| w.write(Action::Remove(Key::Node(id(1)))), "removed"),
    ];
    for (fault, reason) in faults {
        let mut world = Addresses::serving(1);
        let counter = world.address().counter;
        fault(&mut world);
        assert_eq!(world.holders(), [2], "{reason}");
        assert!(world.address().reason.contains(reason), "{reason}");
        assert!(world.address().counter > counter);
    }
    let mut world = Addresses::serving(1);
    world.set(1, NodeState::Down);
    world.set(1, NodeState::Ready);
    assert_eq!(world.holders(), [2]);
}

#[test]
fn a_cut_that_both_ends_report_moves_the_address_to_a_node_that_reaches_all() {
    let mut world = Addresses::serving(1);
    world.miss(1, &[2]);
    assert_eq!(world.holders(), [1]);
    world.miss(2, &[1]);
    assert_eq!(world.holders(), [3]);
    assert!(world.address().reason.contains("cannot reach"));

    // The cut moves to the new holder, but the address returns only after a while.
    world.miss(1, &[]);
    world.miss(2, &[3]);
    world.miss(3, &[2]);
    world.wait(599);
    assert_eq!(world.holders(), [3]);
    assert!(is_waiting(&world.state));
    world.wait(1);
    assert_eq!(world.holders(), [1]);
}

#[test]
fn a_node_that_nobody_reaches_moves_no_address() {
    let mut world = Addresses::serving(1);
    world.miss(1, &[2]);
    world.miss(2, &[1, 3]);
    assert_eq!(world.holders(), [1]);

    // The last report of a node that is down does not count.
    world.set(2, NodeState::Down);
    world.miss(2, &[1]);
    assert_eq!(world.holders(), [1]);
}

#[test]
fn a_leader_change_or_a_daemon_restart_moves_nothing() {
    let mut world = Addresses::serving(1);
    for state in [NodeState::Unknown, NodeState::Disconnected] {
        world.set(1, state);
        world.wait(600);
        assert_eq!(world.holders(), [1]);
    }
    // A node without a session would not learn that it is the holder.
    world.set(2, NodeState::Unknown);
    world.set(1, NodeState::Down);
    assert_eq!(world.holders(), [3]);
}

#[test]
fn two_flapping_nodes_do_not_pass_the_address_back_and_forth() {
    let mut world = Addresses::serving(1);
    let mut holders = Vec::new();
    for node in [1, 2, 1, 2, 1, 2] {
        world.set(node, NodeState::Down);
        world.set(node, NodeState::Ready);
        holders.push(world.last_holder());
    }
    assert_eq!(holders, [2, 3, 3, 3, 3, 3]);
}

#[test]
fn addresses_spread_over_the_nodes_also_when_they_move_together() {
    let mut world = Addresses::serving(4);
    assert_eq!(world.holders(), [1, 2, 3, 1]);
    world.set(1, NodeState::Down);
    assert_eq!(world.holders(), [2, 2, 3, 3]);
}

#[test]
fn an_old_worker_is_never_chosen() {
    let mut world = Addresses::new();
    world.add(50, None);
    world.report(3, |_| {});
    assert_eq!(world.address().phase, Phase::Probing);
    world.wait(8);
    assert_eq!(world.holders(), [3]);
    world.report(3, |report| report.state = AddressState::Holding);
    world.set(3, NodeState::Down);
    assert_eq!((world.holders(), world.address().phase), (vec![3], Phase::Active));
}

#[test]
fn a_failing_proxy_is_better_than_a_dead_holder_only() {
    let mut world = Addresses::serving(1);
    for node in [3, 2, 1] {
        world.edit_proxy(node, |proxy| proxy.problems = vec!["certificate".into()]);
    }
    assert_eq!(world.holders(), [1]);
    world.set(1, NodeState::Down);
    assert_eq!(world.holders(), [2]);
    world.edit_proxy(3, |proxy| proxy.problems.clear());
    assert_eq!(world.holders(), [3]);
}

#[test]
fn an_address_that_fails_a_check_is_refused_for_good() {
    let added = || {
        let mut world = Addresses::new();
        world.add(50, None);
        world
    };
    let mut world = added();
    world.report(2, |report| report.rival = "02:00:00:00:00:09".into());
    world.assert_refused("another machine (02:00:00:00:00:09) has it");
    world.report(2, |report| report.rival.clear());
    world.report_all(AddressState::Standby);
    world.assert_refused("another machine");

    let mut world = added();
    world.report(3, |report| report.state = AddressState::Own);
    world.assert_refused("it is an address of node");

    let mut world = added();
    world.report_all(AddressState::OffLink);
    world.assert_refused("choose an address in the nodes' subnet");

    let mut world = added();
    world.wait(30);
    world.assert_refused("has not reported on it");

    let mut world = added();
    world.report_all(AddressState::Standby);
    assert_eq!(world.duty(2), Some(Duty::Standby));
    world.report(1, |report| report.state = AddressState::Holding);
    assert_eq!(world.duty(2), Some(Duty::Verify((ip(1), 443).into())));
    world.report(2, |report| report.is_reachable = Some(false));
    assert_eq!(world.address().phase, Phase::Verifying);
    world.report(3, |report| report.is_reachable = Some(false));
    world.assert_refused("use --provider");
}

#[test]
fn a_restored_copy_never_takes_the_address() {
    let mut world = Addresses::serving(1);
    let now = world.now;
    world.edit_ingress(|ingress| pause(&mut ingress.addresses[0], now));
    world.report(3, |_| {});
    world.set(1, NodeState::Down);
    world.wait(3_600);
    assert_eq!(world.address().phase, Phase::Paused);
    assert_eq!(world.duty(3), Some(Duty::Keep));
    // The address had moved since the backup, and its holder now connects to this cluster.
    world.report(2, |report| report.state = AddressState::Holding);
    assert_eq!((world.holders(), world.address().phase), (vec![2], Phase::Active));
}

#[test]
fn an_address_that_a_drained_node_has_kept_resumes_on_an_eligible_node() {
    let mut world = Addresses::serving(1);
    let now = world.now;
    world.edit_ingress(|ingress| pause(&mut ingress.addresses[0], now));
    world.edit_node(1, |node| node.spec.availability = Availability::Drain);
    world.report_all(AddressState::Standby);
    let mut proxy = Proxy::clone(world.state.proxies().get(id(1)).unwrap());
    proxy.addresses[0].state = AddressState::Holding;
    world.commit(Action::Update(proxy.into()));

    let planned = plan(&world.state, now).unwrap();
    let address = &planned.addresses[0];
    assert_eq!((address.phase, address.holder), (Phase::Active, Some(id(2))));
    assert!(address.reason.contains("is drained"), "{}", address.reason);
}

#[test]
fn a_provider_address_needs_a_known_server_and_a_confirmation_but_no_subnet() {
    let mut world = Addresses::new();
    world.add(50, Some(ProviderKind::HetznerCloud));
    world.report_all(AddressState::OffLink);
    let duties = |world: &Addresses| [1, 2].map(|node| world.duty(node).unwrap());
    assert_eq!(duties(&world), [Duty::Accept, Duty::Standby]);
    world.route(|routing, _| routing.unknown_nodes = vec![id(1)]);
    world.report(2, |report| report.state = AddressState::Holding);
    assert_eq!((world.holders(), world.address().phase), (vec![2], Phase::Verifying));
    world.route(|routing, counter| routing.confirmed = counter);
    assert_eq!(world.address().phase, Phase::Active);
    assert_eq!(duties(&world), [Duty::Accept; 2]);
    world.route(|routing, _| routing.error = "rate limit".into());
    assert_eq!((world.holders(), world.address().phase), (vec![2], Phase::Active));

    // Every entry node has the address, so that proves nothing after a restore.
    let now = world.now;
    world.edit_ingress(|ingress| pause(&mut ingress.addresses[0], now));
    world.report_all(AddressState::Holding);
    assert_eq!(world.address().phase, Phase::Paused);
}

#[test]
fn a_reboot_waits_until_the_holder_has_drained_also_across_an_election() {
    let mut world = Addresses::serving(1);
    world.hand_over();

    world.wait(30);
    world.set(1, NodeState::Unknown);
    world.set(1, NodeState::Ready);
    assert_eq!((world.last_holder(), world.duty(1)), (1, Some(Duty::Drain)));

    world.report(1, |report| report.is_drained = true);
    assert_eq!((world.last_holder(), world.duty(1)), (2, Some(Duty::Standby)));
}

#[test]
fn a_reboot_does_not_wait_for_a_holder_that_fails_or_never_drains() {
    let failures: [fn(&mut Addresses); 4] = [
        |world| world.set(1, NodeState::Down),
        |world| world.edit_proxy(1, |proxy| proxy.problems.push("it hangs".to_owned())),
        |world| world.report(1, |report| report.state = AddressState::Standby),
        |world| world.wait(DRAIN_TIMEOUT.as_secs()),
    ];
    for fail in failures {
        let mut world = Addresses::serving(1);
        world.hand_over();

        fail(&mut world);

        assert_eq!(world.last_holder(), 2);
    }
}

#[test]
fn a_drain_needs_a_connected_successor_and_its_report_a_connected_holder() {
    let mut world = Addresses::serving(1);
    world.hand_over();

    (1..=3).for_each(|node| world.set(node, NodeState::Unknown));
    assert_eq!(world.duty(1), Some(Duty::Hold));

    world.report(1, |report| report.is_drained = true);
    world.set(2, NodeState::Ready);
    assert_eq!(world.last_holder(), 1);
}

#[test]
fn a_witness_is_no_entry_node_and_has_no_duty_for_an_address() {
    let mut world = Addresses::serving(1);
    assert!(world.duty(3).is_some());

    world.edit_node(3, |node| *node = node.clone().into_witness());
    let witness = world.state.nodes().get(id(3)).unwrap();
    assert!(!crate::eligibility::is_entry(world.state.ingress().unwrap(), witness));
    assert_eq!(world.duty(3), None);
}
